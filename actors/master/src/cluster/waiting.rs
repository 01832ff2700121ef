//! Lets clients wait for a job to change, without polling.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gantry_model::errors::Fault;
use gantry_model::ids::JobId;
use gantry_model::jobs::steps::Act;
use gantry_model::jobs::{JobRecord, OpRecord};
use gantry_model::messages::{JobChange, WAIT_MAX, WaitJob, WaitReason};
use gantry_model::opcodes::JobStatus;
use gantry_runtime::{Context, Handler, Reply, TimerHandle};
use gantry_wire::NodeId;
use tokio::time::Instant;

use super::ClusterActor;
use super::archive::from_history;
use super::query_pool::is_looker;

type Answer = Reply<Result<JobChange, Fault>>;

/// Maximum number of waiting clients. Each costs about 100 bytes, and the limit allows a thousand
/// scripts with ten jobs each. Beyond it, requests are answered at once and the client retries.
const WAITERS_MAX: usize = 10_000;

/// Maximum number of waiting read-only clients, which leaves capacity for the others.
const LOOKERS_MAX: usize = WAITERS_MAX / 2;

#[derive(Default)]
pub(super) struct Waiters {
    next: u64,
    n_lookers: usize,
    by_job: BTreeMap<JobId, BTreeMap<u64, Waiter>>,
    /// When each wait expires. All share one timer: an actor with too many receives no messages.
    ends: BTreeSet<(Instant, JobId, u64)>,
    alarm: Option<(Instant, TimerHandle)>,
}

struct Waiter {
    known: Option<JobStatus>,
    log_after: u64,
    until: Instant,
    is_looker: bool,
    answer: Answer,
}

impl Waiters {
    fn has_room(&self, is_read_only: bool) -> bool {
        self.ends.len() < WAITERS_MAX && !(is_read_only && self.n_lookers >= LOOKERS_MAX)
    }

    fn add(&mut self, job: JobId, waiter: Waiter) {
        let id = self.next;
        self.next += 1;
        self.n_lookers += usize::from(waiter.is_looker);
        self.ends.insert((waiter.until, job, id));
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
            self.n_lookers -= usize::from(waiter.is_looker);
            self.ends.remove(&(waiter.until, job, *id));
        }
        due.into_values().collect()
    }
}

impl Handler<WaitJob> for ClusterActor {
    fn handle(&mut self, message: WaitJob, reply: Answer, ctx: &mut Context<Self>) {
        let WaitJob { job, known, log_after, wait } = message;
        let state = self.context.state();
        let Some(record) = state.jobs.get(&job) else {
            let context = self.context.clone();
            let slot = match self.questions.admit(ctx.delivery()) {
                Ok(slot) => slot,
                Err(fault) => return reply.send(Err(fault)),
            };
            let reading = async move {
                let _permit = slot.turn().await;
                from_history(&context, job).await
            };
            ctx.spawn_then(reading, move |actor, record, _| {
                reply.send(record.map(|record| actor.change(&record, log_after)));
            });
            return;
        };
        let changed = self.is_news(record, known, log_after);
        let is_read_only = is_looker(ctx.delivery());
        if changed || wait.0 == 0 || !self.waiters.has_room(is_read_only) {
            reply.send(Ok(self.change(record, log_after)));
            return;
        }
        // Reply shortly before the client times out, so that it gets "no change" and not an error.
        let until = Instant::now() + Duration::from(wait).min(WAIT_MAX);
        let waiter = Waiter { known, log_after, until, is_looker: is_read_only, answer: reply };
        self.waiters.add(job, waiter);
        self.set_alarm(ctx);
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
        let has_changed = |waiter: &Waiter| self.is_news(record, waiter.known, waiter.log_after);
        for waiter in waiters.take(job, has_changed) {
            let change = self.change(record, waiter.log_after);
            waiter.answer.send(Ok(change));
        }
        self.waiters = waiters;
    }

    /// Sets the timer for the earliest deadline, at which its waiter is told that nothing changed.
    fn set_alarm(&mut self, ctx: &mut Context<Self>) {
        let Some((earliest, ..)) = self.waiters.ends.first().copied() else { return };
        if self.waiters.alarm.as_ref().is_some_and(|(at, _)| *at <= earliest) {
            return;
        }
        let wait = earliest.saturating_duration_since(Instant::now());
        let timer = ctx.after(wait, |actor, ctx| {
            actor.waiters.alarm = None;
            actor.end_waits();
            actor.set_alarm(ctx);
        });
        self.waiters.alarm = Some((earliest, timer));
    }

    fn end_waits(&mut self) {
        let now = Instant::now();
        let state = self.context.state();
        while let Some((deadline, job, _)) = self.waiters.ends.first().copied() {
            if deadline > now {
                return;
            }
            let due = self.waiters.take(job, |waiter| waiter.until <= now);
            // The job was archived meanwhile. A retry is answered from the archive.
            let Some(record) = state.jobs.get(&job) else { continue };
            for waiter in due {
                let change = self.change(record, waiter.log_after);
                waiter.answer.send(Ok(change));
            }
        }
    }

    /// The current status of a job, even if it is not in the log.
    pub(super) fn status_of(&self, record: &JobRecord) -> JobStatus {
        let durable = record.status();
        if durable.is_final() {
            return durable;
        }
        self.live.get(&record.id).copied().unwrap_or(durable)
    }

    fn is_news(&self, record: &JobRecord, known: Option<JobStatus>, log_after: u64) -> bool {
        let status = self.status_of(record);
        status.is_final() || known != Some(status) || record.log_serial() > log_after
    }

    fn change(&self, record: &JobRecord, log_after: u64) -> JobChange {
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
            fault: record.ops.iter().find_map(fault_of),
            results: record.ops.iter().map(|op| op.result.clone().unwrap_or_default()).collect(),
            waits_for: self
                .silent_node(record)
                .or_else(|| self.waits.get(&record.id).cloned())
                .or_else(|| self.scheduler.hold_reason(record.id)),
        }
    }

    /// The node that must run the job's current step, if it is disconnected.
    fn silent_node(&self, record: &JobRecord) -> Option<WaitReason> {
        let op = record.ops.iter().find(|op| op.exec.is_some() && op.end.is_none())?;
        let step = op.steps.last().filter(|step| step.result.is_none())?;
        let Act::Call { node, .. } = &step.step.act else { return None };
        let id = NodeId::from(*node);
        let link = self.context.system.link()?;
        if link.is_connected(id) || *node == self.context.config.node {
            return None;
        }
        let name = self.context.state().name_of_node(*node);
        Some(WaitReason::Node { name })
    }
}

/// The fault of an opcode, marked as a prerequisite failure if execution had not started.
fn fault_of(op: &OpRecord) -> Option<Fault> {
    let fault = op.fault.clone()?;
    Some(Fault { prerequisite: op.exec.is_none(), ..fault })
}
