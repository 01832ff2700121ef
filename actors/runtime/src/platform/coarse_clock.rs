//! A coarse clock that is accurate to one kernel timer tick, at a sixth of the cost.
//!
//! A precise reading costs half as much as a short turn, and an ask would need three.
//! `CLOCK_MONOTONIC_COARSE` cheaply tells whether the kernel timer has ticked since the last
//! precise reading. If it has not, that reading is at most one tick (2 to 10 ms) old, or older only
//! if this is a virtual machine that got no CPU time. Simulations always read tokio's paused clock.

use std::cell::Cell;
use std::num::NonZeroU64;
use std::sync::OnceLock;
use std::time::Duration;

use nix::time::{ClockId, clock_getres, clock_gettime};
use tokio::time::Instant;

/// The longest possible tick, that of a kernel with a 100 Hz timer.
const TICK_MAX: Duration = Duration::from_millis(10);

/// The shortest tick that can be observed, because tick ids have a resolution of 2 ms.
const TICK_MIN: Duration = Duration::from_millis(2);

/// The shortest timeout that uses the coarse clock, and so may expire one tick early. With a lower
/// value a tick could be a large part of the timeout; with a higher one ordinary asks would read
/// the precise clock.
pub(crate) const COARSE_WAIT_MIN: Duration = Duration::from_secs(1);

/// A cheap source of approximate time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CoarseClock {
    Real,
    Simulated,
}

/// Identifies a kernel timer tick. Only compared with other ticks read on the same thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tick(NonZeroU64);

thread_local! {
    /// The last precise reading and the tick in which it was taken.
    static LAST_READING: Cell<Option<(Tick, Instant)>> = const { Cell::new(None) };
}

impl CoarseClock {
    /// Returns the current tick, or `None` in simulated time.
    pub(crate) fn tick(self) -> Option<Tick> {
        if self == Self::Simulated {
            return None;
        }
        let now = clock_gettime(ClockId::CLOCK_MONOTONIC_COARSE).ok()?;
        // The lowest bit is set so that the value is never zero. As a result, a 1000 Hz timer
        // appears to tick every 2 ms.
        let ms = now.tv_sec() * 1000 + now.tv_nsec() / 1_000_000;
        NonZeroU64::new(ms.unsigned_abs() | 1).map(Tick)
    }

    /// Returns the start time for a timeout of `wait`. For long timeouts it may be a tick early.
    pub(crate) fn start_of_wait(self, wait: Duration) -> Instant {
        if wait < COARSE_WAIT_MIN { Instant::now() } else { self.approximate_now() }
    }

    /// Returns the current time, up to one tick too early.
    fn approximate_now(self) -> Instant {
        let Some(tick) = self.tick() else { return Instant::now() };
        match LAST_READING.get() {
            Some((last_tick, at)) if last_tick == tick => at,
            _ => {
                let at = Instant::now();
                LAST_READING.set(Some((tick, at)));
                at
            }
        }
    }
}

/// Returns the length of this kernel's tick, or [`TICK_MAX`] if it cannot be queried.
pub(crate) fn tick_length() -> Duration {
    static LENGTH: OnceLock<Duration> = OnceLock::new();
    *LENGTH.get_or_init(|| {
        let resolution = clock_getres(ClockId::CLOCK_MONOTONIC_COARSE);
        resolution.map_or(TICK_MAX, |tick| Duration::from(tick).max(TICK_MIN))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    // Compares ticks rather than milliseconds: a virtual machine may get no CPU time for longer
    // than a tick, which delays its timer.
    #[test]
    fn a_long_wait_never_begins_in_an_earlier_tick() {
        for _ in 0..20 {
            let _cached = CoarseClock::Real.start_of_wait(COARSE_WAIT_MIN);
            let before = Instant::now();
            let first_tick = CoarseClock::Real.tick();
            let deadline = before + Duration::from_secs(20);
            while CoarseClock::Real.tick() == first_tick {
                assert!(Instant::now() < deadline, "the timer does not tick");
                std::hint::spin_loop();
            }
            let start = CoarseClock::Real.start_of_wait(COARSE_WAIT_MIN);
            assert!(start >= before && start <= Instant::now());
        }
    }

    #[test]
    fn short_waits_begin_now() {
        let _cached = CoarseClock::Real.start_of_wait(COARSE_WAIT_MIN);
        let before = Instant::now();
        assert!(CoarseClock::Real.start_of_wait(COARSE_WAIT_MIN / 2) >= before);
    }

    #[tokio::test(start_paused = true)]
    async fn simulated_time_has_no_ticks() {
        let before = CoarseClock::Simulated.start_of_wait(COARSE_WAIT_MIN);
        tokio::time::advance(Duration::from_micros(1)).await;
        let after = CoarseClock::Simulated.start_of_wait(COARSE_WAIT_MIN);
        assert_eq!(after - before, Duration::from_micros(1));
        assert_eq!(CoarseClock::Simulated.tick(), None);
    }
}
