//! `/locks`: the lock actor, a thin shell around the lock table.
//!
//! Owns the table of one reign. Job actors ask it; nobody else may. It never persists anything:
//! what is held with effect is in the log, and a new leader restores it from there before it grants
//! anything. When it fails, it is restored the same way, and jobs that waited ask again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gantry_engine::jobs::Convoys;
use gantry_engine::locking::{LockEffect, LockEvent, LockTable};
use gantry_engine::state::{ClusterState, Submitter};
use gantry_model::errors::Fault;
use gantry_model::ids::{JobAttempt, JobId};
use gantry_model::jobs::locks::{LockChange, LockMode, LockName, LockRow};
use gantry_model::messages::{AcquireLocks, LocksGranted, QueryLocks, ReleaseLocks};
use gantry_runtime::{Actor, Clock, Context, Handler, LocalRef, Protocol, Reply};
use tokio::time::Instant;

use crate::cluster::ClusterActor;
use crate::context::MasterContext;
use crate::lock_waits::LockWaits;

/// The interval of the search for convoys, and for ended jobs whose release met a full mailbox.
/// Each search visits all jobs that wait; a convoy lasts for up to two intervals.
const LOOK_EVERY: Duration = Duration::from_millis(500);

pub(crate) type Answer = Reply<Result<LocksGranted, Fault>>;

/// A request that has not been answered.
struct Request {
    answer: Answer,
    since: Instant,
    /// The job's own priority.
    priority: i8,
    /// Its priority in the table; see [`Convoys`].
    effective_priority: i8,
}

fn submitter(state: &ClusterState, job: JobId) -> Submitter {
    let first = state.jobs.get(&job).and_then(|record| record.ops.first());
    Submitter::of(first.map(|op| &op.input))
}

pub(crate) struct LockActor {
    context: MasterContext,
    table: LockTable,
    convoys: Convoys,
    waiting: BTreeMap<JobId, Request>,
    /// Those of them that have given up their running slot.
    blocked: BTreeSet<JobId>,
    /// It has the slots. Each job names it, because it is made after this actor.
    pub(crate) cluster: Option<LocalRef<ClusterActor>>,
    clock: Clock,
    waits: Arc<LockWaits>,
    /// A look is due.
    is_looking: bool,
}

impl LockActor {
    /// A table in which every unfinished job holds what the log says.
    pub(crate) fn restore(context: &MasterContext) -> Self {
        let clock = context.system.platform().clock();
        let waits = &context.config.lock_waits;
        let mut actor = Self {
            context: context.clone(),
            table: LockTable::default(),
            convoys: Convoys::default(),
            waiting: BTreeMap::new(),
            blocked: BTreeSet::new(),
            cluster: None,
            clock: clock.clone(),
            waits: Arc::clone(waits),
            is_looking: false,
        };
        let state = context.state();
        for (job, held) in &state.locks {
            let attempt = state.jobs.get(job).map(|job| job.attempt).unwrap_or_default();
            actor.restore_job(*job, attempt, held.as_ref().clone());
        }
        actor
    }

    /// A job is placed anew and holds what the log says.
    pub(crate) fn restore_job(
        &mut self,
        job: JobId,
        attempt: JobAttempt,
        held: Vec<(LockName, LockMode)>,
    ) {
        let effects = self.table.step(LockEvent::Restore { job, attempt, held });
        self.tell(effects);
    }

    /// A job needs some of its locks no longer, or no longer alone. Its commit is behind us.
    pub(crate) fn give_up(
        &mut self,
        job: JobId,
        attempt: JobAttempt,
        changes: Vec<(LockName, LockChange)>,
    ) {
        // What is only released never waits, so the urgency means nothing.
        let event = LockEvent::Acquire { job, attempt, priority: 0, changes };
        let effects = self.table.step(event);
        self.tell(effects);
    }

    /// What a job waits for is urgent in another way (L63).
    pub(crate) fn change_priority(&mut self, job: JobId, priority: i8) {
        if let Some(request) = self.waiting.get_mut(&job) {
            request.priority = priority;
            self.apply_priorities();
        }
    }

    fn break_convoys(&mut self) {
        let state = self.context.state();
        self.convoys
            .update(&self.table, self.waiting.keys().copied(), |job| submitter(&state, job));
        self.apply_priorities();
    }

    fn apply_priorities(&mut self) {
        let state = self.context.state();
        let mut changes = Vec::new();
        for (job, request) in &mut self.waiting {
            let priority = self.convoys.priority(*job, &submitter(&state, *job), request.priority);
            if std::mem::replace(&mut request.effective_priority, priority) != priority {
                changes.push((priority, *job));
            }
        }
        // From the back of the queue, so that no job passes one that is to stay ahead of it.
        changes.sort_unstable();
        for (priority, job) in changes.into_iter().rev() {
            let effects = self.table.step(LockEvent::ChangePriority { job, priority });
            self.tell(effects);
        }
    }

    /// As long as somebody waits, jobs that have ended are looked for.
    fn look_later(&mut self, ctx: &mut Context<Self>) {
        if self.waiting.is_empty() || std::mem::replace(&mut self.is_looking, true) {
            return;
        }
        ctx.spawn_then(tokio::time::sleep(LOOK_EVERY), |actor, (), ctx| {
            actor.is_looking = false;
            actor.free_ended();
            actor.break_convoys();
            actor.look_later(ctx);
        });
    }

    /// Frees what jobs still have that have ended in the log.
    fn free_ended(&mut self) {
        let state = self.context.state();
        let in_the_way = self.waiting.keys().flat_map(|job| self.table.blockers(*job));
        let ended: BTreeSet<JobId> =
            in_the_way.filter(|job| !state.unfinished.contains(job)).collect();
        for job in ended {
            tracing::warn!(%job, "the job has ended, and its locks are released now");
            let effects = self.table.step(LockEvent::Release { job });
            self.tell(effects);
        }
    }

    fn grant(&mut self, job: JobId, answer: Answer, granted: LocksGranted) {
        let was_blocked = self.blocked.remove(&job);
        let Some(cluster) = self.cluster.as_ref().filter(|_| was_blocked) else {
            return answer.send(Ok(granted));
        };
        // If the answer is lost, the job is restarted and asks again.
        let _lost =
            cluster.act(move |cluster, ctx| cluster.job_unblocked(job, answer, granted, ctx));
    }

    fn tell(&mut self, effects: Vec<LockEffect>) {
        for effect in effects {
            match effect {
                LockEffect::Granted { job, held, .. } => {
                    if let Some(Request { answer, since, .. }) = self.waiting.remove(&job) {
                        self.waits.granted_after(self.clock.now() - since);
                        self.grant(job, answer, LocksGranted { held });
                    }
                }
                LockEffect::Refused { job, reason, .. } => {
                    tracing::debug!(%job, %reason, "locks refused");
                    if let Some(Request { answer, .. }) = self.waiting.remove(&job) {
                        answer.send(Err(reason.to_fault()));
                    }
                }
                LockEffect::Waiting { job, blockers } => {
                    tracing::debug!(%job, ?blockers, "waiting for locks");
                    if let Some(cluster) = &self.cluster
                        && cluster.act(move |cluster, ctx| cluster.job_blocked(job, ctx)).is_ok()
                    {
                        self.blocked.insert(job);
                    }
                }
            }
        }
        self.waits.stand(self.waiting.len(), self.table.n_held());
    }
}

impl Drop for LockActor {
    /// With the reign, or before it is made again.
    fn drop(&mut self) {
        self.waits.stand(0, 0);
    }
}

impl Actor for LockActor {
    const KIND: &'static str = "locks";

    fn protocol() -> Protocol<Self> {
        Protocol::new().on::<AcquireLocks>().on::<ReleaseLocks>().on::<QueryLocks>()
    }
}

impl Handler<AcquireLocks> for LockActor {
    fn handle(&mut self, message: AcquireLocks, reply: Answer, ctx: &mut Context<Self>) {
        let AcquireLocks { job, attempt, priority, changes } = message;
        // The table forgets who has nothing: a late request of an actor that is gone would be
        // granted, and nobody would ever give that up.
        if let Err(fault) = self.context.state().check_placement(job, attempt) {
            tracing::debug!(%job, %attempt, "a late request for locks");
            return reply.send(Err(fault));
        }
        let effective_priority =
            self.convoys.priority(job, &submitter(&self.context.state(), job), priority);
        let request =
            Request { answer: reply, since: self.clock.now(), priority, effective_priority };
        // The sender of an earlier one is gone: a job has one actor, which asks once.
        self.waiting.insert(job, request);
        let effects = self.table.step(LockEvent::Acquire {
            job,
            attempt,
            priority: effective_priority,
            changes,
        });
        self.tell(effects);
        self.look_later(ctx);
    }
}

impl Handler<ReleaseLocks> for LockActor {
    fn handle(&mut self, message: ReleaseLocks, reply: Reply<()>, _ctx: &mut Context<Self>) {
        self.waiting.remove(&message.job);
        self.blocked.remove(&message.job);
        let effects = self.table.step(LockEvent::Release { job: message.job });
        self.tell(effects);
        reply.send(());
    }
}

impl Handler<QueryLocks> for LockActor {
    fn handle(&mut self, _: QueryLocks, reply: Reply<Vec<LockRow>>, _ctx: &mut Context<Self>) {
        reply.send(self.table.rows());
    }
}
