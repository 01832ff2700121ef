//! What a node says about its PCI functions, and whether a guest may have one.
//!
//! The master asks when a device joins a pool, and the node at each start and each health check.

use serde::{Deserialize, Serialize};

use super::{HostPciAddress, PciDevice, PciFunction, PciIds};
use crate::names::{InstanceName, NodeName, PciPoolName};

/// The base class of network controllers.
const NETWORK_CLASS: u32 = 0x02;

/// The base class and subclass of PCI-to-PCI bridges.
const BRIDGE_CLASS: u32 = 0x0604;

/// A PCI function of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HostFunction {
    pub address: HostPciAddress,
    pub ids: PciIds,
    /// Base class, subclass and programming interface, one byte each.
    pub class: u32,
    pub driver: Option<String>,
    /// `None` if the IOMMU is off.
    pub iommu_group: Option<u32>,
    /// Its network interface, if the node's driver provides one.
    pub interface: Option<String>,
    pub is_interface_up: bool,
    pub virtual_function: Option<VirtualFunction>,
    /// Whether the kernel can reset this function alone.
    pub has_reset: bool,
    /// Whether a bridge is in front of it, which can reset the whole bus.
    pub is_behind_bridge: bool,
    pub host_use: Option<HostUse>,
    /// The instance whose guest has it now.
    pub guest: Option<InstanceName>,
}

/// Where an SR-IOV virtual function comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VirtualFunction {
    pub physical_function: HostPciAddress,
    pub index: u32,
}

/// How a node itself uses a function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum HostUse {
    #[error("its network interface is up, or is part of a bridge or bond")]
    Interface,
    #[error("it provides virtual functions")]
    VirtualFunctions,
    #[error("it may show the node's console; if it does not, bind it to vfio-pci")]
    Console,
    /// Only for a network card does the kernel show whether anything depends on it.
    #[error("a driver of the node has it; if nothing needs that, bind it to vfio-pci")]
    Driver,
}

impl HostFunction {
    #[must_use]
    pub fn is_network_card(&self) -> bool {
        self.class >> 16 == NETWORK_CLASS
    }

    /// A bridge may share an IOMMU group with a guest's device, because it does no DMA itself.
    #[must_use]
    pub fn is_bridge(&self) -> bool {
        self.class >> 8 == BRIDGE_CLASS
    }

    /// Whether a guest gets it as a NIC, with a MAC address and a VLAN.
    #[must_use]
    pub fn is_virtual_nic(&self) -> bool {
        self.is_network_card() && self.virtual_function.is_some()
    }

    /// The function at `address` among `all` functions of a node.
    ///
    /// # Errors
    /// [`PciObstacle::Missing`] if there is none.
    pub fn find(all: &[Self], address: HostPciAddress) -> Result<&Self, PciObstacle> {
        all.iter().find(|function| function.address == address).ok_or(PciObstacle::Missing(address))
    }

    fn shares_group_with(&self, other: &Self) -> bool {
        self.iommu_group.is_some() && self.iommu_group == other.iommu_group && !other.is_bridge()
    }

    /// This function, and those of its slot that the IOMMU cannot separate from it.
    #[must_use]
    pub fn whole_device(&self, all: &[Self]) -> PciDevice {
        let belongs = |other: &&Self| {
            let is_sibling = self.virtual_function.is_none()
                && self.address.is_in_slot_of(other.address)
                && self.shares_group_with(other);
            is_sibling || other.address == self.address
        };
        let function = |host: &Self| PciFunction { address: host.address, ids: host.ids };
        let mut functions: Vec<PciFunction> = all.iter().filter(belongs).map(function).collect();
        functions.sort_by_key(|function| function.address);
        PciDevice { functions }
    }
}

/// Why no guest may have a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PciObstacle {
    #[error("there is no device at {0}")]
    Missing(HostPciAddress),
    #[error(
        "{address} is now {found}, but was {expected} when it was added; if that is right, add it \
         to its pool again"
    )]
    Changed { address: HostPciAddress, expected: PciIds, found: PciIds },
    #[error("{0} is a bridge")]
    Bridge(HostPciAddress),
    #[error("{0} is in no IOMMU group; see `gantry doctor` on the node")]
    NoIommu(HostPciAddress),
    #[error(
        "{address} shares IOMMU group {group} with {other}, which a guest could reach through it; \
         use a slot that has a group of its own"
    )]
    SharedGroup { address: HostPciAddress, group: u32, other: HostPciAddress },
    #[error("the node uses {0}: {1}")]
    Used(HostPciAddress, HostUse),
    #[error("{0} cannot be reset, so a guest would find what the previous one has left in it")]
    NoReset(HostPciAddress),
    #[error("{address} has no link, because the interface of its card {card} is missing or down")]
    CardDown { address: HostPciAddress, card: HostPciAddress },
}

impl PciDevice {
    /// Checks the device against `all` functions of its node. It may belong to a guest already.
    ///
    /// # Errors
    /// The first reason why no guest may have it.
    pub fn check(&self, all: &[HostFunction]) -> Result<(), PciObstacle> {
        self.functions.iter().try_for_each(|function| self.check_function(*function, all))
    }

    fn check_function(&self, own: PciFunction, all: &[HostFunction]) -> Result<(), PciObstacle> {
        let PciFunction { address, ids: expected } = own;
        let host = HostFunction::find(all, address)?;
        if host.ids != expected {
            return Err(PciObstacle::Changed { address, expected, found: host.ids });
        }
        if host.is_bridge() {
            return Err(PciObstacle::Bridge(address));
        }
        let group = host.iommu_group.ok_or(PciObstacle::NoIommu(address))?;
        let others = || all.iter().filter(|other| !self.has_function(other.address));
        if let Some(other) = others().find(|other| host.shares_group_with(other)) {
            return Err(PciObstacle::SharedGroup { address, group, other: other.address });
        }
        if let Some(host_use) = host.host_use {
            return Err(PciObstacle::Used(address, host_use));
        }
        // VFIO resets a bus if the guest has everything on it.
        let has_own_bus =
            host.is_behind_bridge && !others().any(|other| other.address.is_on_bus_of(address));
        if !host.has_reset && !has_own_bus {
            return Err(PciObstacle::NoReset(address));
        }
        if let Some(origin) = host.virtual_function.filter(|_| host.is_network_card()) {
            let card = origin.physical_function;
            if !HostFunction::find(all, card)?.is_interface_up {
                return Err(PciObstacle::CardDown { address, card });
            }
        }
        Ok(())
    }
}

/// A row of `gantry pci scan`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ScannedFunction {
    pub node: NodeName,
    pub function: HostFunction,
    pub pool: Option<PciPoolName>,
    /// Why no guest may have it.
    pub obstacle: Option<String>,
}
