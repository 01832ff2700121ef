//! The requests, results and output format of `gnt-cluster verify`.
//!
//! The checks themselves are in the logical units of that command.

mod codes;
mod format;

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::codes::{Code, ObjectType, Section};
pub use self::format::{ReportOptions, SkippableCheck, format_age};
use crate::config::Volume;
use crate::config::disks::StoragePool;
use crate::config::os::OsDefinition;
use crate::ids::{DiskUuid, ImageUuid, NodeUuid};
use crate::names::{GroupName, ImageName, NodeName};
use crate::params::HypervisorKind;
use crate::units::{MiB, Timestamp};

/// The items that a node must check. The list is complete, because nodes store no configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HealthCheck {
    /// The hypervisors that must be usable. Empty for a node that runs no guests.
    pub hypervisors: Vec<HypervisorKind>,
    /// The providers of the external hypervisor that the node's instances name.
    pub hypervisor_providers: BTreeSet<String>,
    /// The pools for new disks, the storage providers in use, and the pools in storage clusters
    /// that hold disks of the node's group.
    pub pools: Vec<StoragePool>,
    /// The disks that must exist.
    pub disks: Vec<Volume>,
    /// The logical volumes with snapshots that must exist. They are reported like disks.
    pub snapshot_volumes: Vec<Volume>,
    /// The images of which the node must have a copy.
    #[serde(default)]
    pub images: Vec<(ImageUuid, ImageName)>,
    /// The files and directories that guests need if they start on the node.
    pub guest_files: BTreeSet<String>,
    /// The bridges that the guests in the node's group use.
    pub bridges: Vec<String>,
    /// The devices that the node has in pools. Guests must be able to use them.
    #[serde(default)]
    pub pci_devices: Vec<(crate::names::PciPoolName, crate::config::pci::PciDevice)>,
    /// The private networks that must work.
    pub private_networks: Vec<(crate::ids::NetworkUuid, crate::names::NetworkName)>,
    /// The replication address, which the machine must have.
    pub secondary_ip: Option<std::net::IpAddr>,
    /// Out-of-band programs, as absolute paths.
    pub oob_programs: Vec<String>,
    /// Whether the node needs a working watchdog.
    pub watchdog: bool,
    /// Whether the node needs the operator's script for the master IP.
    pub master_ip_script: bool,
    /// DRBD's usermode helper, if the cluster names one.
    pub drbd_helper: Option<String>,
    /// Whether each LVM physical volume is dedicated to one disk.
    pub exclusive_storage: bool,
    /// Whether the report needs [`HealthReport::san_volumes`].
    pub lists_san_volumes: bool,
    /// The nodes that this node must be able to connect to.
    pub neighbors: Vec<(NodeUuid, crate::config::BulkAddress)>,
}

/// The result of a [`HealthCheck`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HealthReport {
    /// `None` without a usable shared directory.
    pub lock_test: Option<LockTest>,
    /// The node's clock at the end of the check.
    pub time: Timestamp,
    /// The version of Gantry.
    pub version: String,
    /// The version of DRBD's module, if that is loaded.
    pub drbd_version: Option<String>,
    /// The earliest expiry time of the node's certificates.
    pub certificate_expiry: Option<Timestamp>,
    /// What is wrong with the node.
    pub problems: Vec<Problem>,
    /// The disks that are not as the request expects.
    pub disks: Vec<(DiskUuid, DiskDefect)>,
    /// Logical volumes of the cluster's volume group that belong to none of the disks, as
    /// `group/name`.
    pub unknown_volumes: Vec<String>,
    /// Problems that count only if no job has changed the node meanwhile, such as an unused volume.
    pub leftovers: Vec<Problem>,
    /// What the node sees of the volume groups on a SAN.
    pub san_devices: Vec<SanDevice>,
    /// All volumes in those groups, as `group/name`. Other nodes create them too, so only the
    /// master can tell which are unknown.
    pub san_volumes: Vec<String>,
    /// DRBD resources that belong to none of the disks.
    pub unknown_replicas: Vec<DiskUuid>,
    /// With exclusive storage, the sizes of the smallest and the largest device.
    pub device_sizes: Option<(MiB, MiB)>,
    /// The node's OS definitions, in the order of the search path.
    pub definitions: Vec<OsDefinition>,
    /// The `guest_files` that do not exist.
    pub missing_files: Vec<String>,
    /// Its addresses, each with its interface, without loopback and link-local ones.
    pub addresses: Vec<(String, std::net::IpAddr)>,
    /// The neighbors that the node could not connect to.
    pub unreachable_neighbors: Vec<NodeUuid>,
    /// The neighbors to which bulk data cannot take the intended route, each with the reason.
    pub bulk_fallbacks: Vec<(NodeUuid, String)>,
    /// The running guests whose secure boot lacks Microsoft's certificates of 2023.
    pub guests_lacking_certificates: Vec<crate::ids::InstanceUuid>,
}

/// A physical volume on a SAN, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SanDevice {
    pub group: String,
    /// LVM's id of the physical volume, which is the same on all nodes.
    pub uuid: String,
    /// The number of working paths.
    pub n_paths: u32,
}

/// How a disk differs from its record.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DiskDefect {
    /// The disk, or a part of it, does not exist.
    Missing,
    /// The disk has this size instead. Storage rounds up, so a larger size is not an error.
    Size(MiB),
    /// The storage backend could not inspect the disk, for this reason.
    Unknown(String),
}

/// An error or a warning.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Problem {
    pub code: Code,
    /// False for a warning, which does not change the exit code.
    pub is_error: bool,
    /// The description. It must not contain numbers that fluctuate, because a changed text counts
    /// as a new problem.
    pub text: String,
    /// How to fix the problem.
    pub fix: String,
    /// The operation in `fix`, if a single one on the finding's object is enough.
    pub remedy: Option<Remedy>,
    /// Whether a storage is running out of space, so that deleting disks would help.
    pub lacks_space: bool,
}

/// An operation that a user interface can offer for a [`Problem`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Remedy {
    StartInstance,
    StopInstance,
    FailOverInstance,
    ActivateDisks,
    /// Replaces the faulty replicas on their node.
    ReplaceDisks,
    /// Marks the node offline, and fails its instances over.
    RecoverNode,
}

impl Problem {
    /// Creates an error.
    #[must_use]
    pub fn new(code: Code, text: String, fix: String) -> Self {
        Self { code, is_error: true, text, fix, remedy: None, lacks_space: false }
    }

    /// Names the operation that the advice recommends.
    #[must_use]
    pub fn with_remedy(self, remedy: impl Into<Option<Remedy>>) -> Self {
        Self { remedy: remedy.into(), ..self }
    }

    /// Makes the problem an error if `is_error`, and otherwise a warning.
    #[must_use]
    pub fn error_if(self, is_error: bool) -> Self {
        Self { is_error, ..self }
    }
}

/// A problem of one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Finding {
    /// The name of the node, instance or group, depending on the code; empty for the cluster.
    pub object: String,
    pub problem: Problem,
    /// When this master first saw the problem. `None` in the results of jobs.
    pub since: Option<Timestamp>,
    /// The last event that concerned the object before the problem appeared, if it was recent.
    pub cause: Option<String>,
}

/// The results for the cluster configuration, or for one node group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VerifyReportPart {
    /// `None` for the cluster.
    pub group: Option<GroupName>,
    /// The group's nodes, and when each was checked. The time is `None` for offline nodes.
    pub nodes: Vec<(NodeName, Option<Timestamp>)>,
    pub findings: Vec<Finding>,
    /// Advice on hypervisor parameters.
    pub assessment: Vec<String>,
    /// Notices that are not problems.
    pub notes: Vec<String>,
    /// The last successes of the background tasks of repositories, or of the group's nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub successes: Vec<crate::tasks::TaskSuccess>,
}

/// The health of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VerifyReport {
    /// The master's clock.
    pub now: Timestamp,
    /// The cluster first, then the groups by name.
    pub parts: Vec<VerifyReportPart>,
}

/// The result of testing file locks in the shared directory: the locks of other nodes that a node
/// saw after it took its own.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LockTest {
    /// The time of the test, by the node's clock.
    pub time: Timestamp,
    /// The locked bytes. See [`LockTest::byte_of`].
    pub seen: BTreeSet<u32>,
}

impl LockTest {
    /// How long a node holds its lock. The directory cannot be unmounted meanwhile.
    pub const HOLD_DURATION: Duration = Duration::from_secs(10);

    /// What to do if the test fails.
    pub const FIX: &str = "mount the shared directory with NFS 4, and without nolock or local_lock";

    /// The byte that a node locks.
    #[must_use]
    pub fn byte_of(node: NodeUuid) -> u32 {
        node.0.as_fields().0 >> 1
    }

    /// Whether the tests were so close in time that the earlier lock was certainly still held
    /// during the later test.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        Duration::from_micros(self.time.0.abs_diff(other.time.0)) < Self::HOLD_DURATION / 2
    }
}
