//! Handles requests to cancel a job or to change its priority.
//!
//! The request is first committed to the log. Then the job's actor, if there is one, is notified.
//! If the notification is lost, the actor still finds the request in the state, at the latest when
//! it tries to begin an opcode and the state machine rejects that.

use std::cell::Cell;
use std::rc::Rc;

use gantry_engine::state::Command;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::jobs::JobRecord;
use gantry_model::messages::{
    CANCEL_TIMEOUT, CancelJob, CancelOutcome, ChangeJobPriority, JobControlChanged,
    PriorityOutcome, job_path,
};
use gantry_model::opcodes::{JobStatus, PRIORITY_HIGHEST, PRIORITY_LOWEST};
use gantry_runtime::{Context, Handler, Reply};

use super::ClusterActor;

type CancelReply = Reply<Result<CancelOutcome, Fault>>;

impl Handler<CancelJob> for ClusterActor {
    fn handle(&mut self, message: CancelJob, reply: CancelReply, ctx: &mut Context<Self>) {
        let CancelJob { job, kill } = message;
        let state = self.context.state();
        let Some(record) = state.jobs.get(&job) else {
            reply.send(Err(unknown_job_fault(job)));
            return;
        };
        if record.status().is_final() {
            // A client that retries after a failover cannot know that its own request succeeded.
            let is_canceled = record.status() == JobStatus::Canceled;
            reply.send(Ok(if is_canceled {
                canceled_reply(record)
            } else {
                CancelOutcome::AlreadyFinished
            }));
            return;
        }
        let context = self.context.clone();
        let command = Command::Cancel { term: context.term, job, kill };
        ctx.spawn_then(
            async move { context.commit_for_client(command).await },
            move |actor, committed, ctx| match committed {
                Ok(_) => actor.stop_job(job, reply, ctx),
                Err(fault) => reply.send(actor.handle_cancel_failure(job, fault)),
            },
        );
    }
}

impl Handler<ChangeJobPriority> for ClusterActor {
    fn handle(
        &mut self,
        message: ChangeJobPriority,
        reply: Reply<Result<PriorityOutcome, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let ChangeJobPriority { job, priority } = message;
        if !(PRIORITY_HIGHEST..=PRIORITY_LOWEST).contains(&priority) {
            let text = format!(
                "priority {priority} is not between {PRIORITY_HIGHEST} and {PRIORITY_LOWEST}"
            );
            reply.send(Err(Fault::new(FaultCode::WrongInput, text)));
            return;
        }
        let state = self.context.state();
        let Some(record) = state.jobs.get(&job) else {
            reply.send(Err(unknown_job_fault(job)));
            return;
        };
        if let Some(answer) = priority_change_blocker(record) {
            reply.send(Ok(answer));
            return;
        }
        let context = self.context.clone();
        let command = Command::ChangePriority { term: context.term, job, priority };
        ctx.spawn_then(
            async move { context.commit_for_client(command).await },
            move |actor, changed, _| {
                let state = actor.context.state();
                let record = state.jobs.get(&job);
                reply.send(match (changed, record) {
                    (Ok(_), Some(record)) => {
                        actor.scheduler.reprioritize(job, record.priority());
                        actor.notify_job_actor(job);
                        Ok(PriorityOutcome::Done { priority })
                    }
                    (Ok(_), None) => Ok(PriorityOutcome::Finished),
                    // The job may have advanced while the entry was being committed.
                    (Err(fault), record) => {
                        record.and_then(|record| priority_change_blocker(record)).ok_or(fault)
                    }
                });
            },
        );
    }
}

impl ClusterActor {
    /// Stops a job after its cancellation has been committed.
    fn stop_job(&mut self, job: JobId, reply: CancelReply, ctx: &mut Context<Self>) {
        let state = self.context.state();
        let record = state.jobs.get(&job);
        let status = record.map(|record| record.status());
        if !self.scheduler.is_running(job) {
            // The job has no actor. If it has ended, it was simply removed from the queue.
            let dequeued = status.is_none_or(JobStatus::is_final);
            self.on_job_ended(job, ctx);
            reply.send(Ok(if dequeued {
                CancelOutcome::Dequeued
            } else {
                CancelOutcome::Executing
            }));
            return;
        }
        self.notify_job_actor(job);
        let ends_soon = record.is_some_and(|record| record.kill || record.awaits_guest());
        if status == Some(JobStatus::Running) && !ends_soon {
            reply.send(Ok(CancelOutcome::Executing));
            return;
        }
        // Reply exactly once: when the job has ended and released its locks, or on timeout.
        let on_end = Rc::new(Cell::new(Some(reply)));
        let on_timeout = Rc::clone(&on_end);
        self.add_job_end_callback(
            job,
            Box::new(move |_, record, _| {
                if let Some(reply) = on_end.take() {
                    reply.send(Ok(match record.status() {
                        JobStatus::Canceled => canceled_reply(record),
                        JobStatus::Error if record.kill => CancelOutcome::Killed,
                        other => CancelOutcome::EndedAs(other),
                    }));
                }
            }),
        );
        ctx.after(CANCEL_TIMEOUT, move |actor, _| {
            if let Some(reply) = on_timeout.take() {
                let state = actor.context.state();
                let status = state.jobs.get(&job).map(|record| actor.status_of(record));
                reply.send(Ok(if state.jobs.get(&job).is_some_and(|record| record.kill) {
                    CancelOutcome::KillPending
                } else {
                    CancelOutcome::NotYet(status.unwrap_or(JobStatus::Canceling))
                }));
            }
        })
        .detach();
    }

    /// Handles a failed commit: either the job has ended in the meantime, or `fault` is returned.
    fn handle_cancel_failure(&self, job: JobId, fault: Fault) -> Result<CancelOutcome, Fault> {
        let state = self.context.state();
        match state.jobs.get(&job).map(|record| record.status()) {
            Some(status) if status.is_final() => Ok(CancelOutcome::EndedAs(status)),
            _ => Err(fault),
        }
    }

    /// Tells a job's actor that its record has changed.
    pub(super) fn notify_job_actor(&self, job: JobId) {
        if !self.scheduler.is_running(job) {
            return;
        }
        let sent = self
            .context
            .system
            .actor_ref::<JobControlChanged>(job_path(job))
            .tell(JobControlChanged {});
        if let Err(error) = sent {
            tracing::warn!(%job, %error, "the job's actor could not be told of a change");
        }
    }
}

/// The reply for a job that was canceled.
fn canceled_reply(record: &JobRecord) -> CancelOutcome {
    record.cancel_detail().map_or(CancelOutcome::Stopped, CancelOutcome::WaitAborted)
}

/// Why a job's priority cannot be changed, according to its record; `None` if it can.
fn priority_change_blocker(record: &JobRecord) -> Option<PriorityOutcome> {
    if record.status().is_final() {
        Some(PriorityOutcome::Finished)
    } else if record.cancel {
        Some(PriorityOutcome::Canceling)
    } else if record.ops.iter().all(|op| op.status != JobStatus::Queued) {
        Some(PriorityOutcome::NothingPending)
    } else {
        None
    }
}

fn unknown_job_fault(job: JobId) -> Fault {
    Fault::new(FaultCode::UnknownEntity, format!("job {job} does not exist"))
}
