//! What nodes and guests use. Nodes measure that every 30 seconds.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// The history of the cluster, a node or a guest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Usage {
    /// Oldest first. A node that is down leaves a gap.
    pub points: Vec<UsagePoint>,
}

/// The averages of one interval.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct UsagePoint {
    pub time: Time,
    /// The number of busy CPUs.
    pub cpus: f64,
    pub memory_bytes: u64,
    pub read_bytes_per_s: u64,
    pub written_bytes_per_s: u64,
    pub received_bytes_per_s: u64,
    pub sent_bytes_per_s: u64,
}

/// How far back a history goes: with a point every 30 seconds, ten minutes or four hours.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Period {
    Hour,
    Day,
    Month,
}
