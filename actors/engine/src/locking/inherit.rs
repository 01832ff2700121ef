//! Priority inheritance.
//!
//! A waiting job inherits the best queue priority of all jobs that wait, directly or transitively,
//! for a lock that it holds. Point 1 of the deadlock argument in the parent module relies on this.

use std::collections::BTreeSet;

use gantry_model::ids::JobId;

use super::index::QueuePriority;
use super::table::{LockTable, StepEffects, locks_to_acquire};

impl LockTable {
    /// Raises a waiting job to the best queue priority of the jobs that wait for its locks.
    pub(super) fn inherit(&mut self, job: JobId, effects: &mut StepEffects) {
        let Some(owner) = self.owners.get(&job) else { return };
        let waiting = owner.held.iter().filter_map(|(name, mode)| {
            let locks = self.index.related_locks(name);
            locks.filter_map(|lock| lock.first_conflicting_waiter(*mode, job)).min()
        });
        if let Some(queue_priority) = waiting.min() {
            self.raise(job, queue_priority, effects);
        }
    }

    /// Passes a waiting job's queue priority on to the holders that block it, transitively.
    pub(super) fn propagate_priority(&mut self, job: JobId, effects: &mut StepEffects) {
        let mut donors = vec![job];
        while let Some(donor) = donors.pop() {
            let Some(pending) = self.pending(donor) else { continue };
            let queue_priority = pending.queue_priority;
            for heir in self.conflicting_holders(donor, &pending.items) {
                if self.raise(heir, queue_priority, effects) {
                    donors.push(heir);
                }
            }
        }
    }

    /// Revokes an inherited queue priority, because the job it came from no longer waits for
    /// `heirs` or now has a lower priority. A queue priority names its source job, so the jobs that
    /// inherited it are exactly those whose value equals `revoked`.
    pub(super) fn revoke_inherited(
        &mut self,
        heirs: BTreeSet<JobId>,
        revoked: QueuePriority,
        effects: &mut StepEffects,
    ) {
        let mut demoted = BTreeSet::new();
        let mut next: Vec<JobId> = heirs.into_iter().collect();
        while let Some(heir) = next.pop() {
            let Some(pending) = self.pending(heir) else { continue };
            if pending.queue_priority == revoked && demoted.insert(heir) {
                next.extend(self.conflicting_holders(heir, &pending.items));
            }
        }
        for demoted_job in &demoted {
            if let Some(priority) = self.pending(*demoted_job).map(|pending| pending.priority) {
                self.reposition(*demoted_job, QueuePriority { priority, job: *demoted_job });
            }
        }
        for demoted_job in &demoted {
            self.inherit(*demoted_job, effects);
            self.propagate_priority(*demoted_job, effects);
        }
        for demoted_job in demoted {
            if let Some(owner) = self.owners.get(&demoted_job)
                && owner.pending.as_ref().is_some_and(|pending| pending.queue_priority > revoked)
            {
                effects.woken.extend(owner.watchers.iter().map(|(_, job)| *job));
            }
        }
    }

    /// Changes the priority of a waiting job. Does nothing if the job is not waiting.
    pub(super) fn change_priority(&mut self, job: JobId, priority: i8, effects: &mut StepEffects) {
        let owner = self.owners.get_mut(&job);
        let Some(pending) = owner.and_then(|owner| owner.pending.as_mut()) else { return };
        let before = QueuePriority { priority: pending.priority, job };
        let after = QueuePriority { priority, job };
        pending.priority = priority;
        if after < before {
            self.raise(job, after, effects);
            self.propagate_priority(job, effects);
        } else {
            self.revoke_inherited(BTreeSet::from([job]), before, effects);
        }
    }

    /// Moves a waiting job forward if `queue_priority` is better than its current one, and returns
    /// whether it moved.
    fn raise(
        &mut self,
        job: JobId,
        queue_priority: QueuePriority,
        effects: &mut StepEffects,
    ) -> bool {
        let is_better =
            self.pending(job).is_some_and(|pending| queue_priority < pending.queue_priority);
        if is_better {
            self.reposition(job, queue_priority);
            effects.woken.insert(job);
        }
        is_better
    }

    fn reposition(&mut self, job: JobId, queue_priority: QueuePriority) {
        let owner = self.owners.get_mut(&job);
        let Some(pending) = owner.and_then(|owner| owner.pending.as_mut()) else { return };
        let before = std::mem::replace(&mut pending.queue_priority, queue_priority);
        for (name, mode) in locks_to_acquire(&pending.items) {
            self.index.remove_waiter(name, mode, (before, job));
            self.index.add_waiter(name, mode, (queue_priority, job));
        }
    }
}
