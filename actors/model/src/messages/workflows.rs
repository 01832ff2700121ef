//! Messages that start, show and control workflows. They go to [`super::workflows_path`].

use gantry_wire::RequestId;
use serde::{Deserialize, Serialize};

use crate::errors::Fault;
use crate::ids::{Serial, WorkflowId};
use crate::units::Millis;
use crate::workflows::{
    JobDefaults, RollingSpec, WorkflowControl, WorkflowLogEntry, WorkflowPreview, WorkflowRecord,
    WorkflowSpec, WorkflowSummary,
};

/// Starts a workflow, unless an unfinished one conflicts with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StartWorkflow {
    /// A repeated request gets the same workflow.
    pub request: RequestId,
    pub spec: WorkflowSpec,
    pub job_defaults: JobDefaults,
    /// The command line of each step of a rolling workflow. They are sealed until it ends.
    pub commands: Vec<String>,
}

/// Asks what a workflow would do, without starting it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PreviewWorkflow {
    pub spec: WorkflowSpec,
}

/// Resumes a rolling workflow with new options. It is refused unless the commands are the same, and
/// the nodes include all that are not done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ContinueWorkflow {
    /// A repeated request changes nothing.
    pub request: RequestId,
    pub workflow: WorkflowId,
    pub spec: RollingSpec,
    pub commands: Vec<String>,
}

/// Pauses, resumes or aborts a workflow. The reply comes once the request is in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ControlWorkflow {
    /// A repeated request changes nothing.
    pub request: RequestId,
    pub workflow: WorkflowId,
    pub control: WorkflowControl,
}

/// Lists all workflows that the cluster remembers, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ListWorkflows {}

/// Asks for the whole record of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryWorkflow {
    pub workflow: WorkflowId,
}

/// Waits until a workflow differs from what the client already knows, for at most `wait`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WaitWorkflow {
    pub workflow: WorkflowId,
    /// The serial of the workflow that the client knows.
    pub known: Option<Serial>,
    /// The serial of the last log entry that the client has.
    pub log_after: u64,
    /// How long to wait; capped at [`super::JOB_WAIT_MAX`].
    pub wait: Millis,
}

/// The answer to [`WaitWorkflow`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkflowUpdate {
    pub summary: WorkflowSummary,
    /// The new entries. The oldest ones are missing if the log has dropped them.
    pub log: Vec<WorkflowLogEntry>,
}

super::messages! {
    StartWorkflow = "workflows.start", Operate, Result<WorkflowId, Fault>;
    PreviewWorkflow = "workflows.preview", Plan, Result<WorkflowPreview, Fault>;
    ContinueWorkflow = "workflows.continue", Operate, Result<(), Fault>;
    ControlWorkflow = "workflows.control", Operate, Result<(), Fault>;
    ListWorkflows = "workflows.list", Read, Result<Vec<WorkflowSummary>, Fault>;
    QueryWorkflow = "workflows.query", Read, Result<WorkflowRecord, Fault>;
    WaitWorkflow = "workflows.wait", Read, Result<WorkflowUpdate, Fault>;
}
