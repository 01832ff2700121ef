//! The flight recorder of an actor: its most recent turns and its counters.
//!
//! Only the actor's thread writes records, but any thread can read them. Writes are single-word
//! stores without a lock, so a reader discards the records that were overwritten while it read.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::names::NameId;
use crate::task_table::{TaskEntry, TaskGroup, TaskTable, group_tasks};

/// Number of records kept per actor, enough to see what led to a panic or a stall. With fewer, the
/// last burst would push out the cause; each one costs 16 bytes in every actor that has ever run.
pub const FLIGHT_RECORDS: usize = 32;

/// Number of message types whose slowest turn is remembered. Usually only the slowest one or two
/// matter, and more would lengthen the search after each slow turn.
pub const SLOWEST_KEPT: usize = 4;

const NAME_SHIFT: u32 = 48;
const TIME_MASK: u64 = (1 << NAME_SHIFT) - 1;

/// One turn of an actor: a message or a continuation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlightRecord {
    /// Wire name of the message, or `closure`, `then`, `hold`, `timer`, `started`, `stopping`.
    pub name: &'static str,
    /// Start of the turn, relative to the creation of the system. For an unmeasured turn it can be
    /// up to one kernel timer tick (2 to 10 ms) too early.
    pub at: Duration,
    /// Duration of the turn. Short turns are measured in groups: the last turn of a group has the
    /// group's mean (or its total, if that is 4 ms or more), and the others have zero. Once groups
    /// have their maximum size, all turns have zero for the rest of the timer tick; the turn that
    /// spans the end of the tick has the elapsed time minus one tick.
    pub took: Duration,
}

/// A turn that blocked its thread for longer than [`crate::STUCK_AFTER`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stall {
    /// Name of the turn, as in [`FlightRecord::name`].
    pub during: &'static str,
    /// When the watchdog first saw the turn, which is up to one poll interval after its start.
    pub since: Instant,
    /// Duration of the turn as of the watchdog's last report.
    pub took: Duration,
    /// Whether the turn has ended.
    pub is_over: bool,
}

/// A panic of an actor, or a failure that one of its children has escalated.
///
/// The panic message is not kept, because it may quote the data that the actor was working on. It
/// is in the log and in [`crate::SystemEvent::Failed`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Name of the turn, as in [`FlightRecord::name`], or `factory` or `child`.
    pub during: &'static str,
    /// When the actor failed.
    pub at: Instant,
}

/// What is recorded only for actors that have stalled, failed or started a future.
#[derive(Default)]
struct Details {
    n_stalls: u32,
    last_stall: Option<Stall>,
    last_failure: Option<Failure>,
    tasks: TaskTable,
}

/// Lists a future in its actor's flight recorder until this is dropped.
pub(crate) struct TaskGuard {
    details: Arc<Mutex<Details>>,
    slot: usize,
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        self.details.lock().tasks.remove(self.slot);
    }
}

/// The first word has the name and start time, the second the duration in nanoseconds.
type Record = [AtomicU64; 2];

/// Counters and records of one actor.
pub(crate) struct FlightRecorder {
    epoch: Instant,
    /// Allocated at the second turn, so that an actor that has only started needs just one record.
    ring: OnceLock<Box<[Record; FLIGHT_RECORDS]>>,
    first: Record,
    handled: AtomicU64,
    restarts: AtomicU32,
    /// Allocated on first use, to keep idle actors small. No actor code runs under the lock.
    details: OnceLock<Arc<Mutex<Details>>>,
    /// Name and start time of the running turn, or zero if there is none.
    busy: AtomicU64,
    slowest: [AtomicU64; SLOWEST_KEPT],
}

/// Packs a time into the low 48 bits (almost nine years in microseconds) and the name above it. The
/// result is never zero, because no name id is.
fn pack(name: NameId, time: u64) -> u64 {
    name.bits() << NAME_SHIFT | time.min(TIME_MASK)
}

fn unpack(word: u64) -> (&'static str, u64) {
    (NameId::from_bits(word >> NAME_SHIFT).as_str(), word & TIME_MASK)
}

impl FlightRecorder {
    pub(crate) fn new(epoch: Instant) -> Self {
        Self {
            epoch,
            ring: OnceLock::new(),
            first: Record::default(),
            handled: AtomicU64::new(0),
            restarts: AtomicU32::new(0),
            details: OnceLock::new(),
            busy: AtomicU64::new(0),
            slowest: [const { AtomicU64::new(0) }; SLOWEST_KEPT],
        }
    }

    /// Converts `at` to microseconds since the creation of the system.
    pub(crate) fn timestamp_us(&self, at: Instant) -> u64 {
        at.saturating_duration_since(self.epoch).as_micros() as u64
    }

    /// Records the start of a turn.
    pub(crate) fn begin(&self, name: NameId, at_us: u64) {
        self.busy.store(pack(name, at_us), Ordering::Relaxed);
    }

    /// Discards the turn that was begun, because its message had expired.
    pub(crate) fn cancel(&self) {
        self.busy.store(0, Ordering::Relaxed);
    }

    /// Records the end of the current turn.
    pub(crate) fn end(&self, name: NameId, took_ns: u64) {
        let begun = self.busy.load(Ordering::Relaxed);
        let number = self.handled.load(Ordering::Relaxed);
        let record = match number {
            0 => &self.first,
            _ => &self.ring.get_or_init(Box::default)[number as usize % FLIGHT_RECORDS],
        };
        record[0].store(begun, Ordering::Relaxed);
        record[1].store(took_ns, Ordering::Relaxed);
        self.handled.store(number + 1, Ordering::Release);
        self.busy.store(0, Ordering::Relaxed);
        if took_ns > self.slowest[SLOWEST_KEPT - 1].load(Ordering::Relaxed) & TIME_MASK {
            self.update_slowest(name, took_ns);
        }
    }

    /// Updates `slowest`, which is sorted and has one entry per name. For an actor with fewer than
    /// [`SLOWEST_KEPT`] message types this runs after every measured turn, mostly without effect.
    fn update_slowest(&self, name: NameId, took_ns: u64) {
        let mut entries = [0; SLOWEST_KEPT];
        for (entry, word) in entries.iter_mut().zip(&self.slowest) {
            *entry = word.load(Ordering::Relaxed);
        }
        match entries.iter_mut().find(|word| **word != 0 && **word >> NAME_SHIFT == name.bits()) {
            Some(word) if *word & TIME_MASK >= took_ns => return,
            Some(word) => *word = pack(name, took_ns),
            None => entries[SLOWEST_KEPT - 1] = pack(name, took_ns),
        }
        entries.sort_by_key(|word| std::cmp::Reverse(word & TIME_MASK));
        for (word, value) in self.slowest.iter().zip(entries) {
            word.store(value, Ordering::Relaxed);
        }
    }

    pub(crate) fn record_restart(&self) {
        self.restarts.fetch_add(1, Ordering::Relaxed);
    }

    fn details(&self) -> &Arc<Mutex<Details>> {
        self.details.get_or_init(Arc::default)
    }

    pub(crate) fn record_failure(&self, failure: Failure) {
        self.details().lock().last_failure = Some(failure);
    }

    pub(crate) fn last_failure(&self) -> Option<Failure> {
        self.details.get()?.lock().last_failure
    }

    /// Records a future that the running turn starts. This reads no clock: the future counts from
    /// the start of the turn.
    pub(crate) fn track_task(&self, is_hold: bool) -> TaskGuard {
        let turn = self.busy.load(Ordering::Relaxed);
        let started_by = NameId::from_bits(turn >> NAME_SHIFT);
        let entry = TaskEntry { started_by, at_us: turn & TIME_MASK, is_hold };
        let details = Arc::clone(self.details());
        let slot = details.lock().tasks.insert(entry);
        TaskGuard { details, slot }
    }

    /// Returns the pending futures, oldest first.
    pub(crate) fn tasks(&self, now: Instant) -> Vec<TaskGroup> {
        let Some(details) = self.details.get() else { return Vec::new() };
        let entries = details.lock().tasks.entries();
        group_tasks(entries, self.timestamp_us(now))
    }

    /// Records a report of the watchdog. `is_new` is false if the same turn was reported before.
    pub(crate) fn record_stall(&self, stall: Stall, is_new: bool) {
        let mut details = self.details().lock();
        details.n_stalls += u32::from(is_new);
        details.last_stall = Some(stall);
    }

    /// Returns the number of stalled turns and the most recent one.
    pub(crate) fn stalls(&self) -> (u32, Option<Stall>) {
        let Some(details) = self.details.get() else { return (0, None) };
        let details = details.lock();
        (details.n_stalls, details.last_stall)
    }

    pub(crate) fn n_handled(&self) -> u64 {
        self.handled.load(Ordering::Acquire)
    }

    pub(crate) fn n_restarts(&self) -> u32 {
        self.restarts.load(Ordering::Relaxed)
    }

    /// Returns the name of the running turn and how long it has been running.
    pub(crate) fn running_turn(&self, now: Instant) -> Option<(&'static str, Duration)> {
        let word = self.busy.load(Ordering::Relaxed);
        if word == 0 {
            return None;
        }
        let (name, at_us) = unpack(word);
        let began = self.epoch + Duration::from_micros(at_us);
        Some((name, now.saturating_duration_since(began)))
    }

    pub(crate) fn slowest_turns(&self) -> Vec<(&'static str, Duration)> {
        let words = self.slowest.iter().map(|word| word.load(Ordering::Relaxed));
        words
            .filter(|word| *word != 0)
            .map(unpack)
            .map(|(name, took_ns)| (name, Duration::from_nanos(took_ns)))
            .collect()
    }

    /// Returns the time since the start of the last finished turn, or `None` if there is none.
    pub(crate) fn time_since_last_turn(&self, now: Instant) -> Option<Duration> {
        let number = self.n_handled().checked_sub(1)?;
        let at_us = self.record(number)[0].load(Ordering::Relaxed) & TIME_MASK;
        Some(Duration::from_micros(self.timestamp_us(now).saturating_sub(at_us)))
    }

    fn record(&self, number: u64) -> &Record {
        match (number, self.ring.get()) {
            (1.., Some(ring)) => &ring[number as usize % FLIGHT_RECORDS],
            (0, _) | (_, None) => &self.first,
        }
    }

    /// Returns the most recent records, oldest first.
    pub(crate) fn records(&self) -> Vec<FlightRecord> {
        let end = self.n_handled();
        let first = end.saturating_sub(FLIGHT_RECORDS as u64);
        let read = |number: u64| {
            let record = self.record(number);
            let (name, at_us) = unpack(record[0].load(Ordering::Relaxed));
            let took = Duration::from_nanos(record[1].load(Ordering::Relaxed));
            (number, FlightRecord { name, at: Duration::from_micros(at_us), took })
        };
        let records: Vec<_> = (first..end).map(read).collect();
        // Records written during the read replaced the oldest ones; one more may be half written.
        let written = self.n_handled() - end;
        let lost_before = if written == 0 && self.busy.load(Ordering::Relaxed) == 0 {
            first
        } else {
            first + written + 1
        };
        records
            .into_iter()
            .filter(|(number, _)| *number >= lost_before)
            .map(|(_, record)| record)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::intern;

    #[test]
    fn keeps_the_last_records_in_order() {
        let epoch = Instant::now();
        let flight = FlightRecorder::new(epoch);
        let name = intern("flight-test");
        for turn in 1..=FLIGHT_RECORDS as u64 + 3 {
            flight.begin(name, flight.timestamp_us(epoch + Duration::from_micros(turn)));
            flight.end(name, turn);
        }
        let records = flight.records();
        assert_eq!(records.len(), FLIGHT_RECORDS);
        assert_eq!(records[0].at, Duration::from_micros(4));
        assert_eq!(records.last().map(|record| record.took), Some(Duration::from_nanos(35)));
        assert_eq!(flight.n_handled(), 35);
    }

    #[test]
    fn slowest_has_one_entry_per_name() {
        let epoch = Instant::now();
        let flight = FlightRecorder::new(epoch);
        let turns = [("slow-a", 50), ("slow-b", 90), ("slow-a", 70), ("slow-a", 10), ("slow-c", 5)];
        for (name, took_ns) in turns {
            flight.begin(intern(name), flight.timestamp_us(epoch));
            flight.end(intern(name), took_ns);
        }
        let slowest: Vec<_> = flight
            .slowest_turns()
            .into_iter()
            .map(|(name, took)| (name, took.as_nanos() as u64))
            .collect();
        assert_eq!(slowest, [("slow-b", 90), ("slow-a", 70), ("slow-c", 5)]);
    }

    #[test]
    fn repeated_reports_of_one_turn_count_as_one_stall() {
        let epoch = Instant::now();
        let flight = FlightRecorder::new(epoch);
        assert_eq!(flight.stalls(), (0, None));
        let stall = |took| Stall {
            during: "slow-a",
            since: epoch,
            took: Duration::from_millis(took),
            is_over: false,
        };
        flight.record_stall(stall(500), true);
        flight.record_stall(stall(1000), false);
        let over = Stall { is_over: true, ..stall(1200) };
        flight.record_stall(over, false);
        assert_eq!(flight.stalls(), (1, Some(over)));
        flight.record_stall(stall(500), true);
        assert_eq!(flight.stalls(), (2, Some(stall(500))));
    }
}
