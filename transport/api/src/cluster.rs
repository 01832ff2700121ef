//! The cluster, its health and its balance.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{InstanceStatus, Object, Parameters, Time};

/// A summary of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Cluster {
    pub name: String,
    pub uuid: Uuid,
    /// The version of Gantry on the master.
    pub version: String,
    /// The name of the master node.
    pub master: String,
    /// The names of the nodes that elect the master.
    pub voters: Vec<String>,
    /// Whether new jobs are refused.
    pub is_queue_drained: bool,
    /// The enabled ones; the first is the default.
    pub hypervisors: Vec<String>,
    /// The enabled ones; the first is the default.
    pub disk_templates: Vec<String>,
    pub volume_group: Option<String>,
    pub file_storage_dir: String,
    pub shared_file_storage_dir: String,
    /// Those that differ from their defaults, by disk template.
    pub disk_parameters: BTreeMap<String, Parameters>,
    pub auto_failover: bool,
    /// When the node groups are balanced: a cron expression, times of day, or `none`.
    pub balance_schedule: String,
    pub balance_time_zone: String,
    /// How long the bin keeps deleted instances and disks; 0 if they are deleted at once.
    pub bin_time_s: u64,
    pub bin_for_ganeti: bool,
    pub max_running_jobs: u32,
    /// The defaults of instances.
    pub backend_parameters: Parameters,
    /// Those that differ from their defaults.
    pub node_parameters: Parameters,
    /// The names of the node groups.
    pub groups: Vec<String>,
    /// The number of instances with each status.
    pub instances: Vec<StatusCount>,
    /// All settings, in Ganeti's format.
    pub settings: Object,
}

/// The result of `gnt-cluster verify`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Health {
    /// Errors come first.
    pub findings: Vec<Finding>,
}

/// Something that is wrong with one object.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// Such as `ENODERPC`; docs/verify-codes.md lists them.
    pub code: String,
    pub severity: Severity,
    #[serde(rename = "type")]
    pub object_type: ObjectType,
    /// The name of the object. It can be empty for the cluster.
    pub object: String,
    /// What is wrong.
    pub text: String,
    /// What to do about it.
    pub fix: String,
    /// The request that does so, if one does.
    pub remedy: Option<Remedy>,
    /// When the current master first saw it.
    pub since: Option<Time>,
    /// The event that has probably led to it.
    pub cause: Option<String>,
}

/// Only an error makes `gnt-cluster verify` fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Error,
    Warning,
}

/// What a finding is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ObjectType {
    Cluster,
    Group,
    Node,
    Instance,
    Repository,
}

/// The moves that `hbal` proposes for a node group. A lower score is better.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Balance {
    pub initial_score: f64,
    /// The score after all moves.
    pub score: f64,
    /// The size of the disks that the moves copy.
    pub copied_mib: i64,
    /// The memory of the guests that they migrate.
    pub migrated_mib: i64,
    /// In the order of their execution.
    pub moves: Vec<Move>,
}

/// The move of one instance.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Move {
    pub instance: String,
    /// Its current nodes, with the primary first.
    pub from: Vec<String>,
    /// Its new nodes, with the primary first.
    pub to: Vec<String>,
    /// The score after this move.
    pub score: f64,
    /// The opcodes, for `POST /3/jobs`.
    pub ops: Vec<Object>,
}

/// How many instances have a status.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StatusCount {
    pub status: InstanceStatus,
    pub count: usize,
}

/// The id of the operation that fixes a finding. It is called for the finding's object, except for
/// `propose_balance`, which is called for that node's group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Remedy {
    StartInstance,
    StopInstance,
    FailOverInstance,
    ActivateDisks,
    ReplaceDisks,
    CreateBackup,
    DrillBackup,
    RecoverNode,
    PruneRepository,
    ProposeBalance,
}

/// Changes to the cluster. `OP_CLUSTER_SET_PARAMS` in `POST /3/jobs` has the rare ones.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterPatch {
    /// The enabled ones; the first is the default.
    pub hypervisors: Option<Vec<String>>,
    /// The enabled ones; the first is the default.
    pub disk_templates: Option<Vec<String>>,
    pub volume_group: Option<String>,
    pub file_storage_dir: Option<String>,
    pub shared_file_storage_dir: Option<String>,
    /// Where new disks go, by disk template, such as `{"zfs": {"pool": "tank"}}`. The value
    /// `default` resets a parameter. Every node checks a new pool.
    pub disk_parameters: BTreeMap<String, Parameters>,
    pub auto_failover: Option<bool>,
    /// When the node groups are balanced: a cron expression, times such as `03:00`, or `none`.
    pub balance_schedule: Option<String>,
    /// Such as `Europe/Berlin`.
    pub balance_time_zone: Option<String>,
    /// How long the bin keeps what is deleted from now on; 0 deletes it at once.
    #[schemars(range(max = 31_622_400))]
    pub bin_time_s: Option<u32>,
    /// Whether Ganeti's commands and version 2 use the bin too.
    pub bin_for_ganeti: Option<bool>,
    pub max_running_jobs: Option<u32>,
    /// The defaults of instances, such as `maxmem`.
    pub backend_parameters: Parameters,
    pub node_parameters: Parameters,
}
