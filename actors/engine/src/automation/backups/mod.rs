//! The scheduled backup rounds of repositories.
//!
//! A round backs up each instance once, a few at a time, or copies another repository. Then it
//! prunes. Only the end of a round is logged. A new master works out the remainder from the jobs,
//! and at worst repeats a backup.
//!
//! Only the master evaluates schedules. The log contains the resulting times, so applying it needs
//! no time zone.

pub(crate) mod drills;

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::config::Instance;
use gantry_model::config::backups::{Repository, RepositoryChange};
use gantry_model::config::disks::DiskKind;
use gantry_model::config::drills::is_drill_copy;
use gantry_model::config::qualification::is_test_guest;
use gantry_model::jobs::JobRecord;
use gantry_model::jobs::Origin;
use gantry_model::names::{InstanceName, RepositoryName};
use gantry_model::opcodes::{
    BackupCopy, BackupCreate, BackupPrune, NewJob, OpCode, OpCommon, OpRequest,
};
use gantry_model::reasons::Reason;
use gantry_model::schedule::ScheduleError;
use gantry_model::tasks::TaskKind;
use gantry_model::units::Timestamp;

use crate::state::ClusterState;

/// The source in the reason trail of a scheduled job.
const SCHEDULE_SOURCE: &str = "gantry:backup-schedule";

/// Maximum number of concurrent scheduled backups, each on a different node. More would take queue
/// slots from other jobs.
const RUNNING_MAX: usize = 4;

/// Tracks the backup rounds that are in progress.
#[derive(Default)]
pub struct BackupScheduler {
    rounds: BTreeMap<RepositoryName, Round>,
    /// The errors of the previous step, so that each is reported only once.
    errors: BTreeMap<RepositoryName, ScheduleError>,
}

/// What the master must do after a step of the [`BackupScheduler`].
#[derive(Debug, Default)]
pub struct BackupEffects {
    /// The jobs to submit.
    pub jobs: Vec<NewJob>,
    /// The changes that record the ends of rounds.
    pub ends: Vec<RepositoryChange>,
    /// Schedules that cannot be evaluated and have not been reported yet. They start no rounds.
    pub new_errors: BTreeMap<RepositoryName, ScheduleError>,
}

struct Round {
    due: Timestamp,
    /// Instances whose backup job has been seen. A long round may outlive the archival of its jobs.
    submitted: BTreeSet<InstanceName>,
    /// The same for the job of a copy.
    has_copied: bool,
}

/// If the schedule submitted this job, returns its opcode and the due time of its round.
fn scheduled_opcode(job: &JobRecord) -> Option<(&OpCode, Timestamp)> {
    let Origin::BackupSchedule { due } = job.origin() else { return None };
    Some((&job.ops.first()?.input.op, *due))
}

/// The unfinished jobs of the schedules of all repositories, each with its opcode.
pub(super) fn unfinished_scheduled_jobs(
    state: &ClusterState,
) -> impl Iterator<Item = (&JobRecord, &OpCode)> {
    let jobs = state.unfinished.iter().filter_map(|id| state.jobs.get(id));
    jobs.filter_map(|job| Some((job.as_ref(), scheduled_opcode(job)?.0)))
}

pub(super) fn scheduled_job(op: OpCode, repository: &Repository, due: Timestamp) -> NewJob {
    let text = format!("the schedule of repository {}", repository.name);
    let reason = vec![Reason::new(SCHEDULE_SOURCE, text, due)];
    let common = OpCommon { origin: Origin::BackupSchedule { due }, reason, ..OpCommon::default() };
    NewJob { ops: vec![OpRequest { op, common }] }
}

pub(super) fn is_covered(instance: &Instance, repository: &Repository) -> bool {
    let has_data =
        instance.disks.is_empty() || instance.disk_template.rules().kind != DiskKind::Fake;
    has_data
        && repository.copy_of.is_none()
        && !is_drill_copy(instance)
        && !is_test_guest(instance)
        && instance.forthcoming.is_none()
        && instance.deleted.is_none()
        && repository.tag.as_ref().is_none_or(|tag| instance.tags.contains(tag))
}

impl ClusterState {
    /// The number of instances that a round of this repository backs up.
    #[must_use]
    pub fn count_covered(&self, repository: &Repository) -> usize {
        self.instances.values().filter(|instance| is_covered(instance, repository)).count()
    }
}

impl BackupScheduler {
    /// Starts and continues the rounds that are due. `state` must contain all accepted jobs from
    /// earlier calls.
    pub fn step(&mut self, state: &ClusterState, now: Timestamp) -> BackupEffects {
        self.rounds.retain(|name, round| {
            let repository = state.repositories.get(name);
            repository.is_some_and(|repository| {
                repository.schedule.is_some() && repository.done_until < round.due
            })
        });
        let reported = std::mem::take(&mut self.errors);
        let mut effects = BackupEffects::default();
        for repository in state.repositories.values() {
            let name = &repository.name;
            let due = match repository.due_round(now) {
                Ok(Some(due)) => due,
                Ok(None) => {
                    if repository.schedule.is_some() {
                        effects.jobs.extend(retry_jobs(state, repository, now));
                    }
                    continue;
                }
                Err(error) => {
                    if reported.get(name) != Some(&error) {
                        effects.new_errors.insert(name.clone(), error.clone());
                    }
                    self.errors.insert(name.clone(), error);
                    continue;
                }
            };
            let new = || Round { due, submitted: BTreeSet::new(), has_copied: false };
            let round = self.rounds.entry(name.clone()).or_insert_with(new);
            if round.step(state, repository, &mut effects.jobs) {
                effects.ends.push(RepositoryChange::RoundEnded(name.clone(), round.due));
            }
        }
        drills::step(state, now, &mut effects);
        effects
    }
}

impl Round {
    /// Adds the next jobs to `jobs`. Returns whether the round has ended.
    fn step(
        &mut self,
        state: &ClusterState,
        repository: &Repository,
        jobs: &mut Vec<NewJob>,
    ) -> bool {
        let name = Some(repository.name.clone());
        let mut busy_nodes = BTreeSet::new();
        let mut n_running = 0;
        for (id, record) in &state.jobs {
            match scheduled_opcode(record) {
                Some((OpCode::BackupCreate(op), due)) if op.repository == name => {
                    if due == self.due {
                        self.submitted.insert(op.instance_name.clone());
                    }
                    if state.unfinished.contains(id) {
                        n_running += 1;
                        busy_nodes.extend(
                            state
                                .instance_by_name(&op.instance_name)
                                .map(|instance| instance.primary),
                        );
                    }
                }
                Some((OpCode::BackupCopy(op), due)) if op.repository == repository.name => {
                    self.has_copied |= due == self.due;
                    n_running += usize::from(state.unfinished.contains(id));
                }
                Some((OpCode::BackupPrune(op), due))
                    if op.repository == name && due == self.due =>
                {
                    return true;
                }
                _ => {}
            }
        }
        let covered = state.instances.values().filter(|instance| is_covered(instance, repository));
        for instance in covered.filter(|instance| !self.submitted.contains(&instance.name)) {
            if n_running < RUNNING_MAX && busy_nodes.insert(instance.primary) {
                n_running += 1;
                jobs.push(backup_job(instance, repository, self.due));
            }
        }
        if n_running == 0 && repository.copy_of.is_some() && !self.has_copied {
            jobs.push(copy_job(repository, self.due));
        } else if n_running == 0 {
            jobs.push(prune_job(repository, self.due));
        }
        false
    }
}

fn backup_job(instance: &Instance, repository: &Repository, due: Timestamp) -> NewJob {
    let instance_name = instance.name.clone();
    let op = BackupCreate {
        instance_name,
        repository: Some(repository.name.clone()),
        full: false,
        protect: false,
    };
    scheduled_job(op.into(), repository, due)
}

fn copy_job(repository: &Repository, due: Timestamp) -> NewJob {
    let op = BackupCopy { repository: repository.name.clone(), source: None };
    scheduled_job(op.into(), repository, due)
}

fn prune_job(repository: &Repository, due: Timestamp) -> NewJob {
    let op = BackupPrune {
        repository: Some(repository.name.clone()),
        instance_name: None,
        backups: Vec::new(),
        scheduled: true,
    };
    scheduled_job(op.into(), repository, due)
}

/// Returns the jobs that repeat what has failed. They count as part of the last finished round, and
/// run only between rounds, so that they cannot keep a round from ending.
fn retry_jobs(state: &ClusterState, repository: &Repository, now: Timestamp) -> Vec<NewJob> {
    let name = Some(&repository.name);
    let mut busy_nodes = BTreeSet::new();
    for (_, op) in unfinished_scheduled_jobs(state) {
        match op {
            OpCode::BackupCreate(op) if op.repository.as_ref() == name => {
                let instance = state.instance_by_name(&op.instance_name);
                busy_nodes.extend(instance.map(|instance| instance.primary));
            }
            OpCode::BackupPrune(op) if op.repository.as_ref() == name => return Vec::new(),
            OpCode::BackupCopy(op) if op.repository == repository.name => return Vec::new(),
            _ => {}
        }
    }
    // The prune comes first, because one that was interrupted makes all backups fail.
    let tasks = state.repository_tasks.get(&repository.name);
    let failed_prune = tasks.and_then(|tasks| tasks.prune.failure.as_ref());
    if failed_prune.is_some_and(|failure| failure.is_retry_due(now)) {
        return vec![prune_job(repository, repository.done_until)];
    }
    let failed_copy = tasks.and_then(|tasks| tasks.copy.failure.as_ref());
    if repository.copy_of.is_some() && failed_copy.is_some_and(|failure| failure.is_retry_due(now))
    {
        return vec![copy_job(repository, repository.done_until)];
    }
    let mut failed = Vec::new();
    for instance in state.instances.values().filter(|instance| is_covered(instance, repository)) {
        if let Some(failure) = &state.task_record(instance.uuid, TaskKind::Backup, name).failure
            && failure.is_retry_due(now)
        {
            failed.push((failure.last_at, instance));
        }
    }
    failed.sort_by_key(|(last_at, _)| *last_at);
    let mut jobs = Vec::new();
    for (_, instance) in failed {
        if busy_nodes.len() < RUNNING_MAX && busy_nodes.insert(instance.primary) {
            jobs.push(backup_job(instance, repository, repository.done_until));
        }
    }
    jobs
}
