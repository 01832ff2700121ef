//! Metrics about how long jobs wait for locks.
//!
//! The counters cover all master terms of the process, and two gauges show the current state. The
//! lock actor writes them, and any thread can read them without a lock. For individual jobs and
//! locks, see `gnt-debug locks`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper bounds of the histogram buckets. A free lock is granted within one turn of the lock actor.
/// Other locks are held for a job step: milliseconds for a configuration change, seconds for a
/// guest start or stop, minutes to hours for a disk copy. Fewer buckets could not tell these apart,
/// and each further one adds a time series for every master.
const BUCKET_BOUNDS: [Duration; 8] = [
    Duration::from_millis(1),
    Duration::from_millis(10),
    Duration::from_millis(100),
    Duration::from_secs(1),
    Duration::from_secs(10),
    Duration::from_secs(60),
    Duration::from_secs(600),
    Duration::from_secs(3600),
];

/// The lock metrics of a process.
#[derive(Debug, Default)]
pub struct LockWaits {
    /// Grants per bucket. The last bucket has no upper bound.
    grants: [AtomicU64; BUCKET_BOUNDS.len() + 1],
    waited_us: AtomicU64,
    waiting: AtomicU64,
    held: AtomicU64,
}

/// The values of [`LockWaits`] at one point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockWaitsSnapshot {
    /// The number of granted requests per bucket (not cumulative), with the bucket's inclusive
    /// upper bound. `None` means unbounded.
    pub grants: Vec<(Option<Duration>, u64)>,
    /// The total wait time of all granted requests.
    pub waited: Duration,
    /// The number of jobs that are waiting.
    pub waiting: u64,
    /// The number of held locks, counted once per holder. Zero unless this node is the master.
    pub held: u64,
}

impl LockWaits {
    /// Records a request that was granted after waiting for `waited`.
    pub(crate) fn record_grant(&self, waited: Duration) {
        let bucket = BUCKET_BOUNDS.iter().take_while(|bound| waited > **bound).count();
        self.grants[bucket].fetch_add(1, Ordering::Relaxed);
        let us = u64::try_from(waited.as_micros()).unwrap_or(u64::MAX);
        self.waited_us.fetch_add(us, Ordering::Relaxed);
    }

    /// Sets the current numbers of waiting jobs and held locks.
    pub(crate) fn set_gauges(&self, waiting: usize, held: usize) {
        self.waiting.store(waiting as u64, Ordering::Relaxed);
        self.held.store(held as u64, Ordering::Relaxed);
    }

    /// Reads the current values.
    #[must_use]
    pub fn snapshot(&self) -> LockWaitsSnapshot {
        let bounds = BUCKET_BOUNDS.into_iter().map(Some).chain([None]);
        let counts = self.grants.iter().map(|count| count.load(Ordering::Relaxed));
        LockWaitsSnapshot {
            grants: bounds.zip(counts).collect(),
            waited: Duration::from_micros(self.waited_us.load(Ordering::Relaxed)),
            waiting: self.waiting.load(Ordering::Relaxed),
            held: self.held.load(Ordering::Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_is_counted_in_the_first_bucket_that_contains_it() {
        let waits = LockWaits::default();
        let ms = Duration::from_millis;
        let secs = Duration::from_secs;
        for waited in [Duration::ZERO, ms(1), ms(2), secs(10), secs(7200)] {
            waits.record_grant(waited);
        }
        waits.set_gauges(3, 7);
        let snapshot = waits.snapshot();
        let counts: Vec<u64> = snapshot.grants.iter().map(|(_, count)| *count).collect();
        assert_eq!(counts, [2, 1, 0, 0, 1, 0, 0, 0, 1]);
        assert_eq!(snapshot.grants.last().map(|(bound, _)| *bound), Some(None));
        assert_eq!(snapshot.waited, secs(7210) + ms(3));
        assert_eq!((snapshot.waiting, snapshot.held), (3, 7));
        assert!(BUCKET_BOUNDS.is_sorted());
    }
}
