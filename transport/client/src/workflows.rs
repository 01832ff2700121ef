//! Starts, lists, watches and controls workflows, which the master drives without a client.

use std::time::Duration;

use gantry_model::errors::Fault;
use gantry_model::ids::{Serial, WorkflowId};
use gantry_model::messages::{
    ContinueWorkflow, ControlWorkflow, JOB_WAIT_MAX, ListWorkflows, PreviewWorkflow, QueryWorkflow,
    StartWorkflow, WaitWorkflow, WorkflowUpdate, workflows_path,
};
use gantry_model::units::Millis;
use gantry_model::workflows::{
    AbortMode, JobDefaults, RollingSpec, WorkflowControl, WorkflowPreview, WorkflowRecord,
    WorkflowSpec, WorkflowSummary,
};
use gantry_wire::{Message, RequestId};

use crate::client::flatten_reply;
use crate::retry::RetryState;
use crate::{ATTEMPT_TIMEOUT, Client, ClientError, SUBMIT_TIMEOUT, WATCH_TIMEOUT};

impl Client {
    /// Starts a workflow. Retries use the same request id, so it is not started twice.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if it is invalid or conflicts with another workflow, and
    /// [`ClientError::GaveUp`] if there is no reply; it may or may not have started then.
    pub async fn start_workflow(
        &self,
        spec: WorkflowSpec,
        job_defaults: JobDefaults,
    ) -> Result<WorkflowId, ClientError> {
        let request = self.next_request_id();
        let message = StartWorkflow { request, spec, job_defaults, commands: Vec::new() };
        self.change_workflows(request, &message).await
    }

    /// Starts a rolling maintenance or upgrade. `commands` has one line for `/bin/sh` for each of
    /// its steps. The cluster stores them sealed until the workflow ends.
    ///
    /// # Errors
    /// As [`Client::start_workflow`] and [`Client::preview_workflow`].
    pub async fn start_rolling_workflow(
        &self,
        spec: RollingSpec,
        commands: Vec<String>,
        job_defaults: JobDefaults,
    ) -> Result<WorkflowId, ClientError> {
        let request = self.next_request_id();
        let spec = WorkflowSpec::Rolling(spec);
        let message = StartWorkflow { request, spec, job_defaults, commands };
        self.change_workflows(request, &message).await
    }

    /// Resumes a rolling maintenance or upgrade with other options, such as a longer timeout.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if it has ended, has other commands, or is unfinished on a node that
    /// `spec` lacks. [`ClientError::GaveUp`] if there is no reply.
    pub async fn continue_rolling_workflow(
        &self,
        workflow: WorkflowId,
        spec: RollingSpec,
        commands: Vec<String>,
    ) -> Result<(), ClientError> {
        let request = self.next_request_id();
        let message = ContinueWorkflow { request, workflow, spec, commands };
        self.change_workflows(request, &message).await
    }

    /// Returns what a workflow would do, without starting it.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if it would stop at once, for example because the cluster is not
    /// healthy, and [`ClientError::GaveUp`] if there is no reply.
    pub async fn preview_workflow(
        &self,
        spec: WorkflowSpec,
    ) -> Result<WorkflowPreview, ClientError> {
        self.read(&workflows_path(), &PreviewWorkflow { spec }).await
    }

    /// Lists the unfinished and the recently finished workflows, oldest first.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn list_workflows(&self) -> Result<Vec<WorkflowSummary>, ClientError> {
        self.read(&workflows_path(), &ListWorkflows {}).await
    }

    /// Returns the whole record of a workflow.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if it is unknown, and [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_workflow(
        &self,
        workflow: WorkflowId,
    ) -> Result<WorkflowRecord, ClientError> {
        self.read(&workflows_path(), &QueryWorkflow { workflow }).await
    }

    /// Keeps a workflow from taking further steps. Jobs and commands that have begun continue.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if it is unknown or has ended, and [`ClientError::GaveUp`] if there
    /// is no reply.
    pub async fn pause_workflow(&self, workflow: WorkflowId) -> Result<(), ClientError> {
        self.control_workflow(workflow, WorkflowControl::Pause).await
    }

    /// Lets a paused workflow continue. It repeats the step that has failed, if any.
    ///
    /// # Errors
    /// As [`Client::pause_workflow`].
    pub async fn resume_workflow(&self, workflow: WorkflowId) -> Result<(), ClientError> {
        self.control_workflow(workflow, WorkflowControl::Resume).await
    }

    /// Tells a workflow to clean up and end. Watch it to learn how it has left the nodes.
    ///
    /// # Errors
    /// As [`Client::pause_workflow`].
    pub async fn abort_workflow(
        &self,
        workflow: WorkflowId,
        mode: AbortMode,
    ) -> Result<(), ClientError> {
        self.control_workflow(workflow, WorkflowControl::Abort(mode)).await
    }

    /// Watches a workflow, starting after the log entry with the serial `log_after`; 0 for all.
    #[must_use]
    pub fn watch_workflow(&self, workflow: WorkflowId, log_after: u64) -> WorkflowWatch {
        WorkflowWatch { client: self.clone(), workflow, known: None, log_after }
    }

    async fn control_workflow(
        &self,
        workflow: WorkflowId,
        control: WorkflowControl,
    ) -> Result<(), ClientError> {
        let request = self.next_request_id();
        self.change_workflows(request, &ControlWorkflow { request, workflow, control }).await
    }

    async fn change_workflows<M, T>(
        &self,
        request: RequestId,
        message: &M,
    ) -> Result<T, ClientError>
    where
        M: Message<Reply = Result<T, Fault>>,
    {
        let attempts = RetryState::new(SUBMIT_TIMEOUT, ATTEMPT_TIMEOUT);
        let path = workflows_path();
        self.ask_with_retry(&path, message, Some(request), attempts, flatten_reply).await
    }
}

/// A watch on one workflow, across reconnects and changes of the master. No log entry is returned
/// twice. Dropping the watch does not affect the workflow.
#[derive(Debug)]
pub struct WorkflowWatch {
    client: Client,
    workflow: WorkflowId,
    known: Option<Serial>,
    log_after: u64,
}

impl WorkflowWatch {
    /// Returns the next change, or the current state if nothing changes within `wait`. The first
    /// call returns at once.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the workflow is unknown, and [`ClientError::GaveUp`] if there is
    /// no reply for [`WATCH_TIMEOUT`]. The watch remains usable afterwards.
    pub async fn next(&mut self, wait: Duration) -> Result<WorkflowUpdate, ClientError> {
        let wait = wait.min(JOB_WAIT_MAX);
        let message = WaitWorkflow {
            workflow: self.workflow,
            known: self.known,
            log_after: self.log_after,
            wait: Millis(u64::try_from(wait.as_millis()).expect("at most JOB_WAIT_MAX")),
        };
        // The receiver may hold the request for `wait`, so add that to the attempt's timeout.
        let attempts = RetryState::new(WATCH_TIMEOUT, wait + ATTEMPT_TIMEOUT);
        let path = workflows_path();
        let update: WorkflowUpdate =
            self.client.ask_with_retry(&path, &message, None, attempts, flatten_reply).await?;
        self.known = Some(update.summary.serial);
        if let Some(last) = update.log.last() {
            self.log_after = last.serial;
        }
        Ok(update)
    }

    /// Waits until the workflow has ended or is paused, and returns its state then.
    ///
    /// # Errors
    /// As [`WorkflowWatch::next`].
    pub async fn wait_until_stopped(mut self) -> Result<WorkflowSummary, ClientError> {
        loop {
            let summary = self.next(JOB_WAIT_MAX).await?.summary;
            if !summary.status.is_active() {
                return Ok(summary);
            }
        }
    }
}
