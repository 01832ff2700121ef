//! The master's proxy for a job that runs on another node; see [`crate::job::hosting`].

use std::time::Duration;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobAttempt, NodeUuid, Revision};
use gantry_runtime::{AskOptions, Context, Handler, Reply};
use gantry_wire::{SpanId, TraceContext};

use super::{JobActor, Side};
use crate::job::hosting::{
    AcquireHosted, CommitHosted, HostJob, HostedLocks, TellHosted, TouchHosted, job_host_path,
};

/// How long another node may run a job. The job is then placed again and resumes where it was. This
/// is longer than the lock timeout.
const AWAY_MAX: Duration = Duration::from_secs(14 * 24 * 3600);

impl JobActor {
    /// Asks `host` to run the job, and takes the job back when the host replies or fails.
    pub(super) fn send_away(
        &mut self,
        host: NodeUuid,
        revision: Revision,
        ctx: &mut Context<Self>,
    ) {
        let job = self.id;
        let attempt = self.attempt;
        let reign = self.context.reign;
        let master = self.context.config.node;
        let message = HostJob { job, attempt, reign, master, revision };
        let parent = SpanId(job.0);
        let options = AskOptions {
            trace: self.trace.map(|trace| TraceContext { trace, parent }),
            ..AskOptions::within(AWAY_MAX)
        };
        let job_host = self.context.system.remote::<HostJob>(host.into(), job_host_path());
        ctx.spawn_then(job_host.ask_with(message, options), move |actor, result, ctx| {
            if actor.attempt != attempt {
                return;
            }
            if let Err(fault) = result.unwrap_or_else(|error| Err(Fault::from_ask(&error))) {
                let trace = actor.shown();
                let fault = fault.one_line();
                tracing::info!(%job, trace, %host, fault, "the job returns to the master");
            }
            actor.place_again(ctx);
        });
    }

    /// Tells the host that the log has a change to the job.
    pub(super) fn touch_host(&self, host: NodeUuid) {
        let job = self.id;
        let attempt = self.attempt;
        let message = TouchHosted { job, attempt, revision: self.context.state().revision };
        let job_host = self.context.system.remote::<TouchHosted>(host.into(), job_host_path());
        if let Err(error) = job_host.tell(message) {
            // The job then returns to the master, which sees the change.
            tracing::debug!(%job, trace = self.shown(), %error, "could not notify the job's host");
        }
    }

    /// Whether `attempt` is the current placement and runs on another node.
    fn is_away(&self, attempt: JobAttempt) -> bool {
        self.host.is_some() && self.attempt == attempt && matches!(self.side, Side::Master { .. })
    }

    pub(super) fn is_over(&self, attempt: JobAttempt) -> Fault {
        let text = format!("attempt {attempt} of job {} is over", self.id);
        Fault::new(FaultCode::StaleToken, text)
    }

    /// Returns the job to the master, which places it again.
    pub(super) fn give_back(&mut self, fault: Fault, ctx: &mut Context<Self>) {
        self.machine = None;
        self.tell_host(Err(fault));
        ctx.stop();
    }

    /// On a host, makes `/job-host` answer the master's request with `result`.
    pub(super) fn tell_host(&self, result: Result<(), Fault>) {
        let Side::Host(hosted) = &self.side else { return };
        let placement = self.placement();
        if let Err(error) = hosted.host.act(move |host, _| host.over(placement, result)) {
            // The master's request has then already failed with an unknown outcome.
            tracing::debug!(job = %self.id, trace = self.shown(), %error, "the host is gone");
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
        if !self.is_away(attempt) {
            return reply.send(Err(self.is_over(attempt)));
        }
        let commit = self.side.commit(&self.context, self.placement(), facts);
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
        if !self.is_away(attempt) {
            return reply.send(Err(self.is_over(attempt)));
        }
        let acquired = self.side.acquire(&self.context, self.placement(), priority, changes);
        ctx.spawn_then(acquired, |actor, acquired, _| match acquired {
            Ok(granted) => {
                let revision = actor.context.state().revision;
                reply.send(granted.map(|held| HostedLocks { held, revision }));
            }
            // Dropping the reply tells the host that the outcome is unknown.
            Err(fault) => {
                let trace = actor.shown();
                let fault = fault.one_line();
                tracing::debug!(job = %actor.id, trace, fault, "no locks for another node");
            }
        });
    }
}

impl Handler<TellHosted> for JobActor {
    fn handle(
        &mut self,
        TellHosted { attempt, news }: TellHosted,
        reply: Reply<()>,
        _ctx: &mut Context<Self>,
    ) {
        if self.is_away(attempt) {
            self.tell(news);
        }
        reply.send(());
    }
}
