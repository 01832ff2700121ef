//! One timer for the deadlines of all inbound asks on a connection.
//!
//! A timer per ask would cost more than the ask itself, and a periodic check would wake an idle
//! daemon. This timer is set to the earliest deadline, and is off while there are no asks.

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::limits::DEADLINE_TICK;

/// Decides when a table of asks is checked. Call [`Self::add`] and [`Self::clear`] while the table
/// is locked, so that the timer sees its changes in order.
#[derive(Default)]
pub(crate) struct DeadlineTimer {
    /// No ask has an earlier deadline. The ask with this one may have ended already.
    earliest: Mutex<Option<Instant>>,
    changed: Notify,
}

impl DeadlineTimer {
    /// Records the deadline of an ask.
    pub(crate) fn add(&self, deadline: Instant) {
        let mut earliest = self.earliest.lock();
        if earliest.is_none_or(|earliest| deadline < earliest) {
            *earliest = Some(deadline);
            self.changed.notify_one();
        }
    }

    /// Records that the last ask has ended.
    pub(crate) fn clear(&self) {
        if self.earliest.lock().take().is_some() {
            self.changed.notify_one();
        }
    }

    /// Calls `sweep` with the current time when a deadline has passed, at most once per
    /// [`DEADLINE_TICK`]. `sweep` returns the earliest deadline that is left. Never returns.
    pub(crate) async fn run(&self, mut sweep: impl FnMut(Instant) -> Option<Instant>) {
        let mut not_before = Instant::now();
        loop {
            let earliest = *self.earliest.lock();
            let Some(earliest) = earliest else {
                self.changed.notified().await;
                continue;
            };
            if timeout_at(earliest.max(not_before), self.changed.notified()).await.is_ok() {
                continue;
            }
            // Reset first, so that an ask that arrives during the sweep sets the timer again.
            *self.earliest.lock() = None;
            let now = Instant::now();
            not_before = now + DEADLINE_TICK;
            if let Some(deadline) = sweep(now) {
                self.add(deadline);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{advance, timeout};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Runs the timer for a simulated minute, and returns the times of its sweeps. Each sweep
    /// reports the next deadline from `left`.
    async fn record_sweeps(timer: &DeadlineTimer, left: Vec<Instant>) -> Vec<Instant> {
        let mut left = left.into_iter();
        let mut sweeps = Vec::new();
        let running = timer.run(|now| {
            sweeps.push(now);
            left.next()
        });
        timeout(60 * SECOND, running).await.expect_err("it never returns");
        sweeps
    }

    #[tokio::test(start_paused = true)]
    async fn an_ask_that_ends_in_time_causes_no_sweep() {
        let timer = DeadlineTimer::default();
        timer.add(Instant::now() + 2 * SECOND);
        let answer = async {
            advance(SECOND).await;
            timer.clear();
        };
        let (sweeps, ()) = tokio::join!(record_sweeps(&timer, Vec::new()), answer);
        assert!(sweeps.is_empty(), "{sweeps:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_later_ask_with_an_earlier_deadline_is_swept_first() {
        let timer = DeadlineTimer::default();
        let early = Instant::now() + 2 * SECOND;
        let late = Instant::now() + 30 * SECOND;
        timer.add(late);
        let ask = async {
            advance(SECOND).await;
            timer.add(early);
        };
        let (sweeps, ()) = tokio::join!(record_sweeps(&timer, vec![late]), ask);
        assert_eq!(sweeps, [early, late]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_overdue_ask_is_checked_once_per_tick() {
        let timer = DeadlineTimer::default();
        let deadline = Instant::now() + SECOND;
        timer.add(deadline);
        let sweeps = record_sweeps(&timer, vec![deadline]).await;
        assert_eq!(sweeps, [deadline, deadline + DEADLINE_TICK]);
    }
}
