//! The PCI devices of a node: what sysfs says about them, and which one a guest gets.

mod assignment;
mod sysfs;
#[cfg(test)]
mod tests;

pub(crate) use assignment::{Holders, assign_devices};
pub use assignment::{PciAssignment, VirtualPort};
pub use sysfs::PciBus;
