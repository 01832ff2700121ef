//! Evacuation errors.

use crate::allocate::AllocateError;
use crate::description::DiskTemplate;
use crate::failure::FailMode;

/// Why an instance cannot be moved. The messages are Ganeti's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvacuateError {
    /// The instance's disks exist only on its primary node.
    #[error("Instances of type {0} cannot be relocated")]
    NotMirrored(DiskTemplate),
    /// The request is to replace the secondary node, but the disk template has none.
    #[error("Instances with disk template '{0}' can't execute change secondary")]
    NoSecondary(DiskTemplate),
    /// The secondary node cannot run the instance.
    #[error("{0}")]
    Failover(FailMode),
    /// No node can take the instance.
    #[error("Can't find any good node: {}", describe_failures(failures))]
    NoNode {
        /// The name of each node that was tried, and why it failed.
        failures: Vec<(String, FailMode)>,
    },
    /// No pair of nodes can take the instance.
    #[error("Can't find any good nodes for relocation: {}", describe_last(last.as_ref()))]
    NoPair {
        /// The last move that failed; `None` if there was no pair to try.
        last: Option<FailedMove>,
    },
    /// One of the moves to the chosen pair of nodes fails.
    #[error(transparent)]
    Move(#[from] FailedMove),
    /// No other group can take the instance.
    #[error(transparent)]
    NoGroup(#[from] AllocateError),
}

/// One of the moves that take a mirrored instance to two new nodes is not possible.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Allocation failed: {attempt}: {reason}")]
pub struct FailedMove {
    /// Ganeti's description of the move.
    pub attempt: &'static str,
    /// The check that failed.
    pub reason: FailMode,
}

fn describe_failures(failures: &[(String, FailMode)]) -> String {
    let mut text = String::new();
    for (node, reason) in failures {
        text.push_str(&format!(" Node {node} failed: {reason};"));
    }
    text
}

fn describe_last(last: Option<&FailedMove>) -> String {
    last.map_or_else(|| "no nodes available".to_owned(), ToString::to_string)
}
