//! The answer to a change with the argument `plan`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// What a job would do now. When it is submitted, it plans again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Plan {
    /// False if the object is as requested already. There are no opcodes then.
    pub changed: bool,
    pub ops: Vec<PlannedOp>,
}

/// What one opcode would do.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PlannedOp {
    /// Such as `Start instance web1`.
    pub title: String,
    pub summary: String,
    /// The locks that it would wait for, stage by stage.
    pub locks: Vec<Vec<PlannedLock>>,
    /// The nodes that it would query or change. Empty for a user who has only some instances.
    pub nodes: Vec<String>,
    /// What it would do, in order, if everything succeeds.
    pub steps: Vec<PlannedStep>,
    pub changes: Vec<Change>,
    /// The titles of the opcodes that it would submit as further jobs.
    pub submits: Vec<String>,
    /// What the job would report, such as the guests that cannot leave a node. Each line begins
    /// with `INFO: ` or `WARNING: `. Empty for a user who has only some instances.
    pub notes: Vec<String>,
}

/// A lock that an opcode would acquire.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PlannedLock {
    /// As `gnt-debug locks` prints it.
    pub name: String,
    pub mode: LockMode,
}

/// Several jobs can hold a shared lock at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LockMode {
    Shared,
    Exclusive,
}

/// A step that an opcode would execute.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PlannedStep {
    /// Such as `create disk 0`.
    pub name: String,
    /// The name of a call to a node, `configuration` or `wait`.
    pub action: String,
    /// The node that would get the call.
    pub node: Option<String>,
    /// The action that would roll it back if a later step failed.
    pub undo: Option<String>,
    /// Whether the opcode would continue if the step failed.
    pub may_fail: bool,
}

/// A value of the configuration that would be different.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Change {
    /// Such as `instance web1`.
    pub object: String,
    /// Empty if the whole object is added or removed.
    pub field: String,
    /// Null if there is no value yet.
    pub before: Value,
    /// Null if the value is removed.
    pub after: Value,
    /// The differences in words, such as `CPUs from 1 to 2`; empty if they mean nothing to a user.
    /// They name the object only if `field` is empty. The wording may change.
    pub texts: Vec<String>,
}
