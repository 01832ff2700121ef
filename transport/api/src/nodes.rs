//! Nodes, their groups and their storage.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Parameters;

/// A machine of the cluster. Its sizes are null while it does not answer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Node {
    pub name: String,
    pub uuid: Uuid,
    pub role: NodeRole,
    /// Whether it reports to the master.
    pub is_connected: bool,
    /// Whether it may run any.
    pub runs_instances: bool,
    pub group: String,
    /// Where its daemon listens.
    pub address: String,
    pub cpus: Option<u32>,
    /// The number of busy CPUs.
    pub used_cpus: Option<f64>,
    pub memory_mib: Option<u64>,
    pub free_memory_mib: Option<u64>,
    /// Of the storage of the default disk template.
    pub disk_mib: Option<u64>,
    pub free_disk_mib: Option<u64>,
    pub primary_instances: u32,
    pub secondary_instances: u32,
    /// The instances that its maintenance has moved away or stopped, until they are back.
    pub displaced_instances: Vec<String>,
    pub parameters: Parameters,
    pub tags: Vec<String>,
}

/// A `drained` node gets no new instances, and the master does not contact an `offline` one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeRole {
    Master,
    Candidate,
    Regular,
    Witness,
    Drained,
    Offline,
}

/// Changes to a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NodePatch {
    pub drained: Option<bool>,
    /// True states that the machine runs no guests, so they may start elsewhere.
    pub offline: Option<bool>,
    pub master_candidate: Option<bool>,
    pub parameters: Parameters,
    pub add_tags: Vec<String>,
    pub remove_tags: Vec<String>,
}

/// Drains a node and moves its instances away for good, each in a job of its own.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Evacuation {
    /// Also moves the secondary replicas of disks.
    pub move_replicas: bool,
}

/// Marks a dead node offline and starts its instances elsewhere, each in a job of its own. The log
/// lists those that cannot start, with their newest backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Recovery {
    /// Must be true. If the machine still runs, its guests run twice and destroy their disks.
    pub is_powered_off: bool,
}

/// What would happen if a node failed now, according to a simulation of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Forecast {
    /// It includes those that do not answer already.
    pub failing_nodes: Vec<String>,
    /// The master afterwards; null if too few nodes are left to elect one.
    pub master: Option<String>,
    /// How long there is no master.
    pub election_ms: Option<u64>,
    pub stopped: Vec<StoppedInstance>,
    /// The instances that keep running, but with one replica.
    pub unprotected: Vec<String>,
}

/// An instance that would stop with its node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StoppedInstance {
    pub name: String,
    /// Where it can run again.
    pub new_node: Option<String>,
    /// When it begins to boot there; null if that needs an operator.
    pub after_ms: Option<u64>,
    /// Why it is not restarted automatically.
    pub obstacle: Option<String>,
    pub advice: Option<String>,
}

/// A directory or a volume group, as one node sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StorageUnit {
    pub node: String,
    /// Such as `file`, `sharedfile` or `lvm-vg`.
    pub kind: String,
    pub name: String,
    pub size_mib: u64,
    pub used_mib: u64,
    pub free_mib: u64,
    pub is_allocatable: bool,
}

/// Nodes between which instances can move.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Group {
    pub name: String,
    pub uuid: Uuid,
    pub allocation: Allocation,
    pub nodes: Vec<String>,
    /// Those that it sets itself.
    pub node_parameters: Parameters,
    pub tags: Vec<String>,
}

/// Whether the allocator places instances in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Allocation {
    Preferred,
    LastResort,
    Unallocable,
}

/// An empty node group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewGroup {
    pub name: String,
    pub allocation: Option<Allocation>,
}

/// Changes to a node group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct GroupPatch {
    pub allocation: Option<Allocation>,
    pub node_parameters: Parameters,
    /// They leave their current groups.
    pub add_nodes: Vec<String>,
}
