//! Asynchronous replicas of local disks.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// A copy of an instance's local disks on another node, which is updated at intervals.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Replica {
    pub node: String,
    pub interval_s: u64,
    /// The writes that a failover may lose without consent. 0 also rules out automatic failovers.
    pub max_loss_s: u64,
    /// The moment that it holds. It is null until the replica is complete.
    pub as_of: Option<Time>,
    /// Whether nothing has been written since then.
    pub is_current: bool,
}

/// Adds or changes a replica. Missing fields stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReplicaPatch {
    /// Required for a new replica. A replica on another node is deleted.
    pub node: Option<String>,
    /// From 10 to 86400. A new replica has 60.
    pub interval_s: Option<u32>,
    /// A new replica has 0.
    pub max_loss_s: Option<u32>,
}
