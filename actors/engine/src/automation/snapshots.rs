//! Decides which scheduled snapshots to take and which to remove.
//!
//! Nothing is remembered between calls. A scheduled snapshot is named after the time at which it
//! was due, so the configuration shows whether it exists, and the jobs show what is running or has
//! failed. A new master therefore continues where the previous one stopped.

use std::collections::BTreeMap;

use gantry_model::config::backups::BackupId;
use gantry_model::config::{Instance, Snapshot, SnapshotState};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::JobRecord;
use gantry_model::jobs::Origin;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{
    InstanceRemoveSnapshot, InstanceTakeSnapshot, JobStatus, NewJob, OpCode, OpCommon, OpRequest,
};
use gantry_model::reasons::Reason;
use gantry_model::schedule::ScheduleError;
use gantry_model::tasks::TaskKind;
use gantry_model::units::{Millis, Timestamp};

use super::problem::{TaskProblem, TaskSubject, TaskTrouble, is_late};
use crate::state::{ClusterState, busy_instances, has_active_snapshot_schedule};

/// The source in the reason trail of a scheduled job.
const SCHEDULE_SOURCE: &str = "gantry:snapshot-schedule";

/// Maximum number of unfinished scheduled jobs. More would take queue slots from other jobs.
const RUNNING_MAX: usize = 16;

/// Maximum number of those on one node. With more, a node that hangs would hold up the others.
const RUNNING_PER_NODE_MAX: usize = 2;

/// The pause after a failure. A shorter one would fill the job list; a longer one would leave an
/// instance without a snapshot for longer.
const RETRY_DELAY: Millis = Millis(10 * 60_000);

/// How late a snapshot must be to be reported. It waits for other jobs, such as a backup, so a
/// lower value would cause false alarms.
const OVERDUE_AFTER: Millis = Millis(60 * 60_000);

/// The latest jobs that the schedule has submitted for one instance. The two kinds are kept apart,
/// so that a snapshot that cannot be removed does not prevent new ones.
#[derive(Clone, Copy, Default)]
struct LatestJobs<'a> {
    take: Option<&'a JobRecord>,
    remove: Option<&'a JobRecord>,
}

fn latest_jobs(state: &ClusterState) -> BTreeMap<&InstanceName, LatestJobs<'_>> {
    let mut latest: BTreeMap<&InstanceName, LatestJobs<'_>> = BTreeMap::new();
    for job in state.jobs.values() {
        let job: &JobRecord = job;
        let Some(first) = job.ops.first() else { continue };
        if *job.origin() != Origin::SnapshotSchedule {
            continue;
        }
        match &first.input.op {
            OpCode::InstanceTakeSnapshot(op) => {
                latest.entry(&op.instance_name).or_default().take = Some(job);
            }
            OpCode::InstanceRemoveSnapshot(op) => {
                latest.entry(&op.instance_name).or_default().remove = Some(job);
            }
            _ => {}
        }
    }
    latest
}

fn has_failed(job: &JobRecord) -> bool {
    job.status().is_final() && job.status() != JobStatus::Success
}

fn may_follow(previous: Option<&JobRecord>, now: Timestamp) -> bool {
    previous.is_none_or(|job| {
        !has_failed(job) || job.end.unwrap_or(job.received).has_passed(RETRY_DELAY, now)
    })
}

/// What the schedule of one instance requires at the moment.
struct PendingWork<'a> {
    /// The name of the snapshot that is due and does not exist.
    missing: Option<String>,
    /// The oldest scheduled snapshot that is no longer kept.
    expired: Option<&'a Snapshot>,
}

/// The latest time until `at` at which a snapshot was due.
fn due_time(instance: &Instance, at: Timestamp) -> Result<Timestamp, ScheduleError> {
    let policy = &instance.settings.snapshots;
    match &policy.schedule {
        Some(schedule) => schedule.latest_until(at, &policy.time_zone),
        None => Ok(Timestamp::default()),
    }
}

fn pending_work(instance: &Instance, now: Timestamp) -> Result<PendingWork<'_>, ScheduleError> {
    let policy = &instance.settings.snapshots;
    let due_name = Snapshot::scheduled_name(due_time(instance, now)?);
    let scheduled = || instance.snapshots.iter().filter(|snapshot| snapshot.is_scheduled);
    let id = |snapshot: &Snapshot| BackupId(snapshot.ctime.0);
    let ready = scheduled().filter(|snapshot| snapshot.state == SnapshotState::Ready);
    let kept = policy.keep.select_kept(ready.map(id), &policy.time_zone)?;
    let expired = scheduled().find(|snapshot| match snapshot.state {
        SnapshotState::Incomplete => true,
        // After the clock was set back, the due one is not the latest, and would be taken forever.
        SnapshotState::Ready => !kept.contains(&id(snapshot)) && snapshot.name != due_name,
        SnapshotState::Reverting | SnapshotState::Unavailable => false,
    });
    let is_missing = scheduled().all(|snapshot| snapshot.name != due_name);
    Ok(PendingWork { missing: is_missing.then_some(due_name), expired })
}

/// Returns the snapshot that the instance's schedule removes next. There is none if the schedule is
/// not active or cannot be evaluated.
#[must_use]
pub fn next_expired_snapshot(instance: &Instance, now: Timestamp) -> Option<&Snapshot> {
    if !has_active_snapshot_schedule(instance) {
        return None;
    }
    pending_work(instance, now).ok()?.expired
}

fn next_opcode(instance: &Instance, latest: LatestJobs<'_>, now: Timestamp) -> Option<OpCode> {
    // `snapshot_schedule_problems` reports a schedule that cannot be evaluated.
    let PendingWork { missing, expired } = pending_work(instance, now).ok()?;
    let instance_name = instance.name.clone();
    if let Some(expired) = expired.filter(|_| may_follow(latest.remove, now)) {
        let snapshot_name = expired.name.clone();
        let op = InstanceRemoveSnapshot {
            instance_name,
            snapshot_name,
            ignore_failures: false,
            scheduled: true,
        };
        return Some(op.into());
    }
    let name = missing.filter(|_| may_follow(latest.take, now))?;
    Some(
        InstanceTakeSnapshot {
            instance_name,
            snapshot_name: Some(name),
            scheduled: true,
            with_memory: false,
        }
        .into(),
    )
}

fn find_problem<'a>(
    state: &'a ClusterState,
    instance: &'a Instance,
    now: Timestamp,
) -> Option<TaskProblem<'a>> {
    let subject = TaskSubject::Snapshot(&instance.name);
    let failure = |kind| {
        state.task_record(instance.uuid, kind, None).failure.as_ref().map(TaskTrouble::Failed)
    };
    let work = match pending_work(instance, now) {
        Ok(work) => work,
        Err(error) => {
            return Some(TaskProblem { subject, trouble: TaskTrouble::Unschedulable(error) });
        }
    };
    if let Some(trouble) = failure(TaskKind::Snapshot) {
        return Some(TaskProblem { subject, trouble });
    }
    // Starting the instance, setting its schedule and taking a snapshot all change `mtime`.
    let policy = &instance.settings.snapshots;
    if work.missing.is_some()
        && let Ok(due) = policy.schedule.as_ref()?.next_after(instance.mtime, &policy.time_zone)
        && is_late(due, OVERDUE_AFTER, now)
    {
        return Some(TaskProblem { subject, trouble: TaskTrouble::Overdue(due) });
    }
    let trouble = work.expired.and(failure(TaskKind::SnapshotRemoval))?;
    Some(TaskProblem { subject: TaskSubject::SnapshotRemoval(&instance.name), trouble })
}

impl ClusterState {
    /// Returns the jobs that snapshot schedules need now. The state must contain all accepted jobs
    /// from earlier calls.
    #[must_use]
    pub fn scheduled_snapshot_jobs(&self, now: Timestamp) -> Vec<NewJob> {
        let mut instances = self.instances_with_snapshot_schedule();
        if self.has_ended() || instances.is_empty() {
            return Vec::new();
        }
        let latest = latest_jobs(self);
        let busy = busy_instances(self);
        let mut running: BTreeMap<NodeUuid, usize> = BTreeMap::new();
        for (name, jobs) in &latest {
            let runs = jobs.take.into_iter().chain(jobs.remove).any(|job| !job.status().is_final());
            if runs && let Some(instance) = self.instance_by_name(name) {
                *running.entry(instance.primary).or_default() += 1;
            }
        }
        let n_free = RUNNING_MAX.saturating_sub(running.values().sum());
        let reason =
            vec![Reason::new(SCHEDULE_SOURCE, "the snapshot schedule of the instance", now)];
        let common = OpCommon { origin: Origin::SnapshotSchedule, reason, ..OpCommon::default() };
        // Those that have waited longest come first, so that frequent schedules starve nobody.
        instances.sort_by_key(|instance| instance.mtime);
        let mut jobs = Vec::new();
        for instance in instances {
            let n_on_node = running.entry(instance.primary).or_default();
            let is_full = jobs.len() >= n_free || *n_on_node >= RUNNING_PER_NODE_MAX;
            if is_full || busy.contains(&instance.name) {
                continue;
            }
            let previous = latest.get(&instance.name).copied().unwrap_or_default();
            if let Some(op) = next_opcode(instance, previous, now) {
                *n_on_node += 1;
                jobs.push(NewJob { ops: vec![OpRequest { op, common: common.clone() }] });
            }
        }
        jobs
    }

    pub(super) fn snapshot_schedule_problems(&self, now: Timestamp) -> Vec<TaskProblem<'_>> {
        let instances = self.instances_with_snapshot_schedule().into_iter();
        instances.filter_map(|instance| find_problem(self, instance, now)).collect()
    }
}
