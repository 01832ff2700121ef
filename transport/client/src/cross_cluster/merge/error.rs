//! The errors of a merge, and the states in which it can leave the clusters.

use gantry_model::names::{ClusterName, InstanceName, NodeName};

use crate::ClientError;
use crate::cross_cluster::JobError;

/// What went wrong in a merge.
#[derive(Debug, thiserror::Error)]
pub enum MergeError {
    /// There is no connection to the source cluster, or it does not reveal its configuration.
    #[error("the source cluster is not available")]
    SourceUnavailable(#[source] ClientError),
    /// A later request to the source cluster failed.
    #[error("a request to the source cluster failed")]
    SourceRequest(#[source] ClientError),
    /// A request to the destination cluster failed.
    #[error("a request to the destination cluster failed")]
    DestinationRequest(#[source] ClientError),
    /// A job in the destination cluster did not succeed.
    #[error("a job in the destination cluster did not succeed")]
    DestinationJob(#[source] JobError),
    /// The configurations of the two clusters conflict.
    #[error("{} conflict(s) prevent merging cluster {cluster}", conflicts.len())]
    Conflicts {
        /// The source cluster.
        cluster: ClusterName,
        /// One sentence for each conflict.
        conflicts: Vec<String>,
    },
    /// A node of the source cluster cannot be reached from this program.
    #[error("node {node} is not reachable")]
    NodeUnreachable {
        /// The first such node.
        node: NodeName,
        /// Why the connection failed.
        #[source]
        source: Box<ClientError>,
    },
    /// Instances are marked as up, and the options do not allow stopping them.
    #[error("{} instance(s) of cluster {cluster} are not stopped", instances.len())]
    InstancesRunning {
        /// The source cluster.
        cluster: ClusterName,
        /// The instances that are marked as up.
        instances: Vec<InstanceName>,
    },
    /// The instances of the source cluster could not all be shut down.
    #[error("cannot shut down the instances of the source cluster")]
    Shutdown(#[source] JobError),
    /// A node was told to join the destination cluster, but has not done so in time.
    #[error("node {0} has not joined; its daemon's log says why")]
    NodeNotJoined(NodeName),
}

/// The state in which a failed merge has left the clusters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MergeState {
    /// This attempt has changed nothing.
    Unchanged,
    /// The merge was given up before the source cluster ended. Its watcher restarts the guests.
    SourceInService {
        /// The source cluster.
        cluster: ClusterName,
        /// If set, the guests stay down until the watcher is resumed or its pause ends.
        is_watcher_paused: bool,
    },
    /// The source cluster has ended, and the destination may not have added its objects. Plan and
    /// run the merge again.
    SourceEnded {
        /// The source cluster.
        cluster: ClusterName,
    },
    /// A node has not moved. Plan and run the merge again, if necessary after re-adding the node or
    /// removing its tags.
    NodePending {
        /// The node.
        node: NodeName,
        /// Its merge tags. Without them, the merge continues without the node.
        tags: Vec<String>,
    },
    /// The merge has stopped at some other point. Plan and run it again.
    Unfinished,
    /// The clusters are merged, but some instances may not have started.
    Merged,
}

impl std::fmt::Display for MergeState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unchanged => f.write_str("nothing was changed"),
            Self::SourceInService { cluster, .. } => {
                write!(f, "cluster {cluster} stays in service")
            }
            Self::SourceEnded { cluster } => write!(f, "cluster {cluster} has ended"),
            Self::NodePending { node, .. } => write!(f, "node {node} has not moved"),
            Self::Unfinished => f.write_str("it can be continued"),
            Self::Merged => f.write_str("some instances may not have started"),
        }
    }
}

/// The error of [`MergePlan::run`](super::MergePlan::run).
#[derive(Debug, thiserror::Error)]
#[error("the merge failed, and {state}")]
pub struct MergeFailure {
    /// The state of the clusters, which determines what to do next.
    pub state: MergeState,
    /// What went wrong.
    #[source]
    pub error: Box<MergeError>,
}

impl MergeError {
    pub(super) fn with_state(self, state: MergeState) -> MergeFailure {
        MergeFailure { state, error: Box::new(self) }
    }

    pub(super) fn into_unfinished(self) -> MergeFailure {
        self.with_state(MergeState::Unfinished)
    }
}
