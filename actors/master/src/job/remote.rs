//! The master's part of a job that another node carries out: see [`crate::job::hosting`].

use std::time::Duration;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobAttempt, NodeUuid, Revision};
use gantry_runtime::{AskOptions, Context, Handler, Reply};
use gantry_wire::{SpanId, TraceContext};

use super::{JobActor, Side};
use crate::job::hosting::{
    AcquireHosted, CommitHosted, HostJob, HostedLocks, TellHosted, TouchHosted, job_host_path,
};

/// How long another node may have a job. Then it is placed anew, which changes nothing for what it
/// is doing; higher than the longest wait for locks.
const AWAY_MAX: Duration = Duration::from_secs(14 * 24 * 3600);

impl JobActor {
    /// Has another node carry the job out, and sees to it again when that is over.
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
        let hosts = self.context.system.remote::<HostJob>(host.into(), job_host_path());
        ctx.spawn_then(hosts.ask_with(message, options), move |actor, over, ctx| {
            if actor.attempt != attempt {
                return;
            }
            if let Err(fault) = over.unwrap_or_else(|error| Err(Fault::from_ask(&error))) {
                let trace = actor.shown();
                let fault = fault.one_line();
                tracing::info!(%job, trace, %host, fault, "the job returns to the master");
            }
            actor.place_again(ctx);
        });
    }

    /// The log has something new of the job: its actor is to look.
    pub(super) fn touch_host(&self, host: NodeUuid) {
        let job = self.id;
        let attempt = self.attempt;
        let message = TouchHosted { job, attempt, revision: self.context.state().revision };
        let hosts = self.context.system.remote::<TouchHosted>(host.into(), job_host_path());
        if let Err(error) = hosts.tell(message) {
            // It will come back then, and be looked at here.
            tracing::debug!(%job, trace = self.shown(), %error, "could not notify the job's host");
        }
    }

    /// Whether what another node says of the job still counts.
    fn is_away(&self, attempt: JobAttempt) -> bool {
        self.host.is_some() && self.attempt == attempt && matches!(self.side, Side::Master { .. })
    }

    pub(super) fn is_over(&self, attempt: JobAttempt) -> Fault {
        let text = format!("attempt {attempt} of job {} is over", self.id);
        Fault::new(FaultCode::StaleToken, text)
    }

    /// The job goes back to the master, which places it anew.
    pub(super) fn give_back(&mut self, fault: Fault, ctx: &mut Context<Self>) {
        self.machine = None;
        self.tell_host(Err(fault));
        ctx.stop();
    }

    /// Tells the asker, on a host, that this is over.
    pub(super) fn tell_host(&self, end: Result<(), Fault>) {
        let Side::Host(hosted) = &self.side else { return };
        let placement = self.placement();
        if let Err(error) = hosted.host.act(move |host, _| host.over(placement, end)) {
            // Then the asker has been told that nobody knows.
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
            // Unanswered, it is as unknown there as it is here.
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
