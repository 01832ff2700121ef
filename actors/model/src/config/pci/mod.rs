//! Pools of the nodes' PCI devices, which guests get by name.
//!
//! The configuration says which devices belong to a pool, and how many an instance needs. A node
//! chooses the device when it starts a guest, and is the only one to know which guest has which.

mod address;
mod host;
mod pool;
#[cfg(test)]
mod tests;

pub use address::{HostPciAddress, NodeDevice, PciIds, PciSyntaxError};
pub use host::{HostFunction, HostUse, PciObstacle, ScannedFunction, VirtualFunction};
pub use pool::{
    GUEST_DEVICES_MAX, NODE_DEVICES_MAX, POOLS_MAX, PciDemand, PciDevice, PciFunction, PciPool,
    PciPoolInfo, PciPoolKind, PoolOnNode, count_pci_demand,
};
