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
    Upgrade,
    Repair,
    PowerOff,
    PowerOn,
    Adoption,
    HandBack,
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
    /// Stops the instances with local disks, instead of copying them.
    #[serde(default)]
    pub stop_local_instances: bool,
}
