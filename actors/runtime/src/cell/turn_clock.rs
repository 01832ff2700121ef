//! Timing of turns that avoids reading the clock for every turn.
//!
//! Reading the clock costs half as much as a short turn, so short turns are measured in groups. A
//! group has only turns of one name, so that no time is charged to another message, and groups grow
//! only while their turns stay short. Once they have their maximum size, nothing is measured for
//! the rest of the current kernel timer tick. A turn that spans the end of that tick is charged the
//! elapsed time minus one tick, which is a lower bound. A deadline is never compared with a reading
//! from an earlier tick.

use std::num::NonZeroU64;

use tokio::time::Instant;

use crate::flight::FlightRecorder;
use crate::platform::{CoarseClock, Tick, tick_length};

/// Maximum number of turns in a group. A lower value reads the clock more often; a higher one makes
/// the timestamps within a burst coarser.
const GROUP_TURNS_MAX: u8 = 8;

/// The longest group that counts as short. After a longer one, turns are measured individually
/// again. A lower value would trigger on ordinary work; a higher one would measure long turns less
/// accurately.
const SHORT_GROUP_NS: u64 = 400_000;

/// The shortest group that counts as long. A long group is recorded as one long turn; for a shorter
/// group the mean is recorded. A lower value would report ordinary work as long; a higher one would
/// hide a long turn among short ones.
const LONG_GROUP_NS: u64 = 4_000_000;

const _: () = assert!(LONG_GROUP_NS >= 10 * SHORT_GROUP_NS);

/// Measures the turns of one actor.
pub(crate) struct TurnClock {
    cached: Option<Reading>,
    /// The maximum size of the next group, minus one.
    turns_to_skip: u8,
    coarse_clock: CoarseClock,
}

#[derive(Clone, Copy)]
struct Reading {
    at: Instant,
    /// `at` as a flight recorder timestamp, plus one. Lazy, since not every reading starts a turn.
    at_us: Option<NonZeroU64>,
    /// The tick in which the clock was read. `None` in simulated time.
    tick: Option<Tick>,
    /// Number of turns that have ended since the reading.
    turns: u8,
    /// Whether unmeasured time has passed since the reading.
    has_gap: bool,
}

impl TurnClock {
    pub(crate) fn new(coarse_clock: CoarseClock) -> Self {
        Self { cached: None, turns_to_skip: 0, coarse_clock }
    }

    /// Discards the cached reading. Call it when time may have passed outside of turns.
    pub(crate) fn invalidate(&mut self) {
        self.cached = None;
    }

    /// Like [`TurnClock::invalidate`], but keeps a reading from the current tick if turns are
    /// short.
    pub(crate) fn resume(&mut self) {
        let usable = self
            .cached
            .filter(|reading| self.has_max_group_size() && self.is_from_current_tick(reading));
        self.cached = usable.map(|reading| Reading { has_gap: true, turns: 0, ..reading });
    }

    /// Whether turns are so short that groups have reached their maximum size.
    fn has_max_group_size(&self) -> bool {
        self.turns_to_skip == GROUP_TURNS_MAX - 1
    }

    fn is_from_current_tick(&self, reading: &Reading) -> bool {
        reading.tick.is_some() && reading.tick == self.coarse_clock.tick()
    }

    fn reading(&mut self) -> &mut Reading {
        self.cached.get_or_insert_with(|| Reading::new(self.coarse_clock.tick()))
    }

    /// Returns the approximate current time, from the cached reading if there is one.
    pub(crate) fn now(&mut self) -> Instant {
        self.reading().at
    }

    /// Returns [`TurnClock::now`] as a flight recorder timestamp.
    pub(crate) fn now_us(&mut self, flight: &FlightRecorder) -> u64 {
        let reading = self.reading();
        let stored = || NonZeroU64::MIN.saturating_add(flight.timestamp_us(reading.at));
        reading.at_us.get_or_insert_with(stored).get() - 1
    }

    /// Like [`TurnClock::now`], but at most one tick old. Use it for comparisons with deadlines.
    pub(crate) fn now_for_deadline(&mut self) -> Instant {
        let read = self.cached.filter(|reading| reading.turns > 0);
        if read.is_some_and(|reading| !self.is_from_current_tick(&reading)) {
            self.invalidate();
        }
        self.now()
    }

    /// Ends a turn and returns the duration to record, in nanoseconds: the mean of the group, the
    /// total if the group was long, or 0 if the turn was not measured. Set `ends_group` if there is
    /// no next turn or it has another name.
    pub(crate) fn end_turn(&mut self, ends_group: bool) -> u64 {
        let Some(reading) = &mut self.cached else { return 0 };
        reading.turns += 1;
        let reading = *reading;
        if !ends_group && reading.turns <= self.turns_to_skip {
            return 0;
        }
        if reading.has_gap && self.is_from_current_tick(&reading) {
            self.cached = Some(Reading { turns: 0, ..reading });
            return 0;
        }
        let now = Reading::new(self.coarse_clock.tick());
        let took = now.at.saturating_duration_since(reading.at);
        let took_ns = if reading.has_gap {
            // Up to one tick may have passed between turns or in earlier groups.
            nanoseconds(took.saturating_sub(tick_length()))
        } else {
            nanoseconds(took)
        };
        self.turns_to_skip = match took_ns {
            _ if reading.has_gap => 0,
            0..SHORT_GROUP_NS => (self.turns_to_skip * 2 + 1).min(GROUP_TURNS_MAX - 1),
            _ => 0,
        };
        self.cached =
            Some(Reading { has_gap: self.has_max_group_size() && now.tick.is_some(), ..now });
        if took_ns < LONG_GROUP_NS { took_ns / u64::from(reading.turns) } else { took_ns }
    }
}

fn nanoseconds(took: std::time::Duration) -> u64 {
    u64::try_from(took.as_nanos()).unwrap_or(u64::MAX)
}

impl Reading {
    fn new(tick: Option<Tick>) -> Self {
        Self { at: Instant::now(), at_us: None, tick, turns: 0, has_gap: false }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Runs short turns until groups have their maximum size.
    async fn warm_up(clock: &mut TurnClock) {
        for _ in 0..100 {
            clock.now();
            tokio::time::advance(Duration::from_micros(2)).await;
            clock.end_turn(false);
        }
        clock.end_turn(true);
    }

    /// Runs a burst of turns with the given durations and returns the recorded ones, all in µs.
    async fn run_burst(clock: &mut TurnClock, turns_us: &[u64]) -> Vec<u64> {
        let mut recorded = Vec::new();
        for (n, us) in turns_us.iter().enumerate() {
            clock.now();
            tokio::time::advance(Duration::from_micros(*us)).await;
            let is_last = n + 1 == turns_us.len();
            recorded.push(clock.end_turn(is_last) / 1000);
        }
        recorded
    }

    #[tokio::test(start_paused = true)]
    async fn a_turn_that_runs_alone_is_measured() {
        let mut clock = TurnClock::new(CoarseClock::Simulated);
        warm_up(&mut clock).await;
        assert_eq!(run_burst(&mut clock, &[50]).await, [50]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_of_short_turns_is_measured_in_groups() {
        let mut clock = TurnClock::new(CoarseClock::Simulated);
        warm_up(&mut clock).await;
        let recorded = run_burst(&mut clock, &[10, 10, 10, 10, 10, 10, 10, 18, 5, 7]).await;
        assert_eq!(recorded, [0, 0, 0, 0, 0, 0, 0, 11, 0, 6]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_turn_among_short_ones_is_not_averaged_away() {
        let mut clock = TurnClock::new(CoarseClock::Simulated);
        warm_up(&mut clock).await;
        let recorded = run_burst(&mut clock, &[10, 30_000, 10, 10, 10, 10, 10, 10, 9]).await;
        assert_eq!(recorded, [0, 0, 0, 0, 0, 0, 0, 30_070, 9]);
    }

    #[tokio::test(start_paused = true)]
    async fn turns_that_are_not_short_are_measured_one_by_one() {
        let mut clock = TurnClock::new(CoarseClock::Simulated);
        let turns = [3000, 2000, 1000, 5000];
        assert_eq!(run_burst(&mut clock, &turns).await, turns);
    }

    #[tokio::test(start_paused = true)]
    async fn a_deadline_is_not_compared_with_an_old_reading() {
        let mut clock = TurnClock::new(CoarseClock::Simulated);
        warm_up(&mut clock).await;
        let start = clock.now();
        tokio::time::advance(Duration::from_secs(1)).await;
        clock.end_turn(false);
        assert_eq!(clock.now(), start, "the group has not ended");
        assert_eq!(clock.now_for_deadline(), start + Duration::from_secs(1));
    }

    #[test]
    fn a_long_turn_after_unmeasured_turns_is_accurate_to_one_tick() {
        let mut clock = TurnClock::new(CoarseClock::Real);
        let mut measured_ns = 1;
        while measured_ns > 0 {
            clock.resume();
            clock.now();
            measured_ns = clock.end_turn(true);
        }
        let took = 5 * tick_length();
        clock.resume();
        clock.now();
        let begun = Instant::now();
        while begun.elapsed() < took {
            std::hint::spin_loop();
        }
        let recorded_ns = clock.end_turn(true);
        assert!(u128::from(recorded_ns) >= (took - tick_length()).as_nanos(), "{recorded_ns}");
    }
}
