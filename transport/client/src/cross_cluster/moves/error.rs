//! The errors of a move between clusters, and the states in which it can leave an instance.

use gantry_model::config::AdminState;
use gantry_model::names::{ClusterName, InstanceName};

use super::Side;
use crate::ClientError;
use crate::cross_cluster::JobError;

/// What went wrong in a move between clusters.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    /// The options have a new name or interfaces, and there are several instances.
    #[error("a new name and new interfaces are for a single instance")]
    SeveralInstances,
    /// Both clients are connected to the same cluster.
    #[error("the source and the destination are the same cluster")]
    SameCluster,
    /// The name is an abbreviation. An unknown name is a [`MoveError::Query`] with a fault.
    #[error("no instance {0}")]
    NoSuchInstance(InstanceName),
    /// The options name no disk template, and the destination has none enabled.
    #[error("the destination cluster has no disk template enabled")]
    NoDiskTemplate,
    /// The destination already has an instance of that name.
    #[error("cluster {cluster} has an instance {instance}")]
    NameTaken {
        /// The destination cluster.
        cluster: ClusterName,
        /// The name that the instance would have there.
        instance: InstanceName,
    },
    /// A query failed.
    #[error("cannot query the {side} cluster")]
    Query {
        /// The cluster that was asked.
        side: Side,
        /// Why the query failed.
        #[source]
        source: ClientError,
    },
    /// A job did not succeed.
    #[error("a job in the {side} cluster did not succeed")]
    Job {
        /// The cluster of the job.
        side: Side,
        /// Why the job did not succeed.
        #[source]
        source: JobError,
    },
    /// The job that offers the instance has succeeded without a result.
    #[error("the source cluster has not offered the instance")]
    NotOffered,
}

/// The state in which a failed move has left its instance. The guest never runs in both clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveState {
    /// The instance was not stopped or changed.
    Untouched,
    /// The copy failed. The instance is in the source cluster, and has this admin state again.
    Restored(AdminState),
    /// The copy failed. The instance is in the source cluster, but may be offline or stopped.
    NotRestored,
    /// The copy is complete and stopped, but the original may still exist. Remove one of them.
    Duplicated,
    /// The instance has moved, but the destination could not start it or mark it offline.
    Moved,
}

impl std::fmt::Display for MoveState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Untouched => f.write_str("was not touched"),
            Self::Restored(admin_state) => {
                write!(f, "has not moved, and is {} again", admin_state.as_str())
            }
            Self::NotRestored => f.write_str("has not moved, and may be offline or stopped"),
            Self::Duplicated => f.write_str("may exist in both clusters"),
            Self::Moved => f.write_str("has moved, and is stopped"),
        }
    }
}

/// The error of [`MovePlan::run`](super::MovePlan::run). The instances before this one have moved,
/// and those after it were not touched.
#[derive(Debug, thiserror::Error)]
#[error("instance {instance} {state}")]
pub struct MoveFailure {
    /// The instance whose move has failed.
    pub instance: InstanceName,
    /// Its name in the destination cluster.
    pub new_name: InstanceName,
    /// Its state, which determines what to do next.
    pub state: MoveState,
    /// What went wrong.
    #[source]
    pub error: Box<MoveError>,
}
