//! The disks, interfaces and snapshots of an instance.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{LinkMode, Time};

/// A disk. Its index, name or UUID identifies it in a path.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Disk {
    pub index: u32,
    pub uuid: Uuid,
    pub name: Option<String>,
    pub size_mib: u64,
    pub is_read_only: bool,
    /// Whether it holds the UEFI variables or the TPM, and is hidden from the guest.
    pub is_firmware: bool,
    /// What is wrong with it, and how to repair that.
    pub problem: Option<String>,
}

/// An empty disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewDisk {
    #[schemars(range(min = 1))]
    pub size_mib: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// Grows a disk. It can never shrink.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DiskPatch {
    /// The new size.
    #[schemars(range(min = 1))]
    pub size_mib: u32,
}

/// Replaces replicas of mirrored disks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DiskReplacement {
    /// Moves the secondary replicas there. By default, those that have failed are rebuilt in place.
    pub secondary_node: Option<String>,
}

/// A network interface. Its index, name or UUID identifies it in a path.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Interface {
    pub index: u32,
    pub uuid: Uuid,
    pub name: Option<String>,
    pub mac: String,
    pub ip: Option<String>,
    pub ip6: Option<String>,
    pub network: Option<String>,
    pub mode: LinkMode,
    /// The bridge, switch or routing table on the node.
    pub link: Option<String>,
    pub vlan: Option<String>,
    pub antispoof: AntiSpoof,
    /// Its own firewall rule sets, which apply before those of its network.
    pub rule_sets: Vec<String>,
}

/// Which source addresses of the guest are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AntiSpoof {
    Off,
    Mac,
    Ip,
}

/// A new interface, or changes to one. Members can only give the `network` of a new one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewInterface {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
    /// An address, `pool` or `none`. With a `network` that has a subnet, the default is `pool`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip: Option<String>,
    /// An address, `pool` or `none`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip6: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mac: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The bridge of an interface without a network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vlan: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub antispoof: Option<AntiSpoof>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_sets: Option<Vec<String>>,
}

/// The content that all disks of an instance had at one moment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Snapshot {
    pub name: String,
    pub created: Time,
    pub state: SnapshotState,
    pub consistency: Option<Consistency>,
    /// Whether the instance's schedule took it, and will remove it.
    pub is_scheduled: bool,
    /// Whether a guest can continue from it, instead of booting.
    pub has_memory: bool,
}

/// An `incomplete` snapshot can only be removed. After `reverting`, the revert must be repeated.
/// An `unavailable` one is not on the primary node; replacing the disks copies it there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotState {
    Incomplete,
    Ready,
    Reverting,
    Unavailable,
}

/// What the guest was doing when its disks were captured. `running` is like a power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    Stopped,
    Frozen,
    Running,
}

/// A snapshot of all disks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewSnapshot {
    /// The default is `snap` and a number.
    pub name: Option<String>,
    /// Also saves the memory of a running or suspended KVM guest. It needs the right `write`.
    pub with_memory: bool,
}

/// Reverts a stopped instance. With the snapshot's memory, it is suspended afterwards.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Revert {
    /// Ignores the snapshot's memory, so that the instance boots.
    pub without_memory: bool,
}
