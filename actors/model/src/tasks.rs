//! The outcomes of background tasks. The state keeps them, because their jobs are soon archived.

use serde::{Deserialize, Serialize};

use crate::ids::JobId;
use crate::names::{InstanceName, RepositoryName};
use crate::units::{Millis, Timestamp};

/// The delay before the first retry; it doubles up to the maximum. Shorter delays would fill the
/// job list during an outage, and longer ones would leave instances unprotected after it.
const RETRY_DELAY_INITIAL: Millis = Millis(10 * 60_000);
const RETRY_DELAY_MAX: Millis = Millis(4 * 3_600_000);

/// Maximum number of damaged backups that are recorded for a repository; the newest are kept. With
/// more, the list might not fit into the log entry that reports it.
pub const DAMAGED_BACKUPS_MAX: usize = 1_000;

/// Something that Gantry does without being asked each time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TaskKind {
    Backup,
    Drill,
    Prune,
    /// A copy of the backups of one repository to another.
    Copy,
    /// A verification of all backups in a repository.
    Verify,
    Snapshot,
    SnapshotRemoval,
    /// A round of an asynchronous replica.
    Replication,
    /// The watcher starts an instance that is down.
    Restart,
    /// The watcher connects the replicas of an instance.
    Reconnect,
    Repair,
    /// A node renews its certificates.
    Renewal,
    /// The master archives old jobs.
    Archive,
    /// The master gives each candidate the log, the cluster key and its vote.
    Membership,
    /// The master replaces a cluster key that a former candidate knows.
    KeyRotation,
    /// The master keeps the master IP up.
    MasterIp,
    /// The master stops what offline nodes still run, for `maintain_node_health`.
    NodeHealth,
}

impl TaskKind {
    /// The name in queries and metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Drill => "drill",
            Self::Prune => "prune",
            Self::Copy => "copy",
            Self::Verify => "verify",
            Self::Snapshot => "snapshot",
            Self::SnapshotRemoval => "snapshot_removal",
            Self::Replication => "replication",
            Self::Restart => "restart",
            Self::Reconnect => "reconnect",
            Self::Repair => "repair",
            Self::Renewal => "renewal",
            Self::Archive => "archive",
            Self::Membership => "membership",
            Self::KeyRotation => "key_rotation",
            Self::MasterIp => "master_ip",
            Self::NodeHealth => "node_health",
        }
    }
}

/// The recent outcomes of one task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TaskRecord {
    /// When its last successful job ended. For a backup, it is the start time, which is its id.
    pub last_success: Option<Timestamp>,
    /// Set if it has failed since then.
    pub failure: Option<TaskFailure>,
}

/// Consecutive failures of a task. Findings describe the first, so retries do not change them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TaskFailure {
    pub first_job: JobId,
    pub first_at: Timestamp,
    pub first_reason: String,
    pub last_at: Timestamp,
    pub n_attempts: u32,
    /// Whether a user has canceled the last attempt.
    pub was_canceled: bool,
}

impl TaskFailure {
    /// Whether to try again now. A canceled task waits for its next scheduled time instead.
    #[must_use]
    pub fn is_retry_due(&self, now: Timestamp) -> bool {
        let factor = 2_u64.saturating_pow(self.n_attempts.saturating_sub(1));
        let delay = Millis(RETRY_DELAY_INITIAL.0.saturating_mul(factor)).min(RETRY_DELAY_MAX);
        !self.was_canceled && self.last_at.has_passed(delay, now)
    }
}

/// The record of one task of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceTask {
    pub kind: TaskKind,
    /// Set for backups and drills.
    pub repository: Option<RepositoryName>,
    pub record: TaskRecord,
}

/// What jobs have found out about a repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RepositoryTasks {
    pub prune: TaskRecord,
    /// The copies into it.
    pub copy: TaskRecord,
    /// When a verification last found all backups intact.
    pub last_verified: Option<Timestamp>,
    /// Newest first.
    pub damaged: Vec<DamagedBackup>,
}

/// A backup that cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DamagedBackup {
    /// Its start time, which is its id.
    pub started: Timestamp,
    /// `None` if even that is unreadable.
    pub instance: Option<InstanceName>,
}

/// A task that the master performs without a job. Each master starts without records, because it
/// repeats these tasks anyway, and most failures are those of its own machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MasterTask {
    pub kind: TaskKind,
    pub last_success: Option<Timestamp>,
    /// The reason for the last failure, if the task has been failing for a while.
    pub failure: Option<String>,
}

/// The last success of a task, for queries and metrics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TaskSuccess {
    pub task: TaskKind,
    /// The repository, or the node of a renewal. Empty for the other tasks.
    pub object: String,
    pub at: Timestamp,
}
