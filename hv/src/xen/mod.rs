//! The Xen hypervisors, which are driven through `xl`. See `docs/xen.md`.
//!
//! A domain has the name and the UUID of its instance. It is created paused and without `xl`'s
//! monitor, so a domain that shuts down remains until the daemon has read the shutdown reason.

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

/// Creates the hypervisor `xen-pvm`, for PV and PVH guests.
#[must_use]
pub fn pvm(config: ManagedConfig) -> Managed {
    Managed::new(driver::Xen::new(HypervisorKind::XenPvm, config.clone()), config)
}

/// Creates the hypervisor `xen-hvm`, for fully virtualized guests.
#[must_use]
pub fn hvm(config: ManagedConfig) -> Managed {
    Managed::new(driver::Xen::new(HypervisorKind::XenHvm, config.clone()), config)
}
