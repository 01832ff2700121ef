//! Priority inheritance.
//!
//! A waiting job inherits the best queue priority of all jobs that wait, directly or transitively,
//! for a lock that it holds. Point 1 of the deadlock argument in the parent module relies on this.

use std::collections::BTreeSet;

use gantry_model::ids::JobId;

use super::cells::Urgency;
use super::table::{LockTable, Ripple, wants};

impl LockTable {
    /// Raises a waiting job to the best queue priority of the jobs that wait for its locks.
    pub(super) fn inherit(&mut self, job: JobId, effects: &mut Ripple) {
        let Some(owner) = self.owners.get(&job) else { return };
        let waiting = owner.held.iter().filter_map(|(name, mode)| {
            let locks = self.cells.related(name);
            locks.filter_map(|lock| lock.first_wanted_against(*mode, job)).min()
        });
        if let Some(queue_priority) = waiting.min() {
            self.raise(job, queue_priority, effects);
        }
    }

    /// Passes a waiting job's queue priority on to the holders that block it, transitively.
    pub(super) fn pass_on(&mut self, job: JobId, effects: &mut Ripple) {
        let mut donors = vec![job];
        while let Some(donor) = donors.pop() {
            let Some(pending) = self.pending(donor) else { continue };
            let queue_priority = pending.urgency;
            for heir in self.holders_against(donor, &pending.asks) {
                if self.raise(heir, queue_priority, effects) {
                    donors.push(heir);
                }
            }
        }
    }

    /// Revokes an inherited queue priority, because the job it came from no longer waits for
    /// `heirs` or now has a lower priority. A queue priority names its source job, so the jobs that
    /// inherited it are exactly those whose value equals `revoked`.
    pub(super) fn disinherit(
        &mut self,
        heirs: BTreeSet<JobId>,
        revoked: Urgency,
        effects: &mut Ripple,
    ) {
        let mut demoted = BTreeSet::new();
        let mut next: Vec<JobId> = heirs.into_iter().collect();
        while let Some(heir) = next.pop() {
            let Some(pending) = self.pending(heir) else { continue };
            if pending.urgency == revoked && demoted.insert(heir) {
                next.extend(self.holders_against(heir, &pending.asks));
            }
        }
        for demoted_job in &demoted {
            if let Some(priority) = self.pending(*demoted_job).map(|pending| pending.priority) {
                self.reposition(*demoted_job, Urgency { priority, job: *demoted_job });
            }
        }
        for demoted_job in &demoted {
            self.inherit(*demoted_job, effects);
            self.pass_on(*demoted_job, effects);
        }
        for demoted_job in demoted {
            if let Some(owner) = self.owners.get(&demoted_job)
                && owner.pending.as_ref().is_some_and(|pending| pending.urgency > revoked)
            {
                effects.woken.extend(owner.watchers.iter().map(|(_, job)| *job));
            }
        }
    }

    /// Changes the priority of a waiting job. Does nothing if the job is not waiting.
    pub(super) fn change_priority(&mut self, job: JobId, priority: i8, effects: &mut Ripple) {
        let owner = self.owners.get_mut(&job);
        let Some(pending) = owner.and_then(|owner| owner.pending.as_mut()) else { return };
        let before = Urgency { priority: pending.priority, job };
        let after = Urgency { priority, job };
        pending.priority = priority;
        if after < before {
            self.raise(job, after, effects);
            self.pass_on(job, effects);
        } else {
            self.disinherit(BTreeSet::from([job]), before, effects);
        }
    }

    /// Moves a waiting job forward if `queue_priority` is better than its current one, and returns
    /// whether it moved.
    fn raise(&mut self, job: JobId, queue_priority: Urgency, effects: &mut Ripple) -> bool {
        let is_better = self.pending(job).is_some_and(|pending| queue_priority < pending.urgency);
        if is_better {
            self.reposition(job, queue_priority);
            effects.woken.insert(job);
        }
        is_better
    }

    fn reposition(&mut self, job: JobId, queue_priority: Urgency) {
        let owner = self.owners.get_mut(&job);
        let Some(pending) = owner.and_then(|owner| owner.pending.as_mut()) else { return };
        let before = std::mem::replace(&mut pending.urgency, queue_priority);
        for (name, mode) in wants(&pending.asks) {
            self.cells.want_no_more(name, mode, (before, job));
            self.cells.want(name, mode, (queue_priority, job));
        }
    }
}
