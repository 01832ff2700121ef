//! Queueing of lock requests: blocking, deadlock detection and wake-ups.
//!
//! Each waiting job watches one of its blockers. It is checked again only when that blocker gives
//! up a lock or falls behind in the queue.

use std::collections::BTreeSet;

use gantry_model::ids::{JobAttempt, JobId};
use gantry_model::jobs::locks::{LockMember, LockMode, LockName};

use super::cells::Urgency;
use super::event::{LockEffect, LockRefusal};
use super::order::{self, Ask};
use super::table::{LockTable, Pending, Ripple, wants};

impl LockTable {
    /// Finds one job that blocks a request, and the lock on which it does. The waiter immediately
    /// ahead is preferred, so that a release wakes only the next job and not the whole queue.
    pub(super) fn obstacle<'a>(
        &self,
        job: JobId,
        items: &'a [Ask],
        queue_priority: Urgency,
    ) -> Option<(JobId, &'a LockName)> {
        wants(items).find_map(|(name, mode)| {
            let locks = self.cells.related(name);
            let ahead = locks.clone().find_map(|lock| lock.nearest_ahead(mode, queue_priority));
            let holder = || locks.clone().find_map(|lock| lock.holders_against(mode, job).next());
            ahead.or_else(holder).map(|other| (other, name))
        })
    }

    /// Returns all jobs that hold a lock that conflicts with the request.
    pub(super) fn holders_against(&self, job: JobId, items: &[Ask]) -> BTreeSet<JobId> {
        wants(items)
            .flat_map(|(name, mode)| {
                let locks = self.cells.related(name);
                locks.flat_map(move |lock| lock.holders_against(mode, job))
            })
            .collect()
    }

    /// Refuses a request that would deadlock. This detects the two cases that the acquisition order
    /// does not rule out (see point 2 in the parent module).
    pub(super) fn refuse_circle(&self, job: JobId, items: &[Ask]) -> Result<(), LockRefusal> {
        let Some(owner) = self.owners.get(&job) else { return Ok(()) };
        for (name, _) in wants(items).filter(|(_, mode)| *mode == LockMode::Exclusive) {
            let upgraded = if owner.held.contains_key(name) { self.cells.own(name) } else { None };
            let other = upgraded
                .and_then(|own| own.exclusive_wanter_holding(own, job))
                .or_else(|| upgraded.and_then(|_| self.against_set(name, job)))
                .or_else(|| self.against_member(name, job));
            if let Some(other) = other {
                return Err(LockRefusal::UpgradeContended { name: name.clone(), other });
            }
        }
        Ok(())
    }

    /// If `name` is a set that the job upgrades, finds a job that holds one of its members and
    /// waits for an exclusive member.
    fn against_set(&self, name: &LockName, job: JobId) -> Option<JobId> {
        let members = self.cells.any_member(name.level);
        let is_set = name.member == LockMember::Set;
        members.exclusive_wanter_holding(members, job).filter(|_| is_set)
    }

    /// If `name` is a member and the job holds a member of the same level, finds a job that waits
    /// to upgrade the set.
    fn against_member(&self, name: &LockName, job: JobId) -> Option<JobId> {
        let set = self.cells.set(name.level);
        let holds_member = self.cells.any_member(name.level).is_held_by(job);
        set.exclusive_wanter_holding(set, job).filter(|_| holds_member && order::is_member(name))
    }

    /// Adds a request to the wait queues. [`Self::settle`] later picks the blocker to watch.
    pub(super) fn enqueue(
        &mut self,
        job: JobId,
        attempt: JobAttempt,
        items: Vec<Ask>,
        priority: i8,
        effects: &mut Ripple,
    ) {
        let queue_priority = Urgency { priority, job };
        for (name, mode) in wants(&items) {
            self.cells.want(name, mode, (queue_priority, job));
        }
        let pending = Pending { asks: items, priority, urgency: queue_priority, watched: None };
        self.owner(job, attempt).pending = Some(pending);
        self.inherit(job, effects);
        self.pass_on(job, effects);
        effects.woken.insert(job);
    }

    /// Ends a pending request, if there is one, without granting it.
    pub(super) fn withdraw(&mut self, job: JobId, reason: LockRefusal, effects: &mut Ripple) {
        let Some(pending) = self.pending(job) else { return };
        let before = pending.urgency;
        let heirs = self.holders_against(job, &pending.asks);
        let Some((attempt, _)) = self.dequeue(job) else { return };
        effects.effects.push(LockEffect::Refused { job, attempt, reason });
        if let Some(owner) = self.owners.get(&job) {
            effects.woken.extend(owner.watchers.iter().map(|(_, job)| *job));
        }
        self.disinherit(heirs, before, effects);
        self.forget_if_idle(job);
    }

    /// Checks all woken jobs in queue order and grants the requests that are no longer blocked.
    pub(super) fn settle(&mut self, effects: &mut Ripple) {
        let mut candidates = BTreeSet::new();
        loop {
            // Granting does not change any queue priority, so the collected entries stay valid.
            candidates.extend(std::mem::take(&mut effects.woken).into_iter().filter_map(|job| {
                let pending = self.pending(job)?;
                Some((pending.urgency, job))
            }));
            let Some((_, job)) = candidates.pop_first() else { return };
            self.look_at(job, effects);
        }
    }

    fn look_at(&mut self, job: JobId, effects: &mut Ripple) {
        let Some(pending) = self.pending(job) else { return };
        let blocker = self.obstacle(job, &pending.asks, pending.urgency);
        if let Some((other, name)) = blocker {
            let watched = (other, name.clone());
            self.watch(job, Some(watched));
        } else if let Some((attempt, items)) = self.dequeue(job) {
            self.grant(job, attempt, items, effects);
        }
    }

    /// Removes a job's request from the wait queues. The job's own watchers are left in place.
    fn dequeue(&mut self, job: JobId) -> Option<(JobAttempt, Vec<Ask>)> {
        self.watch(job, None);
        let owner = self.owners.get_mut(&job)?;
        let pending = owner.pending.take()?;
        for (name, mode) in wants(&pending.asks) {
            self.cells.want_no_more(name, mode, (pending.urgency, job));
        }
        Some((owner.attempt, pending.asks))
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
