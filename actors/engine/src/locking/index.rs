//! The lock table's index of holders and waiters, by lock.
//!
//! The index knows which locks can conflict: a lock with itself, and a set lock with the members
//! of its level. It makes no decisions; attempts and ordering rules are the table's concern.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use gantry_model::ids::JobId;
use gantry_model::jobs::locks::{LockLevel, LockMember, LockMode, LockName};

use super::order;

/// The sort key of a wait queue; lower values go first. The job ID stands for the job's age,
/// because job IDs only grow and, unlike the order of arrival, survive a leader change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct QueuePriority {
    pub(super) priority: i8,
    pub(super) job: JobId,
}

/// An entry in a wait queue. It names the waiting job separately, because the queue priority may be
/// inherited from another job.
pub(super) type QueueEntry = (QueuePriority, JobId);

/// Returns the modes that conflict with `mode`.
fn conflicting_modes(mode: LockMode) -> &'static [LockMode] {
    match mode {
        LockMode::Shared => &[LockMode::Exclusive],
        LockMode::Exclusive => &[LockMode::Exclusive, LockMode::Shared],
    }
}

/// Counted claims on a lock, by mode. A count exceeds 1 only in the aggregate of a level's members.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Claims<K> {
    shared: BTreeMap<K, u32>,
    exclusive: BTreeMap<K, u32>,
}

impl<K> Default for Claims<K> {
    fn default() -> Self {
        Self { shared: BTreeMap::new(), exclusive: BTreeMap::new() }
    }
}

impl<K: Ord + Copy> Claims<K> {
    fn by_mode(&self, mode: LockMode) -> &BTreeMap<K, u32> {
        match mode {
            LockMode::Shared => &self.shared,
            LockMode::Exclusive => &self.exclusive,
        }
    }

    fn by_mode_mut(&mut self, mode: LockMode) -> &mut BTreeMap<K, u32> {
        match mode {
            LockMode::Shared => &mut self.shared,
            LockMode::Exclusive => &mut self.exclusive,
        }
    }

    fn add(&mut self, mode: LockMode, key: K) {
        *self.by_mode_mut(mode).entry(key).or_insert(0) += 1;
    }

    fn remove(&mut self, mode: LockMode, key: K) {
        let claims = self.by_mode_mut(mode);
        if let Some(count) = claims.get_mut(&key) {
            *count -= 1;
            if *count == 0 {
                claims.remove(&key);
            }
        }
    }

    fn is_empty(&self) -> bool {
        self.shared.is_empty() && self.exclusive.is_empty()
    }
}

/// The holders and waiters of one lock, or of all members of a level taken together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct LockState {
    held: Claims<JobId>,
    waiting: Claims<QueueEntry>,
}

impl LockState {
    fn is_empty(&self) -> bool {
        self.held.is_empty() && self.waiting.is_empty()
    }

    /// Returns the other jobs that hold this lock in a mode that conflicts with `mode`. A job may
    /// appear twice.
    pub(super) fn conflicting_holders(
        &self,
        mode: LockMode,
        requester: JobId,
    ) -> impl Iterator<Item = JobId> + '_ {
        conflicting_modes(mode)
            .iter()
            .flat_map(|other_mode| self.held.by_mode(*other_mode).keys().copied())
            .filter(move |job| *job != requester)
    }

    /// Returns the conflicting waiter that is immediately ahead of `queue_priority` in the queue.
    pub(super) fn nearest_ahead(
        &self,
        mode: LockMode,
        queue_priority: QueuePriority,
    ) -> Option<JobId> {
        conflicting_modes(mode)
            .iter()
            .filter_map(|other_mode| {
                let ahead = self.waiting.by_mode(*other_mode).range(..(queue_priority, JobId(0)));
                ahead.map(|(entry, _)| *entry).next_back()
            })
            .max()
            .map(|(_, job)| job)
    }

    /// Returns the best queue priority among the other waiters that conflict with `mode`.
    pub(super) fn first_conflicting_waiter(
        &self,
        mode: LockMode,
        requester: JobId,
    ) -> Option<QueuePriority> {
        conflicting_modes(mode)
            .iter()
            .filter_map(|other_mode| {
                let mut entries = self.waiting.by_mode(*other_mode).keys();
                entries
                    .find(|(_, job)| *job != requester)
                    .map(|(queue_priority, _)| *queue_priority)
            })
            .min()
    }

    /// Finds another job that waits for this lock in exclusive mode and holds `base` in any mode.
    pub(super) fn exclusive_waiter_holding(&self, base: &Self, requester: JobId) -> Option<JobId> {
        let mut waiters = self.waiting.exclusive.keys().map(|(_, job)| *job);
        waiters.find(|job| *job != requester && base.is_held_by(*job))
    }

    pub(super) fn is_held_by(&self, job: JobId) -> bool {
        self.held.shared.contains_key(&job) || self.held.exclusive.contains_key(&job)
    }

    /// Returns the mode in which the lock is held, and its holders.
    pub(super) fn holders(&self) -> (Option<LockMode>, Vec<JobId>) {
        for mode in [LockMode::Exclusive, LockMode::Shared] {
            let held = self.held.by_mode(mode);
            if !held.is_empty() {
                return (Some(mode), held.keys().copied().collect());
            }
        }
        (None, Vec::new())
    }

    /// Returns the waiters in queue order.
    pub(super) fn queue(&self) -> Vec<(LockMode, JobId)> {
        let mut entries: Vec<(QueueEntry, LockMode)> = Vec::new();
        for mode in [LockMode::Shared, LockMode::Exclusive] {
            entries.extend(self.waiting.by_mode(mode).keys().map(|entry| (*entry, mode)));
        }
        entries.sort_unstable();
        entries.into_iter().map(|((_, job), mode)| (mode, job)).collect()
    }
}

/// The locks of one level.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Level {
    set: LockState,
    /// The aggregate of all `members`. These are the intention locks that a set lock must respect.
    any_member: LockState,
    /// Contains only locks that are held or waited for.
    members: BTreeMap<String, LockState>,
}

/// All locks that are held or waited for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct LockIndex {
    levels: [Level; LockLevel::ALL.len()],
    /// The configuration lock. It belongs to no level, so it never conflicts with the cluster set.
    config: LockState,
    /// The number of held locks. A shared lock counts once per holder.
    n_held: usize,
}

impl LockIndex {
    fn level(&self, level: LockLevel) -> &Level {
        &self.levels[level as usize]
    }

    /// Returns the lock itself and whatever else can conflict with it: the set for a member, or the
    /// aggregate of the members for a set.
    pub(super) fn related_locks(
        &self,
        name: &LockName,
    ) -> impl Iterator<Item = &LockState> + Clone {
        let level = self.level(name.level);
        let (own, other) = match &name.member {
            LockMember::Set => (Some(&level.set), Some(&level.any_member)),
            LockMember::One(_) if order::is_config(name) => (Some(&self.config), None),
            LockMember::One(member) => (level.members.get(member), Some(&level.set)),
        };
        own.into_iter().chain(other)
    }

    /// Returns the set lock of a level.
    pub(super) fn set_lock(&self, level: LockLevel) -> &LockState {
        &self.level(level).set
    }

    /// Returns the aggregate of all members of a level.
    pub(super) fn any_member(&self, level: LockLevel) -> &LockState {
        &self.level(level).any_member
    }

    /// Returns the lock itself, or `None` for a member that no job holds or waits for.
    pub(super) fn get(&self, name: &LockName) -> Option<&LockState> {
        match &name.member {
            LockMember::Set => Some(self.set_lock(name.level)),
            LockMember::One(_) if order::is_config(name) => Some(&self.config),
            LockMember::One(member) => self.level(name.level).members.get(member),
        }
    }

    pub(super) fn add_holder(&mut self, name: &LockName, mode: LockMode, job: JobId) {
        self.n_held += 1;
        self.update(name, |lock| lock.held.add(mode, job));
    }

    pub(super) fn remove_holder(&mut self, name: &LockName, mode: LockMode, job: JobId) {
        self.n_held -= 1;
        self.update(name, |lock| lock.held.remove(mode, job));
    }

    /// Returns the number of held locks. A shared lock counts once per holder.
    pub(super) fn n_held(&self) -> usize {
        self.n_held
    }

    pub(super) fn add_waiter(&mut self, name: &LockName, mode: LockMode, entry: QueueEntry) {
        self.update(name, |lock| lock.waiting.add(mode, entry));
    }

    pub(super) fn remove_waiter(&mut self, name: &LockName, mode: LockMode, entry: QueueEntry) {
        self.update(name, |lock| lock.waiting.remove(mode, entry));
    }

    /// Applies `change` to a lock and to the aggregate of its level. Unused locks are removed, so
    /// the table only grows with the number of locks that are held or waited for.
    fn update(&mut self, name: &LockName, change: impl Fn(&mut LockState)) {
        if order::is_config(name) {
            return change(&mut self.config);
        }
        let level = &mut self.levels[name.level as usize];
        let LockMember::One(member) = &name.member else {
            return change(&mut level.set);
        };
        change(&mut level.any_member);
        // The map may be large, so cloning the name is cheaper than a second lookup.
        match level.members.entry(member.clone()) {
            Entry::Occupied(mut occupied) => {
                change(occupied.get_mut());
                if occupied.get().is_empty() {
                    occupied.remove();
                }
            }
            Entry::Vacant(vacant) => {
                let mut lock = LockState::default();
                change(&mut lock);
                if !lock.is_empty() {
                    vacant.insert(lock);
                }
            }
        }
    }

    /// Returns all locks that are in use, in acquisition order.
    pub(super) fn locks_in_use(&self) -> Vec<(LockName, &LockState)> {
        let mut locks = Vec::new();
        for level in LockLevel::ALL {
            let level_locks = self.level(level);
            if !level_locks.set.is_empty() {
                locks.push((LockName::set(level), &level_locks.set));
            }
            locks.extend(level_locks.members.iter().map(|(member, lock)| {
                (LockName { level, member: LockMember::One(member.clone()) }, lock)
            }));
        }
        if !self.config.is_empty() {
            locks.push((order::config_lock(), &self.config));
        }
        locks
    }
}
