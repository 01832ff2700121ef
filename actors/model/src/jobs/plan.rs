//! The answer to `--plan`: a description of what a job would do.
//!
//! The logical units plan against one revision of the state. No lock is taken, and nothing is
//! submitted or written. When the job is submitted, it gathers its facts and plans again.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::ids::Revision;
use crate::jobs::locks::LockMode;
use crate::opcodes::NewJob;

/// The note of a change that the running guest does not get at once.
pub const RESTART_NOTE: &str = "INFO: The running guest needs a restart to get all of this";

/// What a job would do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JobPlan {
    /// The revision of the state that was used for planning.
    pub revision: Revision,
    /// One plan for each opcode. Each opcode sees the configuration that the previous one would
    /// leave, but facts from nodes describe the present.
    pub ops: Vec<OpPlan>,
}

/// What one opcode would do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpPlan {
    /// As in job lists.
    pub summary: String,
    /// The locks that it would wait for, stage by stage.
    pub locks: Vec<Vec<PlannedLock>>,
    /// The names of the nodes that it would query or change.
    pub nodes: Vec<String>,
    /// What it would do, in order, if everything succeeds.
    pub steps: Vec<PlannedStep>,
    /// What would be different in the configuration.
    pub changes: Vec<PlannedChange>,
    /// Whether the configuration would be different at all. `changes` leaves out repositories and
    /// receivers.
    pub changes_configuration: bool,
    /// The jobs that it would submit, without hidden parameters.
    pub submits: Vec<NewJob>,
    /// The information and warnings that it would write to the job's log, such as what happens to
    /// each guest of a node. Each begins with `INFO: ` or `WARNING: `.
    pub notes: Vec<String>,
}

/// A lock that an opcode would acquire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlannedLock {
    /// As `gnt-debug locks` prints it.
    pub name: String,
    pub mode: LockMode,
}

/// A step that an opcode would execute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlannedStep {
    /// A human-readable description.
    pub name: String,
    /// The action: the name of a node call, `configuration` or `wait`.
    pub action: String,
    /// The name of the node, for a node call.
    pub node: Option<String>,
    /// The action that would roll the step back if a later step failed, named like `action`.
    pub undo: Option<String>,
    /// Whether the opcode would continue if the step failed.
    pub may_fail: bool,
}

/// A value of the configuration that would be different.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlannedChange {
    pub object: ChangedObject,
    /// The changed field; empty if the whole object is added or removed.
    pub field: String,
    /// The old value; null if there is none.
    pub before: Value,
    /// The new value; null if there would be none.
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
    /// The object's name. The cluster itself is called `cluster` here.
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
