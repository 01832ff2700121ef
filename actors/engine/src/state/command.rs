//! The commands of the log.

use std::collections::BTreeMap;

use gantry_model::config::trust::SealedSecret;
use gantry_model::config::{Cluster, Node, NodeGroup};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::{JobAttempt, JobId, NodeUuid, ReignId};
use gantry_model::jobs::LogKind;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{PlanRecord, Step, StepResult};
use gantry_model::names::SecretName;
use gantry_model::opcodes::{JobStatus, NewJob};
use gantry_model::rpc::progress::Progress;
use gantry_model::transitions::GuestSeen;
use gantry_model::units::Timestamp;
use gantry_wire::RequestId;
use serde::{Deserialize, Serialize};

/// Largest encoded entry. The largest real one submits 5,000 jobs (about 3 MiB). Lower would refuse
/// such a batch; higher and one entry with its envelope no longer fits a frame of the link, so it
/// could be stored but never replicated.
pub const ENTRY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A decided command with its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Entry {
    /// The leader's clock when it was proposed.
    pub at: Timestamp,
    /// What is to become true.
    pub command: Command,
}

/// What an entry makes true. Each names the reign that proposed it, except those that begin one.
/// From which level on each may appear says [`Command::level`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// The first entry of a cluster.
    Init(Box<InitCluster>),
    /// A leader begins its reign: the index of this entry is its id. Every unfinished job counts as
    /// placed anew.
    TakeOver {
        /// The leader.
        node: NodeUuid,
    },
    /// Jobs are submitted.
    Submit {
        /// Proposed under this reign.
        reign: ReignId,
        /// Repetition gets the same ids.
        #[cfg_attr(feature = "schema", schemars(with = "String"))]
        request: RequestId,
        jobs: Vec<NewJob>,
        /// What their opcodes keep from sight until they end, under the names that these have.
        secrets: BTreeMap<SecretName, SealedSecret>,
    },
    /// A job goes on.
    Job(Box<JobEntry>),
    /// A job is placed on a new actor, because the old one failed: what that one proposed and has
    /// not been applied yet is void.
    Place {
        /// Proposed under this reign.
        reign: ReignId,
        job: JobId,
    },
    /// Changes of the configuration outside of any job (join tokens).
    Config {
        /// Proposed under this reign.
        reign: ReignId,
        /// The changes, all or none.
        deltas: Vec<ConfigDelta>,
    },
    /// Jobs that have ended leave the state for the history.
    Archive {
        /// Proposed under this reign.
        reign: ReignId,
        /// Which; those that have not ended stay.
        jobs: Vec<JobId>,
    },
    /// Guests were seen to have changed.
    Transitions {
        /// Proposed under this reign.
        reign: ReignId,
        /// What was seen; what is no change when it is applied is left out.
        seen: Vec<GuestSeen>,
    },
    /// What only the version after this one knows.
    #[cfg(feature = "next-version")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    Trial {
        /// Proposed under this reign.
        reign: ReignId,
        /// The new value of [`ClusterState::trial`](super::ClusterState::trial).
        value: u64,
    },
    /// Every holder of the log knows the next level: what belongs to it may appear from here on.
    RaiseLevel {
        /// Proposed under this reign.
        reign: ReignId,
        /// The level that follows the present one.
        to: u32,
    },
    /// A job is asked to stop.
    Cancel {
        /// Proposed under this reign.
        reign: ReignId,
        job: JobId,
    },
    /// The clients that submitted these jobs are about to get their ids.
    Acknowledge {
        /// Proposed under this reign.
        reign: ReignId,
        jobs: Vec<JobId>,
    },
    /// Nobody has asked again for what became of these submissions: those of the jobs that were
    /// neither acknowledged nor begun end as canceled.
    Expire {
        /// Proposed under this reign.
        reign: ReignId,
        jobs: Vec<JobId>,
    },
    /// The opcodes of a job that have not begun get another urgency.
    ChangePriority {
        /// Proposed under this reign.
        reign: ReignId,
        job: JobId,
        /// The new urgency; lower is more urgent.
        priority: i8,
    },
}

/// The beginning of a cluster.
// The level is in the entry: replicas of later programs must begin where this one did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InitCluster {
    pub cluster: Cluster,
    /// Its first group.
    pub group: NodeGroup,
    /// Its first node, the master.
    pub node: Node,
    /// The state level that it begins at: the newest of the program that makes it.
    pub level: u32,
}

/// What has become of a job; all or none of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JobEntry {
    /// Proposed under this reign.
    pub reign: ReignId,
    pub job: JobId,
    /// Proposed by this placement of it.
    pub attempt: JobAttempt,
    /// What has happened, in order.
    pub facts: Vec<JobFact>,
}

/// One thing that has happened in a job.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum JobFact {
    /// It holds these locks from now on; replaces what it held. Empty releases all.
    Locks(Vec<(LockName, LockMode)>),
    /// An opcode has its locks and its plan.
    OpBegan {
        op_idx: u32,
        /// When it began to wait.
        start: Timestamp,
        /// When it had its locks.
        exec: Timestamp,
        plan: PlanRecord,
    },
    /// A line for the log.
    Log {
        op_idx: u32,
        /// When it was said.
        at: Timestamp,
        kind: LogKind,
        text: String,
        /// The data behind the text, if the line reports progress.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        progress: Option<Box<Progress>>,
    },
    /// A step begins. A change of the configuration is made by this very entry, and its step is
    /// done with it.
    StepBegan {
        op_idx: u32,
        /// Its number, from 0, without gaps.
        seq: u32,
        step: Step,
    },
    /// The call of a step has ended.
    StepEnded { op_idx: u32, seq: u32, result: StepResult },
    /// The steps of the opcode are taken back from now on.
    Unwinding { op_idx: u32, fault: Fault },
    /// A step has been taken back, or that failed. A change of the configuration is taken back by
    /// this very entry, unless it says that it could not be.
    UndoEnded { op_idx: u32, seq: u32, result: StepResult },
    /// An opcode has ended. After an error or a cancellation so have all that follow it.
    OpEnded {
        op_idx: u32,
        /// `success`, `error` or `canceled`.
        status: JobStatus,
        result: Option<serde_json::Value>,
        fault: Option<Fault>,
    },
}

/// What applying an entry answers to its proposer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Applied {
    /// Done; nothing to say.
    Done,
    /// A reign has begun.
    Reign(ReignId),
    /// The ids of jobs that were submitted or archived, in order.
    Jobs(Vec<JobId>),
    /// A precondition did not hold; nothing has changed.
    Refused(Fault),
}

impl JobFact {
    /// A line for the log of an opcode.
    #[must_use]
    pub fn log(op_idx: u32, at: Timestamp, kind: LogKind, text: String) -> Self {
        Self::Log { op_idx, at, kind, text, progress: None }
    }

    /// A line that reports progress, as text and as data.
    #[must_use]
    pub fn progress(op_idx: u32, at: Timestamp, progress: Progress) -> Self {
        Self::Log {
            op_idx,
            at,
            kind: LogKind::of_progress(progress.activity),
            text: progress.to_string(),
            progress: Some(Box::new(progress)),
        }
    }
}
