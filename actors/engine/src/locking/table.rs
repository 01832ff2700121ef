//! The lock table's event handling, from a job's first request to its release.
//!
//! Waiting is implemented in `queue`, and priority inheritance in `inherit`.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::ids::{JobAttempt, JobId};
use gantry_model::jobs::locks::{LockChange, LockMode, LockName, LockRow};

use super::event::{LockEffect, LockError, LockEvent};
use super::index::{LockIndex, QueuePriority};
use super::order::{self, HeldLocks, RequestItem};

/// The holders and waiters of all locks. The module documentation explains the rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LockTable {
    /// Contains only jobs that hold or wait for a lock.
    pub(super) owners: BTreeMap<JobId, Owner>,
    pub(super) index: LockIndex,
}

/// A job that holds or waits for locks.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Owner {
    pub(super) attempt: JobAttempt,
    pub(super) held: HeldLocks,
    pub(super) pending: Option<PendingRequest>,
    /// The waiting jobs to check again when this job gives up a lock.
    pub(super) watchers: BTreeSet<Watcher>,
}

/// A lock and a job that is blocked on it.
pub(super) type Watcher = (LockName, JobId);

/// A queued request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct PendingRequest {
    pub(super) items: Vec<RequestItem>,
    pub(super) priority: i8,
    /// The request's sort key in the wait queues. It may be inherited from another job.
    pub(super) queue_priority: QueuePriority,
    /// One blocking job and the lock on which it blocks. The request waits as long as it does so.
    pub(super) watched: Option<(JobId, LockName)>,
}

/// The effects that accumulate while the table handles one event.
#[derive(Default)]
pub(super) struct StepEffects {
    pub(super) replies: Vec<LockEffect>,
    /// Waiting jobs that may no longer be blocked.
    pub(super) woken: BTreeSet<JobId>,
}

impl LockTable {
    /// Applies one event and returns its effects in the order in which they occurred.
    #[must_use]
    pub fn step(&mut self, event: LockEvent) -> Vec<LockEffect> {
        let mut effects = StepEffects::default();
        match event {
            LockEvent::Acquire { job, attempt, priority, changes } => {
                let outcome = self.acquire(job, attempt, priority, changes, &mut effects);
                report_error(outcome, job, attempt, &mut effects);
            }
            LockEvent::AcquireOpportunistic { job, attempt, at_least, names, mode } => {
                let outcome =
                    self.acquire_opportunistic(job, attempt, at_least, names, mode, &mut effects);
                report_error(outcome, job, attempt, &mut effects);
            }
            LockEvent::Release { job } => self.evict(job, LockError::Withdrawn, &mut effects),
            LockEvent::Restore { job, attempt, held } => {
                let outcome = self.restore(job, attempt, held, &mut effects);
                report_error(outcome, job, attempt, &mut effects);
            }
            LockEvent::ChangePriority { job, priority } => {
                self.change_priority(job, priority, &mut effects);
            }
        }
        self.grant_woken(&mut effects);
        effects.replies
    }

    /// Returns the locks that a job holds, ordered by name.
    pub fn held(&self, job: JobId) -> impl Iterator<Item = (&LockName, LockMode)> {
        let held = self.owners.get(&job).map(|owner| &owner.held);
        held.into_iter().flatten().map(|(name, mode)| (name, *mode))
    }

    /// Whether a request of the job is pending.
    #[must_use]
    pub fn is_waiting(&self, job: JobId) -> bool {
        self.pending(job).is_some()
    }

    /// Returns the jobs that block `job`: all holders of conflicting locks and, for each lock, the
    /// nearest job ahead in the queue. The set is empty if and only if the job is not waiting.
    #[must_use]
    pub fn blockers(&self, job: JobId) -> BTreeSet<JobId> {
        let Some(pending) = self.pending(job) else { return BTreeSet::new() };
        let mut blockers = self.conflicting_holders(job, &pending.items);
        for (name, mode) in locks_to_acquire(&pending.items) {
            let locks = self.index.related_locks(name);
            blockers
                .extend(locks.filter_map(|lock| lock.nearest_ahead(mode, pending.queue_priority)));
        }
        blockers
    }

    /// Whether no job holds or waits for a lock.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.owners.is_empty()
    }

    /// Returns the number of held locks. A shared lock counts once per holder.
    #[must_use]
    pub fn n_held(&self) -> usize {
        self.index.n_held()
    }

    /// Lists all locks that are held or waited for, in acquisition order. Waiters are in queue
    /// order, and consecutive waiters with the same mode are grouped.
    #[must_use]
    pub fn rows(&self) -> Vec<LockRow> {
        self.index
            .locks_in_use()
            .into_iter()
            .map(|(name, lock)| {
                let (mode, owners) = lock.holders();
                let mut pending: Vec<(LockMode, Vec<JobId>)> = Vec::new();
                for (mode, job) in lock.queue() {
                    match pending.last_mut().filter(|(last, _)| *last == mode) {
                        Some((_, jobs)) => jobs.push(job),
                        None => pending.push((mode, vec![job])),
                    }
                }
                LockRow { name, mode, owners, pending }
            })
            .collect()
    }

    fn acquire(
        &mut self,
        job: JobId,
        attempt: JobAttempt,
        priority: i8,
        changes: Vec<(LockName, LockChange)>,
        effects: &mut StepEffects,
    ) -> Result<(), LockError> {
        self.admit(job, attempt, effects)?;
        let is_waiting = self.is_waiting(job);
        if is_waiting && changes.iter().any(|(_, change)| *change != LockChange::Release) {
            return Err(LockError::RequestPending);
        }
        let items =
            order::validate_request(changes, self.owners.get(&job).map(|owner| &owner.held))?;
        if is_waiting {
            self.withdraw(job, LockError::Withdrawn, effects);
        }
        self.check_deadlock(job, &items)?;
        let queue_priority = QueuePriority { priority, job };
        if self.find_blocker(job, &items, queue_priority).is_none() {
            self.grant(job, attempt, items, effects);
        } else {
            self.enqueue(job, attempt, items, priority, effects);
            self.grant_woken(effects);
            if self.is_waiting(job) {
                let blockers = self.blockers(job);
                effects.replies.push(LockEffect::Waiting { job, blockers });
            }
        }
        Ok(())
    }

    fn acquire_opportunistic(
        &mut self,
        job: JobId,
        attempt: JobAttempt,
        at_least: usize,
        names: Vec<LockName>,
        mode: LockMode,
        effects: &mut StepEffects,
    ) -> Result<(), LockError> {
        self.admit(job, attempt, effects)?;
        if self.is_waiting(job) {
            return Err(LockError::RequestPending);
        }
        let changes = names.into_iter().map(|name| (name, LockChange::Hold(mode))).collect();
        let mut items =
            order::validate_request(changes, self.owners.get(&job).map(|owner| &owner.held))?;
        // An opportunistic request must not overtake waiters, whatever its priority.
        items.retain(|item| {
            item.mode_to_acquire().is_some_and(|mode| {
                self.index.related_locks(&item.name).all(|lock| {
                    lock.conflicting_holders(mode, job).next().is_none()
                        && lock.first_conflicting_waiter(mode, job).is_none()
                })
            })
        });
        if items.len() < at_least {
            return Err(LockError::TooFewFree { n_free: items.len(), at_least });
        }
        self.grant(job, attempt, items, effects);
        Ok(())
    }

    fn restore(
        &mut self,
        job: JobId,
        attempt: JobAttempt,
        held: Vec<(LockName, LockMode)>,
        effects: &mut StepEffects,
    ) -> Result<(), LockError> {
        self.check_attempt(job, attempt)?;
        let held = order::sort_distinct(held)?;
        for (name, mode) in &held {
            let owner = self.index.related_locks(name).find_map(|lock| {
                let mut holders = lock.conflicting_holders(*mode, job);
                holders.next()
            });
            if let Some(owner) = owner {
                return Err(LockError::RestoreConflict { name: name.clone(), owner });
            }
        }
        self.admit(job, attempt, effects)?;
        self.evict(job, LockError::Withdrawn, effects);
        if held.is_empty() {
            return Ok(());
        }
        for (name, mode) in &held {
            self.index.add_holder(name, *mode, job);
        }
        self.get_or_insert_owner(job, attempt).held = held.into_iter().collect();
        Ok(())
    }

    fn check_attempt(&self, job: JobId, attempt: JobAttempt) -> Result<(), LockError> {
        match self.owners.get(&job) {
            Some(owner) if owner.attempt > attempt => {
                Err(LockError::StaleAttempt { known: owner.attempt })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Refuses a stale attempt. For a newer attempt, drops the locks and request of the old one.
    fn admit(
        &mut self,
        job: JobId,
        attempt: JobAttempt,
        effects: &mut StepEffects,
    ) -> Result<(), LockError> {
        self.check_attempt(job, attempt)?;
        if self.owners.get(&job).is_some_and(|owner| owner.attempt < attempt) {
            self.evict(job, LockError::Superseded { by: attempt }, effects);
        }
        Ok(())
    }

    /// Releases all locks of a job and withdraws its pending request.
    fn evict(&mut self, job: JobId, reason: LockError, effects: &mut StepEffects) {
        self.withdraw(job, reason, effects);
        if let Some(owner) = self.owners.remove(&job) {
            for (name, mode) in &owner.held {
                self.index.remove_holder(name, *mode, job);
            }
            effects.woken.extend(owner.watchers.into_iter().map(|(_, job)| job));
        }
    }

    /// Applies a request that no other job blocks.
    pub(super) fn grant(
        &mut self,
        job: JobId,
        attempt: JobAttempt,
        items: Vec<RequestItem>,
        effects: &mut StepEffects,
    ) {
        let mut held = std::mem::take(&mut self.get_or_insert_owner(job, attempt).held);
        let mut weakened = Vec::new();
        for RequestItem { name, change, .. } in items {
            let before = held.get(&name).copied();
            let after = match change {
                LockChange::Hold(mode) => Some(mode),
                LockChange::Release => None,
            };
            if before == after {
                continue;
            }
            if let Some(mode) = before {
                self.index.remove_holder(&name, mode, job);
            }
            if after < before {
                weakened.push(name.clone());
            }
            if let Some(mode) = after {
                self.index.add_holder(&name, mode, job);
                held.insert(name, mode);
            } else {
                held.remove(&name);
            }
        }
        let granted = held.iter().map(|(name, mode)| (name.clone(), *mode)).collect();
        effects.replies.push(LockEffect::Granted { job, attempt, held: granted });
        let owner = self.get_or_insert_owner(job, attempt);
        owner.held = held;
        // A woken job watches this job again if it is still blocked by it.
        for name in weakened {
            effects.woken.extend(watchers_blocked_on(&owner.watchers, &name));
        }
        self.forget_if_idle(job);
    }

    pub(super) fn get_or_insert_owner(&mut self, job: JobId, attempt: JobAttempt) -> &mut Owner {
        self.owners.entry(job).or_insert_with(|| Owner {
            attempt,
            held: HeldLocks::new(),
            pending: None,
            watchers: BTreeSet::new(),
        })
    }

    pub(super) fn forget_if_idle(&mut self, job: JobId) {
        let idle = |owner: &Owner| owner.held.is_empty() && owner.pending.is_none();
        if self.owners.get(&job).is_some_and(idle) {
            self.owners.remove(&job);
        }
    }

    pub(super) fn pending(&self, job: JobId) -> Option<&PendingRequest> {
        self.owners.get(&job)?.pending.as_ref()
    }
}

fn report_error(
    outcome: Result<(), LockError>,
    job: JobId,
    attempt: JobAttempt,
    effects: &mut StepEffects,
) {
    if let Err(reason) = outcome {
        effects.replies.push(LockEffect::Refused { job, attempt, reason });
    }
}

/// Returns the watchers that are blocked on `name`, on its set or, for a set, on its members.
fn watchers_blocked_on(watchers: &BTreeSet<Watcher>, name: &LockName) -> Vec<JobId> {
    let watchers_of =
        |name: LockName| watchers.range((name.clone(), JobId(0))..=(name, JobId(u64::MAX)));
    let set = LockName::set(name.level);
    let watchers: Vec<&Watcher> = if *name == set {
        let from_set = watchers.range((set, JobId(0))..);
        from_set.take_while(|(watched, _)| watched.level == name.level).collect()
    } else {
        watchers_of(name.clone()).chain(watchers_of(set)).collect()
    };
    watchers.into_iter().map(|(_, job)| *job).collect()
}

/// Returns the locks of a request that can conflict with other jobs.
pub(super) fn locks_to_acquire(
    items: &[RequestItem],
) -> impl Iterator<Item = (&LockName, LockMode)> {
    items.iter().filter_map(|item| item.mode_to_acquire().map(|mode| (&item.name, mode)))
}
