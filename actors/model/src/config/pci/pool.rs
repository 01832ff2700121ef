//! Pools, and what instances need from them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{HostPciAddress, PciIds};
use crate::config::{Defaults, GuestSpec, Instance, LinkKind, Nic, NicMode, NicParams};
use crate::ids::NodeUuid;
use crate::names::{InstanceName, NodeName, PciPoolName};

/// Maximum number of pools. They are part of the cluster object, which many answers contain.
pub const POOLS_MAX: usize = 64;

/// Maximum number of devices that a pool has on one node: the virtual functions of a large card.
/// They are part of the spec of each guest that uses the pool.
pub const NODE_DEVICES_MAX: usize = 256;

/// Maximum length of an instance's `pci_devices`. The largest servers have 16 accelerators.
pub const GUEST_DEVICES_MAX: usize = 16;

/// A function, and what it was when it was added to its pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PciFunction {
    pub address: HostPciAddress,
    pub ids: PciIds,
}

/// The functions that a guest gets together, such as a graphics card and its sound device.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PciDevice {
    /// Sorted, and all in one slot.
    pub functions: Vec<PciFunction>,
}

impl PciDevice {
    pub fn addresses(&self) -> impl Iterator<Item = HostPciAddress> {
        self.functions.iter().map(|function| function.address)
    }

    #[must_use]
    pub fn has_function(&self, address: HostPciAddress) -> bool {
        self.addresses().any(|own| own == address)
    }

    /// Whether the two have a function in common.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        other.addresses().any(|address| self.has_function(address))
    }
}

impl std::fmt::Display for PciDevice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let addresses: Vec<String> = self.addresses().map(|address| address.to_string()).collect();
        f.pad(&addresses.join("+"))
    }
}

/// How instances ask for the devices of a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum PciPoolKind {
    /// With the setting `pci_devices`.
    Devices,
    /// With a NIC in mode `sriov`. These are virtual functions of network cards, which must not
    /// reach a guest without a MAC address and a VLAN.
    Sriov,
}

impl PciPoolKind {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Devices => "devices",
            Self::Sriov => "sriov",
        }
    }
}

/// Devices that are interchangeable for their guests.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PciPool {
    pub kind: PciPoolKind,
    /// Each list is sorted, and has at least one device.
    pub nodes: BTreeMap<NodeUuid, Vec<PciDevice>>,
}

impl PciPool {
    #[must_use]
    pub fn devices_on(&self, node: NodeUuid) -> &[PciDevice] {
        self.nodes.get(&node).map_or(&[], Vec::as_slice)
    }
}

/// A pool, with the instances that use it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PciPoolInfo {
    pub name: PciPoolName,
    pub kind: PciPoolKind,
    /// Sorted by name.
    pub nodes: Vec<PoolOnNode>,
    /// The instances that ask for its devices, whether they run or not. Sorted.
    pub instances: Vec<InstanceName>,
}

/// The part of a pool that is on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PoolOnNode {
    pub node: NodeName,
    pub devices: Vec<PciDevice>,
    /// How many of them the instances that are marked as running need.
    pub n_used: usize,
}

/// The number of devices that a guest needs from each pool.
pub type PciDemand = BTreeMap<PciPoolName, usize>;

/// Counts how often each pool occurs.
#[must_use]
pub fn count_pci_demand(pools: impl IntoIterator<Item = PciPoolName>) -> PciDemand {
    let mut demand = PciDemand::new();
    for pool in pools {
        *demand.entry(pool).or_default() += 1;
    }
    demand
}

fn pool_of_link(mode: NicMode, link: &str) -> Option<PciPoolName> {
    (mode.link_kind() == LinkKind::PciPool).then(|| link.parse().ok())?
}

impl NicParams {
    /// The pool from which such a NIC gets a virtual function.
    #[must_use]
    pub fn pci_pool(&self) -> Option<PciPoolName> {
        pool_of_link(self.mode, &self.link)
    }
}

impl Nic {
    /// The pool from which the NIC gets a virtual function. Its parameters must be filled in.
    #[must_use]
    pub fn pci_pool(&self) -> Option<PciPoolName> {
        pool_of_link(self.nicparams.mode?, self.nicparams.link.as_deref()?)
    }
}

impl Defaults<'_> {
    /// The pool of each of the instance's NICs that is a virtual function.
    pub fn sriov_pools(self, instance: &Instance) -> impl Iterator<Item = PciPoolName> {
        // Lists and `verify` ask for every instance, and most clusters have no pools.
        let nics = if self.cluster.pci_pools.is_empty() { &[][..] } else { &instance.nics };
        nics.iter().filter_map(move |nic| self.nic_parameters(nic).pci_pool())
    }

    /// The devices that the instance needs for its next start.
    #[must_use]
    pub fn pci_demand(self, instance: &Instance) -> PciDemand {
        let whole = instance.settings.pci_devices.iter().cloned();
        count_pci_demand(whole.chain(self.sriov_pools(instance)))
    }
}

impl GuestSpec {
    /// The devices that the guest needs.
    #[must_use]
    pub fn pci_demand(&self) -> PciDemand {
        let functions = self.nics.iter().filter_map(Nic::pci_pool);
        count_pci_demand(self.pci_devices.iter().cloned().chain(functions))
    }

    /// Whether the guest has devices of its node. All of its memory is then locked, and its state
    /// can be neither saved nor migrated.
    #[must_use]
    pub fn has_host_devices(&self) -> bool {
        !self.pci_demand().is_empty()
    }
}
