//! Guests that share the node's kernel: LXC and chroot. See `docs/containers.md`.
//!
//! All processes of a guest are in one cgroup, which says whether it runs, limits it and ends it.
//! Its disk is mounted in a mount namespace of its own, so the kernel unmounts it with the last
//! process, whatever has become of the daemon.

mod chroot;
mod lxc;
mod sandbox;
mod veth;

use crate::managed::{Managed, ManagedConfig};

/// The hypervisor lxc.
#[must_use]
pub fn lxc(config: ManagedConfig) -> Managed {
    Managed::new(lxc::Lxc::new(config.clone()), config)
}

/// The hypervisor chroot.
#[must_use]
pub fn chroot(config: ManagedConfig) -> Managed {
    Managed::new(chroot::Chroot::new(config.clone()), config)
}
