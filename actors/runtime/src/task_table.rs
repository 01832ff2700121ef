//! The table of an actor's pending futures, which other threads read for diagnostics.

use std::time::Duration;

use crate::names::NameId;

/// Number of slots that an empty table keeps allocated. With fewer, an actor that runs a few tasks
/// at a time would allocate for each of them; each slot costs 16 bytes.
const SLOTS_KEPT: usize = 4;

/// The pending futures of an actor that turns of one name have started. Timers are not included.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskGroup {
    /// Name of the turns, as in [`crate::FlightRecord::name`].
    pub started_by: &'static str,
    /// Whether those turns handled a message. Futures that a hook, a closure or a continuation has
    /// started are often meant to run for as long as the actor.
    pub is_for_message: bool,
    /// Whether they come from [`crate::Context::hold_then`], so that all messages have to wait.
    pub is_hold: bool,
    /// Number of futures.
    pub n_tasks: u32,
    /// Age of the oldest one.
    pub oldest: Duration,
}

/// One pending future.
#[derive(Clone, Copy)]
pub(crate) struct TaskEntry {
    pub(crate) started_by: NameId,
    /// When that turn began, in microseconds since the creation of the system.
    pub(crate) at_us: u64,
    pub(crate) is_hold: bool,
}

/// A slab of pending futures. Adding and removing one takes constant time.
#[derive(Default)]
pub(crate) struct TaskTable {
    slots: Vec<Option<TaskEntry>>,
    free: Vec<usize>,
}

impl TaskTable {
    /// Adds a future and returns its slot.
    pub(crate) fn insert(&mut self, entry: TaskEntry) -> usize {
        if let Some(slot) = self.free.pop() {
            self.slots[slot] = Some(entry);
            return slot;
        }
        self.slots.push(Some(entry));
        self.slots.len() - 1
    }

    /// Frees a slot that [`TaskTable::insert`] has returned.
    pub(crate) fn remove(&mut self, slot: usize) {
        self.slots[slot] = None;
        self.free.push(slot);
        if self.free.len() == self.slots.len() {
            self.slots.clear();
            self.slots.shrink_to(SLOTS_KEPT);
            self.free.clear();
            self.free.shrink_to(SLOTS_KEPT);
        }
    }

    /// Returns a copy of the entries, so that they can be grouped without holding a lock.
    pub(crate) fn entries(&self) -> Vec<TaskEntry> {
        self.slots.iter().flatten().copied().collect()
    }
}

/// Groups futures by the turns that started them. The group with the oldest future comes first.
pub(crate) fn group_tasks(mut entries: Vec<TaskEntry>, now_us: u64) -> Vec<TaskGroup> {
    entries.sort_by_key(|entry| entry.at_us);
    let mut groups: Vec<(TaskEntry, u32)> = Vec::new();
    for entry in entries {
        let index = groups.iter().position(|(oldest, _)| {
            oldest.started_by == entry.started_by && oldest.is_hold == entry.is_hold
        });
        match index {
            Some(index) => groups[index].1 += 1,
            None => groups.push((entry, 1)),
        }
    }
    let to_group = |(oldest, n_tasks): (TaskEntry, u32)| TaskGroup {
        started_by: oldest.started_by.as_str(),
        is_for_message: oldest.started_by.is_message(),
        is_hold: oldest.is_hold,
        n_tasks,
        oldest: Duration::from_micros(now_us.saturating_sub(oldest.at_us)),
    };
    groups.into_iter().map(to_group).collect()
}
