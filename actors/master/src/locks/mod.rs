//! The lock actor (`/locks`), a thin shell around the lock table.
//!
//! It owns the table for one master term, and only job actors may request locks. It persists
//! nothing: the locks that protect committed changes are in the log, and a new leader restores them
//! before it grants any. If the actor fails, the master term ends.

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

/// Interval of the scan for convoys, and for ended jobs whose release was lost to a full mailbox.
/// Each scan visits all waiting jobs. A convoy lasts for up to two intervals.
const SCAN_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) type LockReply = Reply<Result<LocksGranted, Fault>>;

/// A request that has not been answered.
struct Request {
    reply: LockReply,
    since: Instant,
    /// The job's own priority.
    priority: i8,
    /// The request's priority in the lock table; see [`Convoys`].
    effective_priority: i8,
}

fn submitter(state: &ClusterState, job: JobId) -> Submitter {
    let first = state.jobs.get(&job).and_then(|record| record.ops.first());
    Submitter::from_first_op(first.map(|op| &op.input))
}

pub(crate) struct LockActor {
    context: MasterContext,
    table: LockTable,
    convoys: Convoys,
    waiting: BTreeMap<JobId, Request>,
    /// The waiting jobs that have given up their running slot.
    blocked: BTreeSet<JobId>,
    /// The cluster actor, which manages the running slots. It is spawned after this actor, so each
    /// job sets this field.
    pub(crate) cluster: Option<LocalRef<ClusterActor>>,
    clock: Clock,
    waits: Arc<LockWaits>,
    is_scan_scheduled: bool,
}

impl LockActor {
    /// Creates the actor with the locks that the log records for unfinished jobs.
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
            is_scan_scheduled: false,
        };
        let state = context.state();
        for (job, held) in &state.locks {
            let attempt = state.jobs.get(job).map(|job| job.attempt).unwrap_or_default();
            actor.restore_job(*job, attempt, held.as_ref().clone());
        }
        actor
    }

    /// Resets the locks of a newly placed job to those that the log records.
    pub(crate) fn restore_job(
        &mut self,
        job: JobId,
        attempt: JobAttempt,
        held: Vec<(LockName, LockMode)>,
    ) {
        let effects = self.table.step(LockEvent::Restore { job, attempt, held });
        self.apply_effects(effects);
    }

    /// Releases or downgrades some locks of a job. Its changes under them are committed.
    pub(crate) fn relax_locks(
        &mut self,
        job: JobId,
        attempt: JobAttempt,
        changes: Vec<(LockName, LockChange)>,
    ) {
        // A release never waits, so the priority is irrelevant.
        let event = LockEvent::Acquire { job, attempt, priority: 0, changes };
        let effects = self.table.step(event);
        self.apply_effects(effects);
    }

    /// Changes the priority of a job's pending request.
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
        // Apply the changes from the back of the queue, so that no job overtakes one that must
        // stay ahead of it.
        changes.sort_unstable();
        for (priority, job) in changes.into_iter().rev() {
            let effects = self.table.step(LockEvent::ChangePriority { job, priority });
            self.apply_effects(effects);
        }
    }

    /// Schedules periodic scans for ended jobs and convoys while any job is waiting.
    fn schedule_scan(&mut self, ctx: &mut Context<Self>) {
        if self.waiting.is_empty() || std::mem::replace(&mut self.is_scan_scheduled, true) {
            return;
        }
        ctx.spawn_then(tokio::time::sleep(SCAN_INTERVAL), |actor, (), ctx| {
            actor.is_scan_scheduled = false;
            actor.release_ended_jobs();
            actor.break_convoys();
            actor.schedule_scan(ctx);
        });
    }

    /// Releases the locks of blocking jobs that have already ended according to the log.
    fn release_ended_jobs(&mut self) {
        let state = self.context.state();
        let blockers = self.waiting.keys().flat_map(|job| self.table.blockers(*job));
        let ended: BTreeSet<JobId> =
            blockers.filter(|job| !state.unfinished.contains(job)).collect();
        for job in ended {
            // Usually the job's own release is merely on its way.
            tracing::info!(%job, "releasing the locks of a job that has ended");
            let effects = self.table.step(LockEvent::Release { job });
            self.apply_effects(effects);
        }
    }

    fn grant(&mut self, job: JobId, reply: LockReply, granted: LocksGranted) {
        let was_blocked = self.blocked.remove(&job);
        let Some(cluster) = self.cluster.as_ref().filter(|_| was_blocked) else {
            return reply.send(Ok(granted));
        };
        // If the answer is lost, the job is restarted and asks again.
        let _lost =
            cluster.act(move |cluster, ctx| cluster.on_job_unblocked(job, reply, granted, ctx));
    }

    fn apply_effects(&mut self, effects: Vec<LockEffect>) {
        for effect in effects {
            match effect {
                LockEffect::Granted { job, held, .. } => {
                    if let Some(Request { reply, since, .. }) = self.waiting.remove(&job) {
                        self.waits.record_grant(self.clock.now() - since);
                        self.grant(job, reply, LocksGranted { held });
                    }
                }
                LockEffect::Refused { job, reason, .. } => {
                    tracing::debug!(%job, %reason, "locks refused");
                    if let Some(Request { reply, .. }) = self.waiting.remove(&job) {
                        reply.send(Err(reason.to_fault()));
                    }
                }
                LockEffect::Waiting { job, blockers } => {
                    tracing::debug!(%job, ?blockers, "waiting for locks");
                    if let Some(cluster) = &self.cluster
                        && cluster.act(move |cluster, ctx| cluster.on_job_blocked(job, ctx)).is_ok()
                    {
                        self.blocked.insert(job);
                    }
                }
            }
        }
        self.waits.set_gauges(self.waiting.len(), self.table.n_held());
    }
}

impl Drop for LockActor {
    /// Resets the gauges at the end of the master term.
    fn drop(&mut self) {
        self.waits.set_gauges(0, 0);
    }
}

impl Actor for LockActor {
    const KIND: &'static str = "locks";

    fn protocol() -> Protocol<Self> {
        Protocol::new().on::<AcquireLocks>().on::<ReleaseLocks>().on::<QueryLocks>()
    }
}

impl Handler<AcquireLocks> for LockActor {
    fn handle(&mut self, message: AcquireLocks, reply: LockReply, ctx: &mut Context<Self>) {
        let AcquireLocks { job, attempt, priority, changes } = message;
        // The table forgets jobs without locks, so it would grant a late request from a stopped
        // actor, and nothing would ever release those locks.
        if let Err(fault) = self.context.state().check_attempt(job, attempt) {
            tracing::debug!(%job, %attempt, "a late request for locks");
            return reply.send(Err(fault));
        }
        let effective_priority =
            self.convoys.priority(job, &submitter(&self.context.state(), job), priority);
        let request = Request { reply, since: self.clock.now(), priority, effective_priority };
        // Any earlier request is from a stopped actor: a job has one request at a time.
        self.waiting.insert(job, request);
        let effects = self.table.step(LockEvent::Acquire {
            job,
            attempt,
            priority: effective_priority,
            changes,
        });
        self.apply_effects(effects);
        self.schedule_scan(ctx);
    }
}

impl Handler<ReleaseLocks> for LockActor {
    fn handle(&mut self, message: ReleaseLocks, reply: Reply<()>, _ctx: &mut Context<Self>) {
        self.waiting.remove(&message.job);
        self.blocked.remove(&message.job);
        let effects = self.table.step(LockEvent::Release { job: message.job });
        self.apply_effects(effects);
        reply.send(());
    }
}

impl Handler<QueryLocks> for LockActor {
    fn handle(&mut self, _: QueryLocks, reply: Reply<Vec<LockRow>>, _ctx: &mut Context<Self>) {
        reply.send(self.table.rows());
    }
}
