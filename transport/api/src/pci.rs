//! Pools of PCI devices.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Devices of the nodes that are interchangeable for their guests.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PciPool {
    pub name: String,
    pub kind: PciPoolKind,
    pub devices: Vec<PciDevice>,
}

/// How an instance asks for a device of a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PciPoolKind {
    /// With its setting `pci_devices`.
    Devices,
    /// With an interface whose mode is `sriov`, and whose link is the pool.
    Sriov,
}

/// The functions that a guest gets together.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PciDevice {
    pub node: String,
    pub functions: Vec<PciFunction>,
}

/// One function of a device.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PciFunction {
    /// Such as `0000:03:00.0`.
    pub address: String,
    /// The vendor and model of the chip and of the card, such as `10de:2684/1043:889d`.
    pub ids: String,
}

/// Creates a pool. Each device has the form `NODE=ADDRESS`, such as `node1=0000:03:00.0`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPciPool {
    pub name: String,
    #[serde(default)]
    pub devices: Vec<String>,
    /// SR-IOV cards whose virtual functions all join the pool.
    #[serde(default)]
    pub virtual_functions_of: Vec<String>,
}

/// Changes the devices of a pool. Each has the form `NODE=ADDRESS`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PciPoolPatch {
    pub remove_devices: Vec<String>,
    pub add_devices: Vec<String>,
    /// SR-IOV cards whose virtual functions are all added.
    pub add_virtual_functions_of: Vec<String>,
}
