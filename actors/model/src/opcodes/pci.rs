//! Opcodes on pools of PCI devices. Ganeti has none.

use super::declare::opcode;
use crate::config::pci::NodeDevice;
use crate::names::{NodeName, PciPoolName};

opcode! {
    /// Creates a pool with at least one device.
    PciPoolAdd(name) {
        name: PciPoolName,
        /// Each brings the other functions of its slot that are in its IOMMU group.
        devices: Vec<NodeDevice>,
        /// Cards whose present virtual functions all join the pool.
        virtual_functions_of: Vec<NodeDevice>,
    }
}

opcode! {
    /// Changes the devices of a pool. Adding a device again records what it is now.
    PciPoolSetParams(name) {
        name: PciPoolName,
        /// This happens first.
        remove_devices: Vec<NodeDevice>,
        add_devices: Vec<NodeDevice>,
        add_virtual_functions_of: Vec<NodeDevice>,
    }
}

opcode! {
    /// Removes a pool that nothing uses.
    PciPoolRemove(name) {
        name: PciPoolName,
    }
}

opcode! {
    /// Lists pools and what uses them.
    PciPoolQuery {
        /// If empty, all.
        names: Vec<PciPoolName>,
    }
}

opcode! {
    /// Lists the PCI functions of nodes.
    PciScan {
        /// If empty, all that are online.
        nodes: Vec<NodeName> as Existing,
    }
}
