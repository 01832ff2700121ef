//! Decides when the rounds of asynchronous replicas run.
//!
//! Nothing is remembered between calls: the recovery points and the task records show what is due.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::config::Instance;
use gantry_model::ids::{JobId, NodeUuid};
use gantry_model::jobs::{JobRecord, Origin};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{InstanceReplicate, JobStatus, NewJob, OpCode, OpCommon, OpRequest};
use gantry_model::reasons::Reason;
use gantry_model::tasks::{TaskFailure, TaskKind};
use gantry_model::units::{Millis, Timestamp};

use super::problem::{TaskProblem, TaskSubject, TaskTrouble, is_late};
use crate::query::ObservedState;
use crate::state::{ClusterState, busy_instances};

/// The source in the reason trail of a scheduled round.
const SCHEDULE_SOURCE: &str = "gantry:replication";

/// Maximum number of unfinished scheduled rounds. More would take queue slots from other jobs.
const RUNNING_MAX: usize = 8;

/// Maximum number of those that one node sends or receives. With more, a node that hangs would hold
/// up the others.
const RUNNING_PER_NODE_MAX: usize = 3;

/// The delay after a failure doubles up to these. Shorter ones would fill the job list during an
/// outage; longer ones would leave the replica behind after it.
const RETRY_DELAY_INITIAL: Millis = Millis(10_000);
const RETRY_DELAY_MAX: Millis = Millis(5 * 60_000);

/// A replica is reported when it is late by its interval, and at least by this. A round waits for
/// other jobs and takes time itself, so a lower value would cause false alarms.
const OVERDUE_AFTER_MIN: Millis = Millis(2 * 60_000);

/// How long a round may keep another job of its instance waiting. With a lower value, frequent jobs
/// would let no round finish.
const BLOCKING_TIME_MAX: Millis = Millis(10_000);

/// A successful round is dropped from the job list after this time, so that it hides no other job.
const LISTED_FOR: Millis = Millis(10_000);

/// What the master must do for the replicas now.
#[derive(Debug, Default)]
pub struct ReplicationEffects {
    /// The rounds to submit.
    pub jobs: Vec<NewJob>,
    /// The rounds to cancel, because another job waits for their instance.
    pub to_cancel: Vec<JobId>,
    /// The successful rounds to archive.
    pub to_archive: Vec<JobId>,
}

fn instance_of_round(job: &JobRecord) -> Option<&InstanceName> {
    match (job.origin(), &job.ops.first()?.input.op) {
        (Origin::Replication, OpCode::InstanceReplicate(op)) => Some(&op.instance_name),
        _ => None,
    }
}

fn may_retry(failure: &TaskFailure, now: Timestamp) -> bool {
    let factor = 2_u64.saturating_pow(failure.n_attempts.saturating_sub(1));
    let delay = Millis(RETRY_DELAY_INITIAL.0.saturating_mul(factor)).min(RETRY_DELAY_MAX);
    failure.last_at.has_passed(delay, now)
}

impl ClusterState {
    /// Returns what the replicas need now. The state must contain all accepted jobs from earlier
    /// calls.
    #[must_use]
    pub fn replication_effects(
        &self,
        observed: &ObservedState,
        now: Timestamp,
    ) -> ReplicationEffects {
        let instances = self.instances_with_async_replica();
        if self.has_ended() || instances.is_empty() {
            return ReplicationEffects::default();
        }
        let is_old = |job: &JobRecord| {
            job.status() == JobStatus::Success
                && job.end.is_some_and(|end| end.has_passed(LISTED_FOR, now))
        };
        let rounds = self.jobs.values().filter(|job| *job.origin() == Origin::Replication);
        ReplicationEffects {
            jobs: self.due_rounds(instances, observed, now),
            to_cancel: self.blocking_rounds(now),
            to_archive: rounds.filter(|job| is_old(job)).map(|job| job.id).collect(),
        }
    }

    fn unfinished_jobs(&self) -> impl Iterator<Item = &JobRecord> {
        self.unfinished.iter().filter_map(|id| self.jobs.get(id)).map(AsRef::as_ref)
    }

    /// When the next round is due; `None` without a replica.
    fn next_round(&self, instance: &Instance) -> Option<Timestamp> {
        let interval = instance.async_replica.as_ref()?.interval;
        let Some(point) = self.recovery_point(instance) else { return Some(Timestamp::default()) };
        if self.is_replica_current(instance) {
            return self.next_replica_comparison(instance);
        }
        Some(Timestamp(point.at.0 + interval.0 * 1_000))
    }

    /// Whether both nodes answer, and the guest is as it should be. The round after a crash
    /// compares all blocks, which must not delay the restart.
    fn is_ready_for_round(&self, instance: &Instance, observed: &ObservedState) -> bool {
        let report_of = |node| {
            let is_online = self.nodes.get(&node).is_some_and(|node| !node.offline);
            observed.node(node).filter(|report| is_online && report.connected)
        };
        let Some(primary) = report_of(instance.primary) else { return false };
        let guest = primary.guests.get(&instance.uuid);
        instance.replica_node().and_then(report_of).is_some()
            && (guest.is_some_and(|guest| !guest.state.has_ended()) || !self.should_run(instance))
    }

    fn due_rounds(
        &self,
        mut instances: Vec<&Instance>,
        observed: &ObservedState,
        now: Timestamp,
    ) -> Vec<NewJob> {
        instances.retain(|instance| {
            let record = self.task_record(instance.uuid, TaskKind::Replication, None);
            self.next_round(instance).is_some_and(|due| due <= now)
                && record.failure.as_ref().is_none_or(|failure| may_retry(failure, now))
                && self.is_ready_for_round(instance, observed)
        });
        if instances.is_empty() {
            return Vec::new();
        }
        instances.sort_by_key(|instance| self.next_round(instance));
        let nodes_of =
            |instance: &Instance| instance.replica_node().into_iter().chain([instance.primary]);
        let running: Vec<_> = self.unfinished_jobs().filter_map(instance_of_round).collect();
        let mut load: BTreeMap<NodeUuid, usize> = BTreeMap::new();
        for instance in running.iter().filter_map(|name| self.instance_by_name(name)) {
            nodes_of(instance).for_each(|node| *load.entry(node).or_default() += 1);
        }
        let busy = busy_instances(self);
        let reason = vec![Reason::new(SCHEDULE_SOURCE, "the replica of the instance", now)];
        let common = OpCommon { origin: Origin::Replication, reason, ..OpCommon::default() };
        let mut jobs = Vec::new();
        for instance in instances.into_iter().filter(|instance| !busy.contains(&instance.name)) {
            let has_room = running.len() + jobs.len() < RUNNING_MAX
                && nodes_of(instance).all(|node| load.get(&node) < Some(&RUNNING_PER_NODE_MAX));
            if has_room {
                nodes_of(instance).for_each(|node| *load.entry(node).or_default() += 1);
                let op = InstanceReplicate { instance_name: instance.name.clone(), full: false };
                jobs.push(NewJob {
                    ops: vec![OpRequest { op: op.into(), common: common.clone() }],
                });
            }
        }
        jobs
    }

    /// A round that compares whole disks can take hours, and nobody wants to wait for that.
    fn blocking_rounds(&self, now: Timestamp) -> Vec<JobId> {
        let is_long = |job: &&JobRecord| job.received.has_passed(BLOCKING_TIME_MAX, now);
        let (rounds, others): (Vec<_>, Vec<_>) = self
            .unfinished_jobs()
            .filter(is_long)
            .partition(|job| instance_of_round(job).is_some());
        if rounds.is_empty() {
            return Vec::new();
        }
        let mut awaited = BTreeSet::new();
        for op in
            others.iter().flat_map(|job| &job.ops).filter(|op| op.status == JobStatus::Waiting)
        {
            let mut op = op.input.op.clone();
            awaited.extend(op.referenced_names().instances.into_iter().map(|name| name.clone()));
        }
        let blocks = |job: &&JobRecord| {
            !job.cancel && instance_of_round(job).is_some_and(|name| awaited.contains(name))
        };
        rounds.into_iter().filter(blocks).map(|job| job.id).collect()
    }

    pub(super) fn replica_problems(&self, now: Timestamp) -> Vec<TaskProblem<'_>> {
        let instances = self.instances_with_async_replica().into_iter();
        instances.filter_map(|instance| self.replica_problem(instance, now)).collect()
    }

    fn replica_problem<'a>(
        &'a self,
        instance: &'a Instance,
        now: Timestamp,
    ) -> Option<TaskProblem<'a>> {
        let grace = instance.async_replica.as_ref()?.interval.max(OVERDUE_AFTER_MIN);
        let mut due = self.next_round(instance)?;
        // There was nothing to send before the instance got its replica, or was started again.
        if self.recovery_point(instance).is_none_or(|point| point.stopped_in.is_some()) {
            due = due.max(instance.mtime);
        }
        let trouble = match &self.task_record(instance.uuid, TaskKind::Replication, None).failure {
            _ if !is_late(due, grace, now) => return None,
            Some(failure) => TaskTrouble::Failed(failure),
            None => TaskTrouble::Overdue(due),
        };
        Some(TaskProblem { subject: TaskSubject::Replica(&instance.name), trouble })
    }
}
