//! Decides which restore drill runs next.
//!
//! Nothing is remembered between calls: the task records show which instances have had their turn
//! in a round. Only one drill runs at a time, because each takes the memory and space of a guest.

use gantry_model::config::Instance;
use gantry_model::config::backups::{Repository, RepositoryChange};
use gantry_model::opcodes::{BackupDrill, OpCode};
use gantry_model::tasks::{TaskKind, TaskRecord};
use gantry_model::units::Timestamp;

use super::{BackupEffects, scheduled_job, unfinished_scheduled_jobs};
use crate::state::ClusterState;

/// After this many consecutive failures, a drill runs only once in each round. With more, a guest
/// that cannot boot would be restored all day; with fewer, a short outage would cost a round.
const ATTEMPTS_MAX: u32 = 3;

/// The instances that the repository's drills cover, each with the record of its drills.
pub(crate) fn drilled_instances<'a>(
    state: &'a ClusterState,
    repository: &'a Repository,
) -> impl Iterator<Item = (&'a Instance, &'a TaskRecord)> {
    state.instances.values().filter_map(move |instance| {
        let record = |kind| state.task_record(instance.uuid, kind, Some(&repository.name));
        let has_tag = repository.drills.tag.as_ref().is_none_or(|tag| instance.tags.contains(tag));
        let is_covered = has_tag && record(TaskKind::Backup).last_success.is_some();
        is_covered.then(|| (instance.as_ref(), record(TaskKind::Drill)))
    })
}

/// Adds the next drill and the ends of finished rounds to `effects`.
pub(super) fn step(state: &ClusterState, now: Timestamp, effects: &mut BackupEffects) {
    let mut waiting = Vec::new();
    for repository in state.repositories.values() {
        let Some(schedule) = &repository.drills.schedule else { continue };
        // `task_problems` reports a schedule that cannot be evaluated.
        let Ok(due) = schedule.next_after(repository.drills.done_until, &repository.time_zone)
        else {
            continue;
        };
        let mut has_round_ended = due <= now;
        for (instance, record) in drilled_instances(state, repository) {
            let failure = record.failure.as_ref();
            let last_attempt = failure.map(|failure| failure.last_at).or(record.last_success);
            let awaits_turn = due <= now && last_attempt < Some(due);
            let awaits_retry = failure.is_some_and(|failure| {
                failure.n_attempts < ATTEMPTS_MAX && failure.is_retry_due(now)
            });
            has_round_ended &= !awaits_turn;
            if awaits_turn || awaits_retry {
                waiting.push((last_attempt, instance, repository));
            }
        }
        if has_round_ended {
            effects.ends.push(RepositoryChange::DrillsEnded(repository.name.clone(), now));
        }
    }
    // The longest wait comes first, so that a frequent schedule starves no other.
    let next = waiting.into_iter().min_by_key(|(last_attempt, ..)| *last_attempt);
    if let Some((_, instance, repository)) = next
        && !unfinished_scheduled_jobs(state).any(|(_, op)| matches!(op, OpCode::BackupDrill(_)))
    {
        let op = BackupDrill {
            instance_name: instance.name.clone(),
            repository: Some(repository.name.clone()),
            pattern: None,
            timeout: None,
            disk_template: None,
        };
        effects.jobs.push(scheduled_job(op.into(), repository, now));
    }
}
