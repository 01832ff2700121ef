//! What `gnt-cluster verify` asks nodes, what it finds, and how that is worded (rows V1 to V58).
//!
//! Deliberately absent: the checks themselves, which are in the master's `lu/verify`.

mod codes;
mod wording;

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::codes::{Code, ObjectType, Section};
pub use self::wording::{Skippable, Wording};
use crate::config::Volume;
use crate::config::disks::DiskTemplate;
use crate::config::os::OsDefinition;
use crate::ids::{DiskUuid, NodeUuid};
use crate::names::{GroupName, NodeName};
use crate::params::HypervisorKind;
use crate::units::{MiB, Timestamp};

/// What a node is to examine. It is complete, because a node keeps no configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Checkup {
    /// Those that must be usable. Empty for a node that runs no guests.
    pub hypervisors: Vec<HypervisorKind>,
    /// The directories and the volume group for new disks.
    pub pools: Vec<(DiskTemplate, String)>,
    /// The disks that must exist.
    pub disks: Vec<Volume>,
    /// The bridges that guests of its group use.
    pub bridges: Vec<String>,
    /// The replication address, which the machine must have.
    pub secondary_ip: Option<std::net::IpAddr>,
    /// Out-of-band programs, as absolute paths.
    pub oob_programs: Vec<String>,
    /// Whether it needs the operator's script for the master IP.
    pub master_ip_script: bool,
    /// DRBD's usermode helper, if the cluster names one.
    pub drbd_helper: Option<String>,
    /// Whether disks have LVM's devices to themselves.
    pub exclusive_storage: bool,
    /// Nodes that it must be able to connect to, each with its `host:port`.
    pub neighbors: Vec<(NodeUuid, String)>,
}

/// What a node has found in a [`Checkup`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Examination {
    /// `None` without a usable shared directory.
    pub lock_test: Option<LockTest>,
    /// The node's clock at the end.
    pub time: Timestamp,
    /// The version of Gantry.
    pub version: String,
    /// The version of DRBD's module, if that is loaded.
    pub drbd_version: Option<String>,
    /// When the first of its certificates expires.
    pub certificate_expiry: Option<Timestamp>,
    /// What is wrong with the node.
    pub problems: Vec<Problem>,
    /// The disks that differ from the checkup.
    pub disks: Vec<(DiskUuid, DiskDefect)>,
    /// Logical volumes of the cluster's volume group that belong to none of the disks, as
    /// `group/name`.
    pub unknown_volumes: Vec<String>,
    /// DRBD resources that belong to none of the disks.
    pub unknown_replicas: Vec<DiskUuid>,
    /// With exclusive storage, the sizes of the smallest and the largest device.
    pub device_sizes: Option<(MiB, MiB)>,
    /// Its OS definitions, in the order of the search path.
    pub definitions: Vec<OsDefinition>,
    /// The neighbors that it could not connect to.
    pub unreached: Vec<NodeUuid>,
}

/// How a disk differs from its record.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskDefect {
    /// It does not exist, or a part of it does not.
    Missing,
    /// It has this size. Storage rounds up, so a larger one is no fault.
    Size(MiB),
    /// Its storage does not tell, for this reason.
    Unknown(String),
}

/// Something that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Problem {
    pub code: Code,
    /// False for a warning, which does not change the exit code.
    pub is_error: bool,
    /// What is wrong. It has no figures that change by themselves: they would make it a new one.
    pub text: String,
    /// What to do.
    pub fix: String,
}

impl Problem {
    /// An error.
    #[must_use]
    pub fn new(code: Code, text: String, fix: String) -> Self {
        Self { code, is_error: true, text, fix }
    }

    /// The same as an error or as a warning.
    #[must_use]
    pub fn error_if(self, is_error: bool) -> Self {
        Self { is_error, ..self }
    }
}

/// A problem of one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The name of a node, instance or group, as the code says; empty for the cluster.
    pub object: String,
    pub problem: Problem,
    /// When this master first saw it. Jobs do not know that.
    pub since: Option<Timestamp>,
    /// The last event that concerned the object before then, if it was recent.
    pub cause: Option<String>,
}

/// What was found in the configuration of the cluster, or in one node group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerdictPart {
    /// `None` for the cluster.
    pub group: Option<GroupName>,
    /// Its nodes, and when each was examined. That is never for one that is offline.
    pub nodes: Vec<(NodeName, Option<Timestamp>)>,
    pub findings: Vec<Finding>,
    /// Advice on hypervisor parameters.
    pub assessment: Vec<String>,
    /// What is worth knowing but no fault.
    pub notes: Vec<String>,
}

/// The health of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The master's clock.
    pub now: Timestamp,
    /// The cluster first, then the groups by name.
    pub parts: Vec<VerdictPart>,
}

/// Which other nodes' locks a node has seen in the shared directory, after it took its own.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LockTest {
    /// By the node's clock.
    pub time: Timestamp,
    /// See [`LockTest::byte_of`].
    pub seen: BTreeSet<u32>,
}

impl LockTest {
    /// How long a node keeps its lock. The directory cannot be unmounted meanwhile.
    pub const HELD_FOR: Duration = Duration::from_secs(10);

    /// What to do if the test fails.
    pub const FIX: &str = "mount the shared directory with NFS 4, and without nolock or local_lock";

    /// The byte that a node locks.
    #[must_use]
    pub fn byte_of(node: NodeUuid) -> u32 {
        node.0.as_fields().0 >> 1
    }

    /// Whether the lock of each test was certainly held during the other one, or taken after it.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        Duration::from_micros(self.time.0.abs_diff(other.time.0)) < Self::HELD_FOR / 2
    }
}
