//! Calls on the storage of a node, not on one disk.

use serde::{Deserialize, Serialize};

/// Lets LVM put new data on a device, or not (row S158). Done again, it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StorageModify {
    pub name: String,
    /// Whether new data may be there.
    pub allocatable: bool,
}

/// Removes missing devices from a volume group (row S157). Done again, it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StorageRepair {
    pub group: String,
    /// Also remove every volume that has data on such a device. Otherwise the call fails if there
    /// is one.
    pub remove_volumes: bool,
}

/// Makes a node tell the log now what it sees of its replicas, and follow the fencing policy.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeReportReplicas {}
