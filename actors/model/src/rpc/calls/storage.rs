//! Node calls that concern a node's storage as a whole.

use serde::{Deserialize, Serialize};

/// Sets whether LVM may allocate space on a physical volume. Idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StorageModify {
    pub name: String,
    pub allocatable: bool,
}

/// Removes missing devices from a volume group. Idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StorageRepair {
    pub group: String,
    /// Also remove every volume that has data on such a device. Otherwise the call fails if there
    /// is one.
    pub remove_volumes: bool,
}

/// Makes a node record the current state of its replicas in the Raft log, and apply the fencing
/// policy.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeReportReplicas {}
