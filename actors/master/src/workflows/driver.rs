//! Drives one workflow: gathers the input, lets the step function decide, and carries that out.

use std::sync::Arc;
use std::time::Duration;

use gantry_engine::state::{ClusterState, Command, WorkflowChange, WorkflowStep, WorkflowStop};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::fault_injection;
use gantry_model::ids::{JobId, WorkflowId};
use gantry_model::messages::workflows_path;
use gantry_model::workflows::{WorkflowProblem, WorkflowRecord};
use gantry_ops::workflows::{Action, Answer, StepInput, step};
use gantry_runtime::{BlockingClass, BlockingError, LocalRef};

use crate::cluster::ClusterActor;
use crate::context::MasterContext;
use crate::reconcilers::membership::membership_status;
use crate::requests::poll_until;

/// The delay after a failure that will pass. A lower value keeps a master busy that has just lost
/// its majority; a higher one delays the workflow.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long a decision waits for a compute thread before it is tried again.
const COMPUTE_TIMEOUT: Duration = Duration::from_secs(30);

/// The connections of a workflow to the rest of the master. It has no state of its own.
#[derive(Clone)]
pub(super) struct Driver {
    pub(super) context: MasterContext,
    pub(super) cluster: LocalRef<ClusterActor>,
}

impl Driver {
    /// Takes steps until the workflow is paused or has ended.
    pub(super) async fn drive(self, id: WorkflowId) {
        while let Some(record) = self.read_record(id) {
            self.queue_jobs(&record);
            if !record.status.is_active() {
                return;
            }
            let delay = match self.advance(&record).await {
                Ok(delay) => delay,
                Err(fault) => {
                    self.handle_failure(&record, &fault).await;
                    RETRY_DELAY
                }
            };
            let has_changed =
                || self.read_record(id).is_none_or(|current| !Arc::ptr_eq(&current, &record));
            poll_until(has_changed, delay).await;
        }
    }

    fn read_record(&self, id: WorkflowId) -> Option<Arc<WorkflowRecord>> {
        self.context.state().workflows.get(&id).cloned()
    }

    /// Hands the unfinished jobs to the queue. This is repeated, because a step may have been
    /// committed without this driver being told.
    fn queue_jobs(&self, record: &WorkflowRecord) {
        let unfinished = record.jobs.iter().filter(|job| job.outcome.is_none());
        let jobs: Vec<JobId> = unfinished.map(|job| job.id).collect();
        if !jobs.is_empty() {
            let _sent = self.cluster.act(move |actor, ctx| actor.queue_committed_jobs(jobs, ctx));
        }
    }

    /// Takes at most one step. Returns how long to wait unless the record changes.
    async fn advance(&self, record: &Arc<WorkflowRecord>) -> Result<Duration, Fault> {
        let mut action = self.decide(record, None).await?;
        if let Action::Ask(request) = action {
            // A master that was cut off may have an outdated record, and must not act on nodes.
            if !self.context.store.holds_lease() {
                return Ok(RETRY_DELAY);
            }
            let answer = self.answer(request).await?;
            action = self.decide(record, Some(answer)).await?;
        }
        match action {
            Action::Wait(delay) => Ok(delay.into()),
            // The cluster has changed while the first request was being answered.
            Action::Ask(_) => Ok(RETRY_DELAY),
            Action::Commit(step) => {
                fault_injection::maybe_panic("workflow step");
                self.commit_step(record, step).await?;
                fault_injection::maybe_panic("workflow step");
                Ok(Duration::ZERO)
            }
        }
    }

    async fn decide(
        &self,
        record: &Arc<WorkflowRecord>,
        answer: Option<Answer>,
    ) -> Result<Action, Fault> {
        let record = Arc::clone(record);
        self.compute(answer, move |input| step(&record, input)).await
    }

    /// Runs a pure function on the current input. It uses the compute pool, because it may look at
    /// every instance of a large cluster.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        answer: Option<Answer>,
        work: impl FnOnce(&StepInput) -> T + Send + 'static,
    ) -> Result<T, Fault> {
        let input = self.gather_input(answer).await?;
        let platform = self.context.system.platform();
        let path = workflows_path();
        let name = "decide the next step of a workflow";
        let deadline = platform.clock().now() + COMPUTE_TIMEOUT;
        let work = move || work(&input);
        let done =
            platform.run_blocking(BlockingClass::Compute, name, path.as_str(), deadline, work);
        done.await.map_err(|error| {
            let is_bug = matches!(error, BlockingError::Panicked { .. });
            let code = if is_bug { FaultCode::InternalError } else { FaultCode::NotStarted };
            Fault::from_error(code, name, &error)
        })
    }

    async fn gather_input(&self, answer: Option<Answer>) -> Result<StepInput, Fault> {
        let gone = || Fault::new(FaultCode::NotStarted, "the master is busy or has changed");
        let observed = ClusterActor::read_observed(&self.cluster).await.ok_or_else(gone)?;
        let state = self.context.verified_state()?;
        Ok(StepInput {
            members: membership_status(&self.context, &state),
            state: ClusterState::clone(&state),
            observed,
            now: self.context.now(),
            random: self.context.system.platform().random_uuid(),
            answer,
        })
    }

    async fn commit_step(
        &self,
        record: &WorkflowRecord,
        step: Box<WorkflowStep>,
    ) -> Result<(), Fault> {
        let change = WorkflowChange::Step { workflow: record.id, serial: record.serial, step };
        let command = Command::Workflow { term: self.context.term, change: Box::new(change) };
        self.context.commit(command).await.map(drop)
    }

    /// Pauses the workflow, unless the failure will pass without a user's help.
    async fn handle_failure(&self, record: &WorkflowRecord, fault: &Fault) {
        let will_pass = fault.retryable
            || matches!(
                fault.code,
                FaultCode::StaleToken | FaultCode::ChangedMeanwhile | FaultCode::OutcomeUnknown
            );
        let text = fault.one_line();
        if will_pass {
            tracing::debug!(workflow = %record.id, fault = text, "a step will be decided again");
            return;
        }
        tracing::warn!(workflow = %record.id, fault = text, "pausing a workflow");
        let stop = Some(WorkflowStop::Paused(WorkflowProblem::new(text)));
        let step = Box::new(WorkflowStep { stop, ..WorkflowStep::default() });
        // If this fails too, the next attempt meets the same failure and tries again.
        let _paused = self.commit_step(record, step).await;
    }
}
