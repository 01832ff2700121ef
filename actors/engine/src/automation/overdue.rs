//! Finds the scheduled tasks that have failed or are overdue.
//!
//! A task is only reported while a schedule covers it, because nothing would retry it otherwise.

use gantry_model::config::backups::Repository;
use gantry_model::names::RepositoryName;
use gantry_model::opcodes::OpCode;
use gantry_model::schedule::Schedule;
use gantry_model::tasks::TaskKind;
use gantry_model::units::{Millis, Timestamp};

use super::backups::drills::drilled_instances;
use super::backups::{is_covered, unfinished_scheduled_jobs};
use super::problem::{TaskProblem, TaskSubject, TaskTrouble, is_late};
use crate::state::ClusterState;

/// How late a backup or a prune must be to be reported. A round on a large cluster takes all night,
/// so a lower value would cause false alarms; a higher one would hide a round that is stuck.
const BACKUP_OVERDUE_AFTER: Millis = Millis(12 * 3_600_000);

/// The same for drills, which take longer because they run one at a time.
const DRILL_OVERDUE_AFTER: Millis = Millis(48 * 3_600_000);

impl ClusterState {
    /// Returns the problems of scheduled backups, drills, prunes, snapshots and replicas.
    #[must_use]
    pub fn task_problems(&self, now: Timestamp) -> Vec<TaskProblem<'_>> {
        let mut problems = self.snapshot_schedule_problems(now);
        problems.extend(self.replica_problems(now));
        for repository in self.repositories.values() {
            if let Some(schedule) = &repository.schedule {
                problems.extend(self.backup_problems(repository, schedule, now));
                problems.extend(self.prune_problem(&repository.name, now));
                problems.extend(self.copy_problem(repository, schedule, now));
            }
            if let Some(schedule) = &repository.drills.schedule {
                problems.extend(self.drill_problems(repository, schedule, now));
            }
        }
        problems
    }

    fn backup_problems<'a>(
        &'a self,
        repository: &'a Repository,
        schedule: &Schedule,
        now: Timestamp,
    ) -> Vec<TaskProblem<'a>> {
        // A schedule that cannot be evaluated has a finding of its own.
        let late_round_after = |at| {
            let due = schedule.next_after(at, &repository.time_zone).ok();
            due.filter(|due| is_late(*due, BACKUP_OVERDUE_AFTER, now))
        };
        let is_round_late = late_round_after(repository.done_until).is_some();
        let mut problems = Vec::new();
        for instance in self.instances.values().filter(|instance| is_covered(instance, repository))
        {
            let subject = TaskSubject::Backup(&instance.name, &repository.name);
            let record = self.task_record(instance.uuid, TaskKind::Backup, Some(&repository.name));
            let since = record.last_success.unwrap_or(instance.ctime).max(repository.done_until);
            if let Some(failure) = &record.failure {
                problems.push(TaskProblem { subject, trouble: TaskTrouble::Failed(failure) });
            } else if is_round_late && let Some(due) = late_round_after(since) {
                problems.push(TaskProblem { subject, trouble: TaskTrouble::Overdue(due) });
            }
        }
        problems
    }

    fn copy_problem<'a>(
        &'a self,
        repository: &'a Repository,
        schedule: &Schedule,
        now: Timestamp,
    ) -> Option<TaskProblem<'a>> {
        repository.copy_of.as_ref()?;
        let tasks = self.repository_tasks.get(&repository.name);
        let trouble = match tasks.and_then(|tasks| tasks.copy.failure.as_ref()) {
            Some(failure) => TaskTrouble::Failed(failure),
            None => {
                let due = schedule.next_after(repository.done_until, &repository.time_zone).ok();
                TaskTrouble::Overdue(due.filter(|due| is_late(*due, BACKUP_OVERDUE_AFTER, now))?)
            }
        };
        Some(TaskProblem { subject: TaskSubject::Copy(&repository.name), trouble })
    }

    fn prune_problem<'a>(
        &'a self,
        name: &'a RepositoryName,
        now: Timestamp,
    ) -> Option<TaskProblem<'a>> {
        let subject = TaskSubject::Prune(name);
        if let Some(failure) =
            self.repository_tasks.get(name).and_then(|tasks| tasks.prune.failure.as_ref())
        {
            return Some(TaskProblem { subject, trouble: TaskTrouble::Failed(failure) });
        }
        let (job, _) = unfinished_scheduled_jobs(self).find(|(job, op)| {
            matches!(op, OpCode::BackupPrune(op) if op.repository.as_ref() == Some(name))
                && is_late(job.received, BACKUP_OVERDUE_AFTER, now)
        })?;
        Some(TaskProblem { subject, trouble: TaskTrouble::Overdue(job.received) })
    }

    fn drill_problems<'a>(
        &'a self,
        repository: &'a Repository,
        schedule: &Schedule,
        now: Timestamp,
    ) -> Vec<TaskProblem<'a>> {
        let round = schedule.next_after(repository.drills.done_until, &repository.time_zone);
        let mut problems = Vec::new();
        for (instance, record) in drilled_instances(self, repository) {
            let is_overdue =
                |due| is_late(due, DRILL_OVERDUE_AFTER, now) && record.last_success < Some(due);
            let trouble = match (&record.failure, &round) {
                (Some(failure), _) => TaskTrouble::Failed(failure),
                (None, Err(error)) => TaskTrouble::Unschedulable(error.clone()),
                (None, Ok(due)) if is_overdue(*due) => TaskTrouble::Overdue(*due),
                (None, Ok(_)) => continue,
            };
            let subject = TaskSubject::Drill(&instance.name, &repository.name);
            problems.push(TaskProblem { subject, trouble });
        }
        problems
    }
}
