//! What can go wrong while a node is set up or runs.

use gantry_model::errors::Fault;
use gantry_model::names::{ClusterName, NodeName};

use crate::state_dir::StateDirError;

/// Why a node could not be set up, or stopped.
#[derive(Debug, thiserror::Error)]
pub enum DaemonError {
    /// The state directory.
    #[error("use the state directory")]
    StateDir(#[from] StateDirError),
    /// There is no node in the state directory.
    #[error("{} does not belong to a cluster", state_dir.display())]
    NotANode { state_dir: std::path::PathBuf },
    /// A node could not come again into its old directory.
    #[error("{} already belongs to node {node} of cluster {cluster}", state_dir.display())]
    Belongs {
        state_dir: std::path::PathBuf,
        /// Of which cluster it is.
        cluster: ClusterName,
        node: NodeName,
        /// Why that node does not come again by this token.
        #[source]
        fault: Box<Fault>,
    },
    /// The log of a holder is gone. It may have promised its vote, and would not know.
    #[error(
        "the log of node {node} is gone: {} is missing; the node must not vote without the record \
         of its earlier votes",
        log.display()
    )]
    LogLost { node: NodeName, log: std::path::PathBuf },
    /// The journal of a node is gone. What it was told to do would be done again.
    #[error(
        "the journal of node {node} is gone: {} is missing or empty; the node must not act \
         without the record of its earlier actions",
        journal.display()
    )]
    JournalLost { node: NodeName, journal: std::path::PathBuf },
    /// The log has ended, and neither the disk nor another holder is why.
    #[error("the log of node {node} has stopped because of an internal error")]
    LogEnded { node: NodeName },
    /// Wrong input; names the field.
    #[error("{0}")]
    Input(String),
    /// The cluster refused.
    #[error("{attempted}")]
    Refused {
        attempted: &'static str,
        #[source]
        fault: Fault,
    },
    /// A part could not be started, or failed.
    #[error("{attempted}")]
    Part {
        attempted: &'static str,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl DaemonError {
    /// Whether a node that has run may run again without anybody doing something about this: a part
    /// did not start, or its disk took nothing.
    pub fn may_pass(&self) -> bool {
        matches!(self, Self::Part { .. } | Self::StateDir(StateDirError::File { .. }))
    }

    /// Says what was attempted when a part failed.
    pub fn part<E>(attempted: &'static str) -> impl FnOnce(E) -> Self
    where
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        move |source| Self::Part { attempted, source: source.into() }
    }
}
