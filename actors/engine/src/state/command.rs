//! The commands that Raft log entries contain.

use std::collections::BTreeMap;

use gantry_model::config::trust::SealedSecret;
use gantry_model::config::{Cluster, Node, NodeGroup};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::InstanceUuid;
use gantry_model::ids::{JobAttempt, JobId, MasterTerm, NodeUuid};
use gantry_model::jobs::LogKind;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{PlanRecord, Step, StepResult};
use gantry_model::names::SecretName;
use gantry_model::opcodes::{JobStatus, NewJob};
use gantry_model::rpc::progress::Progress;
use gantry_model::transitions::GuestObservation;
use gantry_model::units::Timestamp;
use gantry_wire::RequestId;
use serde::{Deserialize, Serialize};

use super::WorkflowChange;

/// The maximum size of an encoded entry. The largest realistic entry submits 5,000 jobs (about
/// 3 MiB), which a lower limit would refuse. With a higher limit, an entry and its envelope would
/// not fit into one frame, so it could be stored but never replicated.
pub const ENTRY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A Raft log entry: a command and its timestamp.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Entry {
    /// The leader's time when it proposed the entry.
    pub at: Timestamp,
    pub command: Command,
}

gantry_wire::stored!(Entry);

/// A change to the replicated state.
///
/// Every command except `Init` and `TakeOver` names the master term in which it was proposed, and
/// is refused in any other term. [`Command::level`] returns the state level that it requires.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// The first entry of a cluster.
    Init(Box<InitCluster>),
    /// A leader starts its master term, whose ID is the index of this entry. Every unfinished job
    /// gets a new attempt.
    TakeOver {
        /// The new master.
        node: NodeUuid,
    },
    /// Submits jobs.
    Submit {
        term: MasterTerm,
        /// Makes the submission idempotent: a repeated request gets the same job IDs.
        #[cfg_attr(feature = "schema", schemars(with = "String"))]
        request: RequestId,
        jobs: Vec<NewJob>,
        /// The secret parameters of the opcodes, by the names that the opcodes use. They are kept
        /// until their job ends.
        secrets: BTreeMap<SecretName, SealedSecret>,
    },
    /// Appends to the journal of a job.
    Job(Box<JobEntry>),
    /// Starts a new attempt of a job whose actor failed. Entries that the old attempt proposed and
    /// that are not applied yet become invalid.
    RestartJob { term: MasterTerm, job: JobId },
    /// Changes the configuration outside of a job, for example for join tokens.
    Config {
        term: MasterTerm,
        /// The changes, which are applied atomically.
        deltas: Vec<ConfigDelta>,
    },
    /// Moves finished jobs from the state to the history.
    Archive {
        term: MasterTerm,
        /// Unfinished jobs in this list are ignored.
        jobs: Vec<JobId>,
    },
    /// Records observed status changes of guests.
    Transitions {
        term: MasterTerm,
        /// Observations that change nothing when they are applied are ignored.
        seen: Vec<GuestObservation>,
    },
    /// Makes the next backups of these instances read their disks in full.
    ForgetWriters { term: MasterTerm, instances: Vec<InstanceUuid> },
    /// A command that only the next version knows, for testing upgrades.
    #[cfg(feature = "next-version")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    NextVersionTest {
        term: MasterTerm,
        /// The new value of [`super::ClusterState::next_version_value`].
        value: u64,
    },
    /// Raises the state level, which enables its commands. Every Raft member supports that level.
    RaiseLevel {
        term: MasterTerm,
        /// The level after the current one.
        to: u32,
    },
    /// Asks a job to cancel.
    Cancel { term: MasterTerm, job: JobId, kill: bool },
    /// Records that the clients that submitted these jobs are about to receive their IDs.
    Acknowledge { term: MasterTerm, jobs: Vec<JobId> },
    /// Gives up on submissions whose clients never asked for the result again. The jobs that were
    /// neither acknowledged nor started end as canceled.
    Expire { term: MasterTerm, jobs: Vec<JobId> },
    /// Changes the priority of a job's opcodes that have not started.
    ChangePriority {
        term: MasterTerm,
        job: JobId,
        /// The new priority; lower values go first.
        priority: i8,
    },
    /// Starts a workflow or changes one.
    Workflow { term: MasterTerm, change: Box<WorkflowChange> },
}

/// The initial state of a cluster.
// The level is in the entry so that replicas running later versions start at the same level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InitCluster {
    pub cluster: Cluster,
    /// The first node group.
    pub group: NodeGroup,
    /// The first node, which is the master.
    pub node: Node,
    /// The initial state level: the newest one known to the version that creates the cluster.
    pub level: u32,
}

/// A batch of facts for a job's journal, applied atomically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JobEntry {
    /// The master term in which the entry was proposed.
    pub term: MasterTerm,
    pub job: JobId,
    /// The attempt that proposed the entry.
    pub attempt: JobAttempt,
    /// The facts, in the order in which they happened.
    pub facts: Vec<JobFact>,
}

/// One event in a job's journal.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum JobFact {
    /// Replaces the set of locks that the job holds. An empty list releases them all.
    Locks(Vec<(LockName, LockMode)>),
    /// An opcode has acquired its locks and has a plan.
    OpBegan {
        op_idx: u32,
        /// When the opcode started to wait for its locks.
        start: Timestamp,
        /// When it had acquired them.
        exec: Timestamp,
        plan: PlanRecord,
    },
    /// A line in the opcode's log.
    Log {
        op_idx: u32,
        at: Timestamp,
        kind: LogKind,
        text: String,
        /// The data behind the text, if the line reports progress.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        progress: Option<Box<Progress>>,
    },
    /// A step starts. If the step is a configuration change, this entry also applies the change and
    /// completes the step.
    StepBegan {
        op_idx: u32,
        /// The number of the step, counting from 0 without gaps.
        seq: u32,
        step: Step,
    },
    /// The call of a step has ended.
    StepEnded { op_idx: u32, seq: u32, result: StepResult },
    /// The rollback of the opcode's steps starts.
    RollingBack { op_idx: u32, fault: Fault },
    /// The undo action of a step has finished or failed. If it is a configuration change, this
    /// entry applies it, unless `result` is a failure.
    UndoEnded { op_idx: u32, seq: u32, result: StepResult },
    /// An opcode has ended. An error or a cancellation also ends all later opcodes.
    OpEnded {
        op_idx: u32,
        /// `success`, `error` or `canceled`.
        status: JobStatus,
        result: Option<serde_json::Value>,
        fault: Option<Fault>,
    },
}

/// The result of applying an entry, which is returned to its proposer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Applied {
    /// The entry was applied and has no result.
    Done,
    /// A new master term has started.
    MasterTerm(MasterTerm),
    /// The ids of jobs that were submitted or archived, in order.
    Jobs(Vec<JobId>),
    /// A precondition did not hold; nothing has changed.
    Refused(Fault),
}

impl JobFact {
    /// Creates a line for the log of an opcode.
    #[must_use]
    pub fn log(op_idx: u32, at: Timestamp, kind: LogKind, text: String) -> Self {
        Self::Log { op_idx, at, kind, text, progress: None }
    }

    /// Creates a log line that reports progress, both as text and as data.
    #[must_use]
    pub fn progress(op_idx: u32, at: Timestamp, progress: Progress) -> Self {
        Self::Log {
            op_idx,
            at,
            kind: LogKind::from_activity(progress.activity),
            text: progress.to_string(),
            progress: Some(Box::new(progress)),
        }
    }
}
