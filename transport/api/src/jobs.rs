//! Jobs, which carry out all changes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Object, Time};

/// A job of any opcodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewJob {
    /// Each has an `OP_ID`, such as `OP_INSTANCE_STARTUP`, and the fields of that opcode.
    #[schemars(length(min = 1))]
    pub ops: Vec<Object>,
}

/// The answer to a change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Submitted {
    /// The id for `/3/jobs/{job_id}`. The job is stored, but can still fail. Null if the change
    /// needs no job, and is complete.
    pub job: Option<u64>,
    /// False if the object was as requested already.
    pub changed: bool,
}

/// The outcome of a request to cancel a job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Canceled {
    /// Whether the job is canceled, or will be.
    pub is_canceled: bool,
    pub text: String,
}

/// The status of a job or an opcode. `canceled`, `success` and `error` are final.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum JobStatus {
    Queued,
    Waiting,
    Canceling,
    Running,
    Canceled,
    Success,
    Error,
}

/// A job without its opcodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct JobItem {
    pub id: u64,
    pub status: JobStatus,
    /// Such as `Start instance web1`.
    pub title: String,
    /// Such as `INSTANCE_STARTUP(web1)`.
    pub summary: String,
    /// Who has submitted it. The users of the API end with `@api`.
    pub user: Option<String>,
    pub received: Time,
    pub started: Option<Time>,
    pub ended: Option<Time>,
}

/// A job with its opcodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Job {
    #[serde(flatten)]
    pub item: JobItem,
    pub ops: Vec<Op>,
    /// The jobs that it has submitted. They can still fail after this one has succeeded.
    pub follow_ups: Vec<u64>,
    /// What its opcodes that have succeeded have created.
    pub created: Vec<Created>,
}

/// Something that a job has created.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Created {
    pub kind: CreatedKind,
    /// Where it can be read, such as `/3/instances/web1`.
    pub path: String,
    /// Not all kinds have one.
    pub uuid: Option<uuid::Uuid>,
}

/// The kinds of things that jobs create.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CreatedKind {
    Instance,
    Disk,
    Interface,
    Snapshot,
    Backup,
    Node,
    Group,
    Network,
    Forward,
    RuleSet,
    PciPool,
    Image,
    Repository,
    Receiver,
}

/// One opcode of a job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Op {
    pub title: String,
    pub summary: String,
    pub status: JobStatus,
    /// Its fields, without the values of secrets.
    pub input: Object,
    /// Its form depends on the opcode, as in Ganeti.
    pub result: Value,
    pub error: Option<Failure>,
    /// They are only kept while the opcode runs.
    pub steps: Vec<Step>,
    pub log: Vec<LogLine>,
}

/// Why an opcode has failed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Failure {
    /// For programs, such as `insufficient_resources`.
    pub code: String,
    /// For people.
    pub detail: String,
}

/// A step that has begun.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Step {
    /// Such as `create disk 0`.
    pub name: String,
    pub status: StepStatus,
}

/// A step is `undone` if a later failure has rolled it back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StepStatus {
    Running,
    Done,
    Failed,
    Undone,
}

/// A line of a job's log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LogLine {
    /// Its number within the job, from 1.
    pub serial: u64,
    pub time: Time,
    /// Ganeti's type of the entry, such as `message`.
    pub kind: String,
    pub text: String,
    /// How far the copy or migration has got that the line reports on, from 0 to 1.
    pub share_done: Option<f64>,
}
