//! Queueing of lock requests: blocking, deadlock detection and wake-ups.
//!
//! Each waiting job watches one of its blockers. It is checked again only when that blocker gives
//! up a lock or falls behind in the queue.

use std::collections::BTreeSet;

use gantry_model::ids::{JobAttempt, JobId};
use gantry_model::jobs::locks::{LockMember, LockMode, LockName};

use super::event::{LockEffect, LockError};
use super::index::QueuePriority;
use super::order::{self, RequestItem};
use super::table::{LockTable, PendingRequest, StepEffects, locks_to_acquire};

impl LockTable {
    /// Finds one job that blocks a request, and the lock on which it does. The waiter immediately
    /// ahead is preferred, so that a release wakes only the next job and not the whole queue.
    pub(super) fn find_blocker<'a>(
        &self,
        job: JobId,
        items: &'a [RequestItem],
        queue_priority: QueuePriority,
    ) -> Option<(JobId, &'a LockName)> {
        locks_to_acquire(items).find_map(|(name, mode)| {
            let locks = self.index.related_locks(name);
            let ahead = locks.clone().find_map(|lock| lock.nearest_ahead(mode, queue_priority));
            let holder =
                || locks.clone().find_map(|lock| lock.conflicting_holders(mode, job).next());
            ahead.or_else(holder).map(|other| (other, name))
        })
    }

    /// Returns all jobs that hold a lock that conflicts with the request.
    pub(super) fn conflicting_holders(&self, job: JobId, items: &[RequestItem]) -> BTreeSet<JobId> {
        locks_to_acquire(items)
            .flat_map(|(name, mode)| {
                let locks = self.index.related_locks(name);
                locks.flat_map(move |lock| lock.conflicting_holders(mode, job))
            })
            .collect()
    }

    /// Refuses a request that would deadlock. This detects the two cases that the acquisition order
    /// does not rule out (see point 2 in the parent module).
    pub(super) fn check_deadlock(
        &self,
        job: JobId,
        items: &[RequestItem],
    ) -> Result<(), LockError> {
        let Some(owner) = self.owners.get(&job) else { return Ok(()) };
        for (name, _) in locks_to_acquire(items).filter(|(_, mode)| *mode == LockMode::Exclusive) {
            let upgraded = if owner.held.contains_key(name) { self.index.get(name) } else { None };
            let other = upgraded
                .and_then(|own| own.exclusive_waiter_holding(own, job))
                .or_else(|| upgraded.and_then(|_| self.set_upgrade_conflict(name, job)))
                .or_else(|| self.member_request_conflict(name, job));
            if let Some(other) = other {
                return Err(LockError::UpgradeContended { name: name.clone(), other });
            }
        }
        Ok(())
    }

    /// If `name` is a set that the job upgrades, finds a job that holds one of its members and
    /// waits for an exclusive member.
    fn set_upgrade_conflict(&self, name: &LockName, job: JobId) -> Option<JobId> {
        let members = self.index.any_member(name.level);
        let is_set = name.member == LockMember::Set;
        members.exclusive_waiter_holding(members, job).filter(|_| is_set)
    }

    /// If `name` is a member and the job holds a member of the same level, finds a job that waits
    /// to upgrade the set.
    fn member_request_conflict(&self, name: &LockName, job: JobId) -> Option<JobId> {
        let set = self.index.set_lock(name.level);
        let holds_member = self.index.any_member(name.level).is_held_by(job);
        set.exclusive_waiter_holding(set, job).filter(|_| holds_member && order::is_member(name))
    }

    /// Adds a request to the wait queues. [`Self::grant_woken`] later picks the blocker to watch.
    pub(super) fn enqueue(
        &mut self,
        job: JobId,
        attempt: JobAttempt,
        items: Vec<RequestItem>,
        priority: i8,
        effects: &mut StepEffects,
    ) {
        let queue_priority = QueuePriority { priority, job };
        for (name, mode) in locks_to_acquire(&items) {
            self.index.add_waiter(name, mode, (queue_priority, job));
        }
        let pending = PendingRequest { items, priority, queue_priority, watched: None };
        self.get_or_insert_owner(job, attempt).pending = Some(pending);
        self.inherit(job, effects);
        self.propagate_priority(job, effects);
        effects.woken.insert(job);
    }

    /// Ends a pending request, if there is one, without granting it.
    pub(super) fn withdraw(&mut self, job: JobId, reason: LockError, effects: &mut StepEffects) {
        let Some(pending) = self.pending(job) else { return };
        let before = pending.queue_priority;
        let heirs = self.conflicting_holders(job, &pending.items);
        let Some((attempt, _)) = self.dequeue(job) else { return };
        effects.replies.push(LockEffect::Refused { job, attempt, reason });
        if let Some(owner) = self.owners.get(&job) {
            effects.woken.extend(owner.watchers.iter().map(|(_, job)| *job));
        }
        self.revoke_inherited(heirs, before, effects);
        self.forget_if_idle(job);
    }

    /// Checks all woken jobs in queue order and grants the requests that are no longer blocked.
    pub(super) fn grant_woken(&mut self, effects: &mut StepEffects) {
        let mut candidates = BTreeSet::new();
        loop {
            // Granting does not change any queue priority, so the collected entries stay valid.
            candidates.extend(std::mem::take(&mut effects.woken).into_iter().filter_map(|job| {
                let pending = self.pending(job)?;
                Some((pending.queue_priority, job))
            }));
            let Some((_, job)) = candidates.pop_first() else { return };
            self.try_grant(job, effects);
        }
    }

    fn try_grant(&mut self, job: JobId, effects: &mut StepEffects) {
        let Some(pending) = self.pending(job) else { return };
        let blocker = self.find_blocker(job, &pending.items, pending.queue_priority);
        if let Some((other, name)) = blocker {
            let watched = (other, name.clone());
            self.watch(job, Some(watched));
        } else if let Some((attempt, items)) = self.dequeue(job) {
            self.grant(job, attempt, items, effects);
        }
    }

    /// Removes a job's request from the wait queues. The job's own watchers are left in place.
    fn dequeue(&mut self, job: JobId) -> Option<(JobAttempt, Vec<RequestItem>)> {
        self.watch(job, None);
        let owner = self.owners.get_mut(&job)?;
        let pending = owner.pending.take()?;
        for (name, mode) in locks_to_acquire(&pending.items) {
            self.index.remove_waiter(name, mode, (pending.queue_priority, job));
        }
        Some((owner.attempt, pending.items))
    }

    fn watch(&mut self, job: JobId, watched: Option<(JobId, LockName)>) {
        let pending = self.owners.get_mut(&job).and_then(|owner| owner.pending.as_mut());
        let Some(pending) = pending else { return };
        let before = std::mem::replace(&mut pending.watched, watched.clone());
        if let Some((other, name)) = before
            && let Some(owner) = self.owners.get_mut(&other)
        {
            owner.watchers.remove(&(name, job));
        }
        if let Some((other, name)) = watched
            && let Some(owner) = self.owners.get_mut(&other)
        {
            owner.watchers.insert((name, job));
        }
    }
}
