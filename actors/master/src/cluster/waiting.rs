//! Lets clients wait for a job to change, without polling.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gantry_model::errors::Fault;
use gantry_model::ids::JobId;
use gantry_model::jobs::JobRecord;
use gantry_model::jobs::steps::StepAction;
use gantry_model::messages::{JOB_WAIT_MAX, JobChange, WaitJob, WaitReason};
use gantry_model::opcodes::JobStatus;
use gantry_runtime::{Context, Handler, Reply, TimerHandle};
use gantry_wire::NodeId;
use tokio::time::Instant;

use super::ClusterActor;
use super::archive::load_archived_job;
use super::query_pool::is_read_only;

type WaitReply = Reply<Result<JobChange, Fault>>;

/// Maximum number of waiting clients. Each costs about 100 bytes, and the limit allows a thousand
/// scripts with ten jobs each. Beyond it, requests are answered at once and the client retries.
const WAITERS_MAX: usize = 10_000;

/// Maximum number of waiting read-only clients, which leaves capacity for the others.
const READ_ONLY_WAITERS_MAX: usize = WAITERS_MAX / 2;

#[derive(Default)]
pub(super) struct Waiters {
    next_id: u64,
    n_read_only: usize,
    by_job: BTreeMap<JobId, BTreeMap<u64, Waiter>>,
    /// When each wait expires. All waits share one timer, because an actor with too many timers
    /// stops receiving messages.
    deadlines: BTreeSet<(Instant, JobId, u64)>,
    timer: Option<(Instant, TimerHandle)>,
}

struct Waiter {
    known: Option<JobStatus>,
    log_after: u64,
    deadline: Instant,
    is_read_only: bool,
    reply: WaitReply,
}

impl Waiters {
    fn has_capacity(&self, is_read_only: bool) -> bool {
        self.deadlines.len() < WAITERS_MAX
            && !(is_read_only && self.n_read_only >= READ_ONLY_WAITERS_MAX)
    }

    fn add(&mut self, job: JobId, waiter: Waiter) {
        let id = self.next_id;
        self.next_id += 1;
        self.n_read_only += usize::from(waiter.is_read_only);
        self.deadlines.insert((waiter.deadline, job, id));
        self.by_job.entry(job).or_default().insert(id, waiter);
    }

    /// Removes and returns the waiters of a job for which `is_due` is true.
    fn take(&mut self, job: JobId, is_due: impl Fn(&Waiter) -> bool) -> Vec<Waiter> {
        let Some(waiting) = self.by_job.remove(&job) else { return Vec::new() };
        let (due, rest): (BTreeMap<_, _>, BTreeMap<_, _>) =
            waiting.into_iter().partition(|(_, waiter)| is_due(waiter));
        if !rest.is_empty() {
            self.by_job.insert(job, rest);
        }
        for (id, waiter) in &due {
            self.n_read_only -= usize::from(waiter.is_read_only);
            self.deadlines.remove(&(waiter.deadline, job, *id));
        }
        due.into_values().collect()
    }
}

impl Handler<WaitJob> for ClusterActor {
    fn handle(&mut self, message: WaitJob, reply: WaitReply, ctx: &mut Context<Self>) {
        let WaitJob { job, known, log_after, wait } = message;
        let state = self.context.state();
        let Some(record) = state.jobs.get(&job) else {
            let context = self.context.clone();
            let slot = match self.query_pool.admit(ctx.delivery()) {
                Ok(slot) => slot,
                Err(fault) => return reply.send(Err(fault)),
            };
            let reading = async move {
                let _permit = slot.acquire().await;
                load_archived_job(&context, job).await
            };
            ctx.spawn_then(reading, move |actor, record, _| {
                reply.send(record.map(|record| actor.job_change(&record, log_after)));
            });
            return;
        };
        let changed = self.has_job_changed(record, known, log_after);
        let is_read_only = is_read_only(ctx.delivery());
        if changed || wait.0 == 0 || !self.waiters.has_capacity(is_read_only) {
            reply.send(Ok(self.job_change(record, log_after)));
            return;
        }
        // Reply shortly before the client times out, so that it gets "no change" and not an error.
        let deadline = Instant::now() + Duration::from(wait).min(JOB_WAIT_MAX);
        let waiter = Waiter { known, log_after, deadline, is_read_only, reply };
        self.waiters.add(job, waiter);
        self.arm_wait_timer(ctx);
    }
}

impl ClusterActor {
    pub(super) fn answer_waiters(&mut self, job: JobId) {
        if !self.waiters.by_job.contains_key(&job) {
            return;
        }
        let state = self.context.state();
        let Some(record) = state.jobs.get(&job) else { return };
        let mut waiters = std::mem::take(&mut self.waiters);
        let has_changed =
            |waiter: &Waiter| self.has_job_changed(record, waiter.known, waiter.log_after);
        for waiter in waiters.take(job, has_changed) {
            let change = self.job_change(record, waiter.log_after);
            waiter.reply.send(Ok(change));
        }
        self.waiters = waiters;
    }

    /// Sets the timer for the earliest deadline, at which its waiter is told that nothing changed.
    fn arm_wait_timer(&mut self, ctx: &mut Context<Self>) {
        let Some((earliest, ..)) = self.waiters.deadlines.first().copied() else { return };
        if self.waiters.timer.as_ref().is_some_and(|(at, _)| *at <= earliest) {
            return;
        }
        let wait = earliest.saturating_duration_since(Instant::now());
        let timer = ctx.after(wait, |actor, ctx| {
            actor.waiters.timer = None;
            actor.expire_waiters();
            actor.arm_wait_timer(ctx);
        });
        self.waiters.timer = Some((earliest, timer));
    }

    fn expire_waiters(&mut self) {
        let now = Instant::now();
        let state = self.context.state();
        while let Some((deadline, job, _)) = self.waiters.deadlines.first().copied() {
            if deadline > now {
                return;
            }
            let due = self.waiters.take(job, |waiter| waiter.deadline <= now);
            // The job was archived meanwhile. A retry is answered from the archive.
            let Some(record) = state.jobs.get(&job) else { continue };
            for waiter in due {
                let change = self.job_change(record, waiter.log_after);
                waiter.reply.send(Ok(change));
            }
        }
    }

    /// The current status of a job, even if it is not in the log.
    pub(super) fn status_of(&self, record: &JobRecord) -> JobStatus {
        let durable = record.status();
        if durable.is_final() {
            return durable;
        }
        self.live_statuses.get(&record.id).copied().unwrap_or(durable)
    }

    fn has_job_changed(
        &self,
        record: &JobRecord,
        known: Option<JobStatus>,
        log_after: u64,
    ) -> bool {
        let status = self.status_of(record);
        status.is_final() || known != Some(status) || record.log_serial() > log_after
    }

    pub(super) fn job_change(&self, record: &JobRecord, log_after: u64) -> JobChange {
        let log = record
            .ops
            .iter()
            .flat_map(|op| &op.log)
            .filter(|line| line.serial > log_after)
            .cloned()
            .collect();
        JobChange {
            status: self.status_of(record),
            log,
            fault: record.ops.iter().find_map(|op| op.fault.clone()),
            results: record.ops.iter().map(|op| op.result.clone().unwrap_or_default()).collect(),
            waits_for: self
                .disconnected_step_node(record)
                .or_else(|| self.wait_reasons.get(&record.id).cloned())
                .or_else(|| self.scheduler.hold_reason(record.id)),
        }
    }

    /// The node that must run the job's current step, if it is disconnected.
    fn disconnected_step_node(&self, record: &JobRecord) -> Option<WaitReason> {
        let op = record.ops.iter().find(|op| op.exec.is_some() && op.end.is_none())?;
        let step = op.steps.last().filter(|step| step.result.is_none())?;
        let StepAction::Call { node, .. } = &step.step.action else { return None };
        let id = NodeId::from(*node);
        let link = self.context.system.link()?;
        if link.is_connected(id) || *node == self.context.config.node {
            return None;
        }
        let name = self.context.state().name_of_node(*node);
        Some(WaitReason::Node { name })
    }
}
