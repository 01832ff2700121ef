//! Queries for monitoring programs: change detection and resource usage.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::errors::Fault;
use crate::ids::{InstanceUuid, MasterTerm, NodeUuid, Revision};
use crate::names::{InstanceName, NodeName};
use crate::query::{Table, TableCursor};
use crate::storage_units::VolumeDetails;
use crate::units::Timestamp;

/// Asks the master for its [`ChangeStamp`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryStamp {}

/// A change token, like an HTTP `ETag`. While it stays the same, so do the tables of instances
/// (except for disk health), groups and networks, and the set of reachable nodes. The resources of
/// nodes may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangeStamp {
    pub term: MasterTerm,
    pub revision: Revision,
    /// Counts the changes of guests and connections that this master has heard of.
    pub reports: u64,
}

/// Asks which rows of the instance table have changed since an earlier answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryChangedInstances {
    /// The cursor of that answer. It can be used once.
    pub since: Option<ChangeCursor>,
}

/// Identifies an answer to [`QueryChangedInstances`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangeCursor(pub uuid::Uuid);

/// The answer to [`QueryChangedInstances`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangedInstances {
    pub cursor: ChangeCursor,
    /// `None` if any row may have changed, or if the master does not know the cursor.
    pub rows: Option<ChangedRows>,
}

/// Asks for a page of the instance table as it was at a cursor. Newer rows would be wrong in a
/// copy: if they changed back, the next [`ChangedInstances`] would not list them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryInstancesAt {
    pub cursor: ChangeCursor,
    pub fields: Vec<String>,
    /// Empty selects all.
    pub instances: Vec<InstanceUuid>,
    pub from: Option<TableCursor>,
}

/// The rows that a copy of the instance table must read again or drop.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangedRows {
    /// It includes new instances, and may include some that have not changed.
    pub changed: Vec<InstanceUuid>,
    pub removed: Vec<InstanceUuid>,
}

/// Asks a node for its last measurement. It measures every 30 seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryUsage {}

/// What a node and its guests use.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeUsage {
    /// `None` before its first measurement. With Xen, this is dom0.
    pub machine: Option<Usage>,
    /// The guests that could be measured.
    pub guests: Vec<(InstanceUuid, InstanceName, Usage)>,
}

/// What a machine or a guest uses. Totals begin at 0 when it starts or migrates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Usage {
    /// CPU time on all processors, in microseconds.
    pub cpu_us: u64,
    /// Memory in use now.
    pub memory_bytes: u64,
    /// Bytes read from disks, and written.
    pub disk_bytes: [u64; 2],
    /// Bytes received from the network, and sent.
    pub network_bytes: [u64; 2],
    /// The average number of busy processors between the last two measurements.
    pub cpus: Option<f32>,
    /// The average number of busy processors in the last ten minutes.
    pub cpus_average: Option<f32>,
}

/// How far back a graph goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Period {
    /// A point every 30 seconds.
    Hour,
    /// A point every ten minutes.
    Day,
    /// A point every four hours, for 31 days.
    Month,
}

impl Period {
    /// How far back it goes.
    #[must_use]
    pub const fn length(self) -> Duration {
        Duration::from_secs(match self {
            Self::Hour => 3_600,
            Self::Day => 86_400,
            Self::Month => 31 * 86_400,
        })
    }

    /// The usual time between two points.
    #[must_use]
    pub const fn interval(self) -> Duration {
        Duration::from_secs(match self {
            Self::Hour => 30,
            Self::Day => 600,
            Self::Month => 4 * 3_600,
        })
    }
}

/// Asks a node what it has measured, oldest first. It also remembers guests that have left it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryUsageHistory {
    /// `None` selects the machine itself.
    pub instance: Option<InstanceUuid>,
    pub period: Period,
}

/// The averages of the interval that ends at `at`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UsagePoint {
    pub at: Timestamp,
    /// Busy processors.
    pub cpus: f32,
    /// Memory in use at the end of the interval.
    pub memory_bytes: f32,
    /// Bytes per second: read, and written.
    pub disk: [f32; 2],
    /// Bytes per second: received, and sent.
    pub network: [f32; 2],
}

/// Asks the daemon of this machine which node it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryThisNode {}

/// Asks the daemon of this machine for the fields of Ganeti's collector `lv`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryVolumeDetails {}

super::messages! {
    QueryStamp = "cluster.query-stamp", Read, Result<ChangeStamp, Fault>;
    QueryChangedInstances = "cluster.query-changed-instances", Read,
        Result<ChangedInstances, Fault>;
    QueryInstancesAt = "cluster.query-instances-at", Read, Result<Table, Fault>;
    QueryUsage = "node.query-usage", Read, Result<NodeUsage, Fault>;
    QueryUsageHistory = "node.query-usage-history", Read, Result<Vec<UsagePoint>, Fault>;
    QueryThisNode = "local.query-node", ReadLocal, Result<(NodeUuid, NodeName), Fault>;
    QueryVolumeDetails = "local.query-volumes", ReadLocal, Result<Vec<VolumeDetails>, Fault>;
}
