//! Why a job makes no progress.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What a job waits for. Its `Display` completes the sentence "Job 7 is waiting for …".
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WaitReason {
    /// Other jobs hold its locks. A client can look one of them up, and describe it here.
    Locks { blocker: Option<String> },
    /// It has its locks, but nodes have not answered its queries. Lists those without a connection.
    Answers { nodes: Option<String> },
    /// The node that has to run the current step is not connected.
    Node { name: String },
    /// A step waits for a change in the cluster.
    Step { name: String },
    /// A call to a node has failed, and will be sent again.
    Retry { error: String },
    /// A job filter has paused it.
    Filter { uuid: String },
    /// As many jobs of its kind are running as a rate limit allows.
    RateLimit,
    /// As many guests are leaving this node as its parameter `parallel_migrations` allows.
    Migrations { node: String },
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Locks { blocker } => f.write_str(blocker.as_deref().unwrap_or("locks")),
            Self::Answers { nodes } => {
                write!(f, "an answer from {}", nodes.as_deref().unwrap_or("its nodes"))
            }
            Self::Node { name } => write!(
                f,
                "node {name}, which does not answer; if its machine is off, `gnt-node modify \
                 --offline yes {name}` ends the wait"
            ),
            Self::Step { name } => write!(f, "the step '{name}'"),
            Self::Retry { error } => f.write_str(error),
            Self::Filter { uuid } => write!(f, "the removal of job filter {uuid}"),
            Self::RateLimit => f.write_str("a rate limit"),
            Self::Migrations { node } => write!(f, "other migrations from node {node}"),
        }
    }
}
