//! The master's proxy for a job that runs on another node; see [`crate::job::hosting`].

use std::time::Duration;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobAttempt, NodeUuid, Revision};
use gantry_runtime::{AskOptions, Context, Handler, Reply};
use gantry_wire::{SpanId, TraceContext};

use super::{JobActor, MasterHandle};
use crate::job::hosting::{
    AcquireHosted, CommitHosted, HostJob, HostedJobChanged, HostedJobUpdate, HostedLocks,
    job_host_path,
};

/// How long another node may run a job. The job is then placed again and resumes where it was. This
/// is longer than the lock timeout.
const HOSTED_JOB_TIMEOUT: Duration = Duration::from_secs(14 * 24 * 3600);

impl JobActor {
    /// Asks `host` to run the job, and takes the job back when the host replies or fails.
    pub(super) fn delegate_to_host(
        &mut self,
        host: NodeUuid,
        revision: Revision,
        ctx: &mut Context<Self>,
    ) {
        let job = self.id;
        let attempt = self.attempt;
        let term = self.context.term;
        let master = self.context.config.node;
        let message = HostJob { job, attempt, term, master, revision };
        let parent = SpanId(job.0);
        let options = AskOptions {
            trace: self.trace.map(|trace| TraceContext { trace, parent }),
            ..AskOptions::within(HOSTED_JOB_TIMEOUT)
        };
        let job_host = self.context.system.remote::<HostJob>(host.into(), job_host_path());
        ctx.spawn_then(job_host.ask_with(message, options), move |actor, result, ctx| {
            if actor.attempt != attempt {
                return;
            }
            if let Err(fault) = result.unwrap_or_else(|error| Err(Fault::from_ask(&error))) {
                let trace = actor.trace_field();
                let fault = fault.one_line();
                tracing::info!(%job, trace, %host, fault, "the job returns to the master");
            }
            actor.place_again(ctx);
        });
    }

    /// Tells the host that the log has a change to the job.
    pub(super) fn notify_host_of_change(&self, host: NodeUuid) {
        let job = self.id;
        let attempt = self.attempt;
        let message = HostedJobChanged { job, attempt, revision: self.context.state().revision };
        let job_host = self.context.system.remote::<HostedJobChanged>(host.into(), job_host_path());
        if let Err(error) = job_host.tell(message) {
            // The job then returns to the master, which sees the change.
            tracing::debug!(
                %job,
                trace = self.trace_field(),
                %error,
                "could not notify the job's host"
            );
        }
    }

    /// Whether `attempt` is the current placement and runs on another node.
    fn is_delegated(&self, attempt: JobAttempt) -> bool {
        self.host.is_some()
            && self.attempt == attempt
            && matches!(self.master, MasterHandle::Local { .. })
    }

    pub(super) fn stale_attempt_fault(&self, attempt: JobAttempt) -> Fault {
        let text = format!("attempt {attempt} of job {} is over", self.id);
        Fault::new(FaultCode::StaleToken, text)
    }

    /// Returns the job to the master, which places it again.
    pub(super) fn return_to_master(&mut self, fault: Fault, ctx: &mut Context<Self>) {
        self.machine = None;
        self.report_end_to_host(Err(fault));
        ctx.stop();
    }

    /// On a host, makes `/job-host` answer the master's request with `result`.
    pub(super) fn report_end_to_host(&self, result: Result<(), Fault>) {
        let MasterHandle::Remote(hosted) = &self.master else { return };
        let placement = self.placement();
        if let Err(error) = hosted.host.act(move |host, _| host.finish(placement, result)) {
            // The master's request has then already failed with an unknown outcome.
            tracing::debug!(job = %self.id, trace = self.trace_field(), %error, "the host is gone");
        }
    }
}

impl Handler<CommitHosted> for JobActor {
    fn handle(
        &mut self,
        CommitHosted { attempt, facts }: CommitHosted,
        reply: Reply<Result<Revision, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if !self.is_delegated(attempt) {
            return reply.send(Err(self.stale_attempt_fault(attempt)));
        }
        let commit = self.master.commit(&self.context, self.placement(), facts);
        ctx.spawn_then(commit, |actor, committed, _| {
            reply.send(committed.map(|()| actor.context.state().revision));
        });
    }
}

impl Handler<AcquireHosted> for JobActor {
    fn handle(
        &mut self,
        AcquireHosted { attempt, priority, changes }: AcquireHosted,
        reply: Reply<Result<HostedLocks, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if !self.is_delegated(attempt) {
            return reply.send(Err(self.stale_attempt_fault(attempt)));
        }
        let acquired = self.master.acquire(&self.context, self.placement(), priority, changes);
        ctx.spawn_then(acquired, |actor, acquired, _| match acquired {
            Ok(granted) => {
                let revision = actor.context.state().revision;
                reply.send(granted.map(|held| HostedLocks { held, revision }));
            }
            // Dropping the reply tells the host that the outcome is unknown.
            Err(fault) => {
                let trace = actor.trace_field();
                let fault = fault.one_line();
                tracing::debug!(job = %actor.id, trace, fault, "no locks for another node");
            }
        });
    }
}

impl Handler<HostedJobUpdate> for JobActor {
    fn handle(
        &mut self,
        HostedJobUpdate { attempt, update }: HostedJobUpdate,
        reply: Reply<()>,
        _ctx: &mut Context<Self>,
    ) {
        if self.is_delegated(attempt) {
            self.notify_master(update);
        }
        reply.send(());
    }
}
