//! Guests of Xen, through its program `xl`. See `docs/xen.md`.
//!
//! A domain has the name and the UUID of its instance. It is created paused and without `xl`'s
//! monitor, so one that shuts down stays until the daemon has seen why.

mod config;
mod driver;
mod migration;
mod nic_files;
#[cfg(test)]
mod replay;
mod stream;
mod xl;

use gantry_model::params::HypervisorKind;

use crate::managed::{Managed, ManagedConfig};

/// The hypervisor xen-pvm: PV and PVH guests.
#[must_use]
pub fn pvm(config: ManagedConfig) -> Managed {
    Managed::new(driver::Xen::new(HypervisorKind::XenPvm, config.clone()), config)
}

/// The hypervisor xen-hvm.
#[must_use]
pub fn hvm(config: ManagedConfig) -> Managed {
    Managed::new(driver::Xen::new(HypervisorKind::XenHvm, config.clone()), config)
}
