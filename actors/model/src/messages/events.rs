//! Cluster events and their authors.

use serde::{Deserialize, Serialize};

use crate::errors::Fault;
use crate::ids::{JobId, Revision};
use crate::jobs::plan::PlannedChange;
use crate::names::ProjectName;
use crate::opcodes::JobStatus;
use crate::transitions::TransitionCause;
use crate::units::{Millis, Timestamp};

/// Maximum number of events in one answer. A higher limit might not fit into a message.
pub const EVENTS_MAX: usize = 2_000;

/// The source of the entry in a reason trail that names the user of a command.
pub const USER_SOURCE: &str = "gantry:user";

/// Who caused something, according to the job's origin. An administrator's client names its user,
/// so that tells colleagues apart but proves nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Author {
    pub job: Option<JobId>,
    /// The opcode, as in job lists. Empty without a job.
    pub summary: String,
    /// The user, or else the program that submitted the job. Empty if neither is known.
    pub user: String,
    /// The text of `--reason`.
    pub reason: Option<String>,
}

impl std::fmt::Display for Author {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Some(job) = self.job else { return write!(f, "not made by a job") };
        write!(f, "job {job} {}", self.summary)?;
        if !self.user.is_empty() {
            write!(f, " by {}", self.user)?;
        }
        self.reason.iter().try_for_each(|reason| write!(f, " ({reason:?})"))
    }
}

/// An entry in the cluster's history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Event {
    pub at: Timestamp,
    pub what: EventKind,
}

/// The kind of an event, with its details.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// The configuration has changed.
    Change {
        /// The log entry that made the change.
        revision: Revision,
        author: Author,
        changes: Vec<PlannedChange>,
    },
    /// A guest has started, stopped or died.
    Guest { instance: String, node: String, cause: TransitionCause, signal: Option<i32> },
    /// A job was submitted (`queued`), or has ended.
    Job {
        author: Author,
        status: JobStatus,
        error: Option<String>,
        received: Timestamp,
        /// Set if a member of this project has submitted it.
        project: Option<ProjectName>,
    },
}

/// Asks for the latest changes of the configuration and of guests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryHistory {
    /// Selects objects with this name, or whose name starts with it followed by a dot.
    pub object: Option<String>,
    /// Maximum number of events; at most [`EVENTS_MAX`].
    pub limit: u32,
}

/// How far a client has followed the events. Valid for every master of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EventCursor {
    /// The number of history records that the client has seen.
    pub position: u64,
    pub last_job: JobId,
    /// Jobs whose end has not been seen.
    pub unfinished: Vec<JobId>,
}

/// Asks for the events since an earlier answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryEvents {
    /// `None` only asks for a cursor.
    pub after: Option<EventCursor>,
    /// How long the master holds the request while there is nothing new; capped at
    /// [`JOB_WAIT_MAX`](super::JOB_WAIT_MAX).
    pub wait: Millis,
}

/// A batch of events, and the cursor from which to continue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EventBatch {
    /// Oldest first.
    pub events: Vec<Event>,
    /// Whether older events were left out: there were more than [`EVENTS_MAX`], or the master lacks
    /// that part of the history.
    pub is_truncated: bool,
    pub cursor: EventCursor,
}

super::messages! {
    QueryHistory = "cluster.query-history", Read, Result<EventBatch, Fault>;
    QueryEvents = "cluster.query-events", Read, Result<EventBatch, Fault>;
}
