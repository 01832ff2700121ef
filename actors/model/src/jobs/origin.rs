//! Who or what has submitted a job.

use serde::{Deserialize, Serialize};

use crate::names::{NodeName, ProjectName};
use crate::units::Timestamp;

/// Who or what has submitted a job. It decides who may see the job and which queue limits apply,
/// and it lets a new master recognize the automatic jobs of the previous one.
///
/// The reason trail says the same for people and for job filters; no decision rests on it. An
/// opcode in Ganeti's format cannot set the origin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// A program that may change the cluster, and has named no user.
    #[default]
    Program,
    /// A user who may change the cluster.
    User { name: String },
    /// A user of the remote API without the right `write`.
    Tenant {
        name: String,
        /// The project as whose member the user acts, if any.
        project: Option<ProjectName>,
    },
    /// The automatic failover, which fences this node and starts its instances elsewhere.
    Fencing { node: NodeName },
    /// The automatic failover, which replaces a master candidate that it has fenced.
    CandidatePool,
    /// The watcher, which restarts guests and reconnects replicas.
    Watcher {
        /// The first restart after an orderly shutdown of the node. Earlier attempts no longer
        /// count from this job on.
        after_shutdown: bool,
        /// The user who has run the command `ganeti-watcher`; `None` for the master's own.
        user: Option<String>,
    },
    /// The schedule of a repository, for the round of backups or drills that was due at this time.
    BackupSchedule { due: Timestamp },
    /// The snapshot schedule of an instance.
    SnapshotSchedule,
    /// The interval of an asynchronous replica.
    Replication,
    /// An automatic repair, and the user who has started its workflow.
    Repair { user: Option<String> },
}

impl Origin {
    /// The origin of an administrator's job.
    #[must_use]
    pub fn from_user(user: Option<&str>) -> Self {
        user.map_or(Self::Program, |name| Self::User { name: name.to_owned() })
    }

    /// The user on whose behalf the job runs.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        match self {
            Self::User { name } | Self::Tenant { name, .. } => Some(name),
            Self::Watcher { user, .. } | Self::Repair { user } => user.as_deref(),
            _ => None,
        }
    }

    /// The project in which a member has submitted the job.
    #[must_use]
    pub fn project(&self) -> Option<&ProjectName> {
        match self {
            Self::Tenant { project, .. } => project.as_ref(),
            _ => None,
        }
    }

    /// Whether only the master may submit such a job. It takes these jobs for its own earlier work:
    /// one from a client could end a round of backups, or delay a failover.
    #[must_use]
    pub fn is_reserved_for_master(&self) -> bool {
        match self {
            Self::Fencing { .. }
            | Self::CandidatePool
            | Self::BackupSchedule { .. }
            | Self::SnapshotSchedule
            | Self::Replication => true,
            // The `ganeti-watcher` command submits jobs as the watcher.
            Self::Program
            | Self::User { .. }
            | Self::Tenant { .. }
            | Self::Watcher { .. }
            | Self::Repair { .. } => false,
        }
    }
}
