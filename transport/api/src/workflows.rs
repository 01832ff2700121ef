//! Workflows: operations of many jobs, which the master drives.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Move, Time};

/// A workflow without its log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct WorkflowItem {
    pub id: u64,
    pub kind: WorkflowKind,
    pub status: WorkflowStatus,
    /// How far it has got, in a few words.
    pub progress: String,
    /// Why it is paused or has failed.
    pub problem: Option<String>,
    /// What to do about that.
    pub hints: Vec<String>,
    pub started: Time,
    pub ended: Option<Time>,
}

/// A workflow with its most recent events.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Workflow {
    #[serde(flatten)]
    pub item: WorkflowItem,
    /// Oldest first.
    pub log: Vec<WorkflowLogLine>,
}

/// An event of a workflow.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct WorkflowLogLine {
    pub time: Time,
    pub text: String,
    /// The jobs that it has submitted.
    pub jobs: Vec<u64>,
}

/// What a workflow does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum WorkflowKind {
    Balance,
    Squeeze,
    Maintenance,
    NodeMaintenance,
    NodeReturn,
    Upgrade,
    Repair,
    PowerOff,
    PowerOn,
    Adoption,
    HandBack,
    Apply,
}

/// `succeeded`, `failed` and `aborted` are final.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum WorkflowStatus {
    Starting,
    Running,
    Paused,
    Aborting,
    Succeeded,
    Failed,
    Aborted,
}

/// Carries out the moves that were proposed, one after the other.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Balancing {
    #[schemars(length(min = 1))]
    pub moves: Vec<Move>,
}

/// Empties each node in turn, reboots it, and brings its instances back.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RollingReboot {
    #[schemars(length(min = 1))]
    pub nodes: Vec<String>,
    #[serde(default)]
    pub stop_instances: StopInstances,
    /// Suspends KVM guests that cannot move live, instead of restarting or stopping them.
    #[serde(default)]
    pub suspend_instances: bool,
    /// Accepts violations of exclusion tags, N+1 and policy ratios, if no better node has room.
    #[serde(default)]
    pub ignore_soft_errors: bool,
}

/// What may be done to move the instances of a node away, or back.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NodeMaintenance {
    pub stop_instances: StopInstances,
    /// Suspends KVM guests that cannot move live, instead of restarting or stopping them.
    pub suspend_instances: bool,
    /// Accepts violations of exclusion tags, N+1 and policy ratios, if no better node has room.
    pub ignore_soft_errors: bool,
}

/// Which running guests may restart on another node, or stay down during the maintenance:
/// `if_needed` is for those that cannot move live, and `avoid_copies` adds those with local disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StopInstances {
    #[default]
    Never,
    IfNeeded,
    AvoidCopies,
}

/// What the maintenance of a node would do to one of its instances.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Departure {
    pub instance: String,
    pub action: DepartureAction,
    /// The node that it moves to.
    pub node: Option<String>,
    pub copies_disks: bool,
    /// Why it is interrupted or stays, and which soft limit it violates.
    pub remark: Option<String>,
    /// An estimate from the sizes of its memory and disks.
    pub duration_ms: u64,
    /// Whether the maintenance cannot begin, because this guest would keep running on the node.
    pub is_obstacle: bool,
}

/// An instance that `restarts` boots on another node. One that `stops` or `suspends` stays on its
/// node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DepartureAction {
    MovesLive,
    MovesStopped,
    Restarts,
    Stops,
    Suspends,
    Stays,
}
