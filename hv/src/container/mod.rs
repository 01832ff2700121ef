//! Guests that share the node's kernel: LXC and chroot. See `docs/containers.md`.
//!
//! All processes of a guest are in one cgroup, which is used to observe, limit and kill the guest.
//! The disk is mounted in a private mount namespace, so the kernel unmounts it when the last
//! process exits, even if the daemon is gone.

mod chroot;
mod lxc;
mod sandbox;
mod veth;

use crate::managed::{Managed, ManagedConfig};

/// Creates the `lxc` hypervisor.
#[must_use]
pub fn lxc(config: ManagedConfig) -> Managed {
    Managed::new(lxc::Lxc::new(config.clone()), config)
}

/// Creates the `chroot` hypervisor.
#[must_use]
pub fn chroot(config: ManagedConfig) -> Managed {
    Managed::new(chroot::Chroot::new(config.clone()), config)
}
