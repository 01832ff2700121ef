//! What a job would do, as values: the answer to `--plan`.
//!
//! It is what its logical units name and decide against the state of one moment. Nothing is taken,
//! submitted or written; when the job is submitted, everything is asked and decided again.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::ids::Revision;
use crate::jobs::locks::LockMode;
use crate::opcodes::NewJob;

/// What a job would do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobPlan {
    /// The state that was looked at.
    pub revision: Revision,
    /// Opcode by opcode. The configuration that one leaves is that which the next finds; what nodes
    /// say of themselves is what they say now.
    pub ops: Vec<OpPlan>,
}

/// What one opcode would do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpPlan {
    /// As in job lists.
    pub summary: String,
    /// The locks that it would wait for, stage by stage.
    pub locks: Vec<Vec<PlannedLock>>,
    /// The nodes that it would ask or act on, by name.
    pub nodes: Vec<String>,
    /// What it would do, in order, if everything succeeds.
    pub steps: Vec<PlannedStep>,
    /// What would be different in the configuration.
    pub changes: Vec<PlannedChange>,
    /// The jobs that it would submit, without hidden parameters.
    pub submits: Vec<NewJob>,
}

/// A lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedLock {
    /// As `gnt-debug locks` prints it.
    pub name: String,
    /// How it would be held.
    pub mode: LockMode,
}

/// A step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedStep {
    /// What it is, for people.
    pub name: String,
    /// What it does: the name of a node call, `configuration` or `wait`.
    pub act: String,
    /// Where, by name, if on a node.
    pub node: Option<String>,
    /// What would take it back if a later step failed, in the words of `act`.
    pub undo: Option<String>,
    /// Whether the opcode would go on if it failed.
    pub may_fail: bool,
}

/// A value of the configuration that would be different.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedChange {
    pub object: ChangedObject,
    /// Which of its fields; empty if the object comes or goes as a whole.
    pub field: String,
    /// What it is; null if there is nothing.
    pub before: Value,
    /// What it would be; null if there would be nothing.
    pub after: Value,
}

/// An object of the configuration, with its name. It is encoded as it is shown: `instance web1`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangedObject {
    Image(String),
    Instance(String),
    Network(String),
    Node(String),
    Group(String),
    Cluster,
}

impl ChangedObject {
    /// The cluster itself is called `cluster` here.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Image(name)
            | Self::Instance(name)
            | Self::Network(name)
            | Self::Node(name)
            | Self::Group(name) => name,
            Self::Cluster => "cluster",
        }
    }
}

impl std::fmt::Display for ChangedObject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Image(name) => write!(f, "image {name}"),
            Self::Instance(name) => write!(f, "instance {name}"),
            Self::Network(name) => write!(f, "network {name}"),
            Self::Node(name) => write!(f, "node {name}"),
            Self::Group(name) => write!(f, "node group {name}"),
            Self::Cluster => f.write_str("the cluster"),
        }
    }
}

/// A text is not the encoding of a [`ChangedObject`].
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not an object of the configuration")]
pub struct ParseObjectError(String);

impl std::str::FromStr for ChangedObject {
    type Err = ParseObjectError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let name = text.rsplit(' ').next().unwrap_or_default();
        let kinds = [Self::Image, Self::Instance, Self::Network, Self::Node, Self::Group];
        let mut candidates = kinds.iter().map(|kind| kind(name.to_owned())).chain([Self::Cluster]);
        candidates
            .find(|object| object.to_string() == text)
            .ok_or_else(|| ParseObjectError(text.to_owned()))
    }
}

crate::text::as_text!(ChangedObject);
