//! The stored record of a workflow, and the parts that all kinds of workflows share.

use std::sync::Arc;

use gantry_wire::RequestId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{WorkflowKind, WorkflowProgress, WorkflowSpec};
use crate::ids::{JobId, NodeUuid, Serial, WorkflowId};
use crate::jobs::Origin;
use crate::names::NodeName;
use crate::reasons::Reason;
use crate::units::Timestamp;

/// Everything that the cluster knows about a workflow. Readers may see all of it after
/// [`Self::drop_work`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkflowRecord {
    pub id: WorkflowId,
    /// The request that started it. A retry of that request gets the same workflow.
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub request: RequestId,
    /// The last request that paused, resumed or aborted it. A retry of that one changes nothing.
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    pub last_control: Option<RequestId>,
    /// Counts the steps and requests. A step is only valid for the serial that it was based on.
    pub serial: Serial,
    pub status: WorkflowStatus,
    /// Set once an abort has been requested. A paused workflow then resumes as `Aborting`.
    pub abort: Option<AbortMode>,
    /// Why it is paused or has failed. `None` if a user has paused it.
    pub problem: Option<WorkflowProblem>,
    pub spec: Arc<WorkflowSpec>,
    pub job_defaults: JobDefaults,
    pub progress: WorkflowProgress,
    /// The jobs of the last step. Their outcomes are copied here, so they may be archived.
    pub jobs: Vec<WorkflowJob>,
    /// The most recent events, oldest first.
    pub log: Vec<Arc<WorkflowLogEntry>>,
    pub started: Timestamp,
    /// When it was last started, resumed or told to abort. Its timeouts begin again then.
    pub resumed: Timestamp,
    pub ended: Option<Timestamp>,
}

impl WorkflowRecord {
    /// The serial of the last log entry; 0 if there is none.
    #[must_use]
    pub fn log_serial(&self) -> u64 {
        self.log.last().map_or(0, |entry| entry.serial)
    }

    /// Drops what only the steps need, if that is large or confidential.
    pub fn drop_work(&mut self) {
        if let WorkflowSpec::Apply(spec) = self.spec.as_ref() {
            self.spec = Arc::new(WorkflowSpec::Apply(spec.without_work()));
        }
    }

    /// What lists show of the workflow.
    #[must_use]
    pub fn summary(&self) -> WorkflowSummary {
        WorkflowSummary {
            id: self.id,
            kind: self.spec.kind(),
            status: self.status,
            serial: self.serial,
            progress: self.progress.describe(),
            problem: self.problem.clone(),
            started: self.started,
            ended: self.ended,
        }
    }
}

/// The status of a workflow. The last three are final.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WorkflowStatus {
    /// Its client has not received its number yet. It does nothing until then.
    Starting,
    Running,
    /// It takes no further step until it is resumed or aborted.
    Paused,
    /// It waits for what it has begun, and returns nodes to service.
    Aborting,
    Succeeded,
    Failed,
    Aborted,
}

impl WorkflowStatus {
    /// Whether the workflow has ended.
    #[must_use]
    pub fn is_final(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed | Self::Aborted)
    }

    /// Whether the master takes steps for the workflow.
    #[must_use]
    pub fn is_active(self) -> bool {
        matches!(self, Self::Starting | Self::Running | Self::Aborting)
    }

    /// The status as lists show it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Aborting => "aborting",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Aborted => "aborted",
        }
    }
}

/// How thoroughly an aborted workflow cleans up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AbortMode {
    /// It waits for what it has begun, and pauses if it cannot clean up.
    Orderly,
    /// It waits for as little as possible, and ends even if it cannot clean up.
    Forced,
}

/// A user's request to an unfinished workflow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WorkflowControl {
    /// Jobs and commands that have begun still run to their end.
    Pause,
    /// Continues, and repeats the step that has failed, if any.
    Resume,
    Abort(AbortMode),
}

/// Why a workflow has stopped, and what the user can do about it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkflowProblem {
    pub text: String,
    pub hints: Vec<String>,
}

impl WorkflowProblem {
    /// A problem without hints.
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), hints: Vec::new() }
    }

    /// Adds a hint.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hints.push(hint.into());
        self
    }
}

/// The parameters that every opcode of a workflow gets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JobDefaults {
    /// Who started the workflow.
    pub origin: Origin,
    /// The reason trail.
    pub reason: Vec<Reason>,
    /// Lower is more urgent.
    pub priority: i8,
    /// The verbosity of hooks and OS scripts.
    pub debug_level: u32,
}

/// A job that a workflow has submitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkflowJob {
    pub id: JobId,
    /// What the job is for, usually the name of an instance or a node.
    pub subject: String,
    /// `None` until the job has ended.
    pub outcome: Option<JobOutcome>,
}

impl WorkflowJob {
    /// The error, if the job has failed or was canceled.
    #[must_use]
    pub fn error(&self) -> Option<&str> {
        self.outcome.as_ref()?.error.as_deref()
    }
}

/// How a job has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JobOutcome {
    pub at: Timestamp,
    /// `None` if it has succeeded.
    pub error: Option<String>,
    /// The result of its last opcode, or null.
    pub result: serde_json::Value,
}

/// An entry of a workflow's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkflowLogEntry {
    /// The number of the entry within the workflow, from 1.
    pub serial: u64,
    pub at: Timestamp,
    pub event: WorkflowEvent,
}

/// Something that a workflow reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WorkflowEvent {
    Message(String),
    Warning(String),
    /// It has submitted these jobs.
    Jobs(Vec<LoggedJob>),
    /// A command has ended on a node. Its output stays there, because readers must not see it.
    CommandEnded {
        node: NodeUuid,
        name: NodeName,
        run: Uuid,
    },
}

/// A job as the log of a workflow names it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LoggedJob {
    pub id: JobId,
    /// See [`WorkflowJob::subject`].
    pub subject: String,
}

/// A workflow without its details and its log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkflowSummary {
    pub id: WorkflowId,
    pub kind: WorkflowKind,
    pub status: WorkflowStatus,
    /// See [`WorkflowRecord::serial`].
    pub serial: Serial,
    /// How far it has got, in a few words.
    pub progress: String,
    /// Why it is paused or has failed. `None` if a user has paused it.
    pub problem: Option<WorkflowProblem>,
    pub started: Timestamp,
    pub ended: Option<Timestamp>,
}
