//! The daemon's error type.

use gantry_model::errors::Fault;
use gantry_model::names::{ClusterName, NodeName};

use crate::state_dir::StateDirError;

/// An error while setting up or running a node.
#[derive(Debug, thiserror::Error)]
pub enum DaemonError {
    /// The state directory is unusable.
    #[error("use the state directory")]
    StateDir(#[from] StateDirError),
    /// There is no node in the state directory.
    #[error("{} does not belong to a cluster", state_dir.display())]
    NotANode { state_dir: std::path::PathBuf },
    /// The directory belongs to a node that the cluster did not allow to rejoin.
    #[error("{} already belongs to node {node} of cluster {cluster}", state_dir.display())]
    AlreadyInCluster {
        state_dir: std::path::PathBuf,
        cluster: ClusterName,
        node: NodeName,
        /// Why the token does not let that node rejoin.
        #[source]
        fault: Box<Fault>,
    },
    /// A Raft member has lost its log, and with it the record of its votes.
    #[error(
        "the log of node {node} is gone: {} is missing; the node must not vote without the record \
         of its earlier votes",
        log.display()
    )]
    LogLost { node: NodeName, log: std::path::PathBuf },
    /// The node has lost its journal, so it might repeat calls that it has already executed.
    #[error(
        "the journal of node {node} is gone: {} is missing or empty; the node must not act \
         without the record of its earlier actions",
        journal.display()
    )]
    JournalLost { node: NodeName, journal: std::path::PathBuf },
    /// The log has stopped because of a bug, not because of the disk or another member.
    #[error("the log of node {node} has stopped because of an internal error")]
    LogStopped { node: NodeName },
    /// A background task that the node cannot do without has panicked.
    #[error("the task {name} has stopped because of an internal error")]
    TaskFailed { name: &'static str },
    /// Invalid input; the message says which.
    #[error("{0}")]
    Input(String),
    /// The cluster rejected a request.
    #[error("{attempted}")]
    Refused {
        attempted: &'static str,
        #[source]
        fault: Fault,
    },
    /// A component failed or could not be started.
    #[error("{attempted}")]
    Component {
        attempted: &'static str,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl DaemonError {
    /// Whether a restart may succeed without an operator: a component failed to start, or a file in
    /// the state directory could not be accessed.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Component { .. } | Self::StateDir(StateDirError::File { .. }))
    }

    /// Returns a function for `map_err` that wraps an error together with what was `attempted`.
    pub fn context<E>(attempted: &'static str) -> impl FnOnce(E) -> Self
    where
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        move |source| Self::Component { attempted, source: source.into() }
    }
}
