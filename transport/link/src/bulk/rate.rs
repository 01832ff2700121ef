//! Rate limit for bulk data: a token bucket that all of a link's transfers share.

use std::num::NonZeroU64;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::limits::{BULK_CHUNK_BYTES, BULK_STALL_TIMEOUT};

/// The default bulk rate, about a quarter of what one core can encrypt. A lower rate leaves a fast
/// network idle during a migration. A higher rate lets copies use up the core that the network
/// thread needs for messages.
pub const BULK_RATE_DEFAULT: BulkRate =
    BulkRate(NonZeroU64::new(256 * 1024 * 1024).expect("a constant above zero"));

/// The lowest rate. Below it, sending one chunk for each of [`crate::limits::BULK_OPEN_MAX`]
/// transfers would come too close to the stall timeout.
const RATE_MIN: u64 =
    (crate::limits::BULK_OPEN_MAX * BULK_CHUNK_BYTES) as u64 / (BULK_STALL_TIMEOUT.as_secs() / 2);

/// The credit that builds up during a pause. A lower value needs a timer for every chunk. A higher
/// value lets a burst fill the socket buffers and delay messages.
const BURST: Duration = Duration::from_millis(2);

/// A rate in bytes per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BulkRate(NonZeroU64);

/// The requested rate is too low.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{bytes_per_s} bytes per second are too slow for bulk data, at least {RATE_MIN} are needed"
)]
pub struct BulkRateError {
    /// The requested rate.
    pub bytes_per_s: u64,
}

impl BulkRate {
    /// Creates a rate from bytes per second.
    ///
    /// # Errors
    /// [`BulkRateError`] if the rate is so low that transfers would time out.
    pub fn new(bytes_per_s: u64) -> Result<Self, BulkRateError> {
        match NonZeroU64::new(bytes_per_s) {
            Some(rate) if bytes_per_s >= RATE_MIN => Ok(Self(rate)),
            _ => Err(BulkRateError { bytes_per_s }),
        }
    }

    /// The rate in bytes per second.
    #[must_use]
    pub fn bytes_per_s(self) -> u64 {
        self.0.get()
    }

    fn time_for(self, bytes: usize) -> Duration {
        let ns = bytes as u128 * 1_000_000_000 / u128::from(self.0.get());
        Duration::from_nanos(u64::try_from(ns).unwrap_or(u64::MAX))
    }
}

/// The token bucket. Callers pass in the current time.
#[derive(Debug)]
struct TokenBucket {
    rate: BulkRate,
    /// The time until which earlier data has used up the rate.
    used_until: Instant,
}

impl TokenBucket {
    /// Reserves `bytes` and returns when they may be sent.
    fn reserve(&mut self, bytes: usize, now: Instant) -> Instant {
        let earliest = now.checked_sub(BURST).unwrap_or(now);
        let start = self.used_until.max(earliest);
        self.used_until = start + self.rate.time_for(bytes);
        start.max(now)
    }
}

/// The rate limiter of one link.
#[derive(Debug)]
pub(crate) struct RateLimiter(Mutex<TokenBucket>);

impl RateLimiter {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(TokenBucket { rate: BULK_RATE_DEFAULT, used_until: Instant::now() }))
    }

    pub(crate) fn set(&self, rate: BulkRate) {
        self.0.lock().rate = rate;
    }

    /// Waits until `bytes` may be sent.
    pub(crate) async fn take(&self, bytes: usize) {
        let now = Instant::now();
        let at = self.0.lock().reserve(bytes, now);
        if at > now {
            sleep_until(at).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    fn bucket(now: Instant) -> TokenBucket {
        TokenBucket { rate: BulkRate::new(MIB as u64).expect("enough"), used_until: now }
    }

    #[tokio::test(start_paused = true)]
    async fn reservations_follow_the_rate() {
        let start = Instant::now();
        let mut bucket = bucket(start);
        let last = (0..10).map(|_| bucket.reserve(MIB, start)).last();
        assert_eq!(last, Some(start + Duration::from_secs(9)));
    }

    #[tokio::test(start_paused = true)]
    async fn pause_earns_at_most_one_burst() {
        let start = Instant::now();
        let mut bucket = bucket(start);
        let later = start + Duration::from_secs(60);
        assert_eq!(bucket.reserve(MIB, later), later);
        assert_eq!(bucket.reserve(MIB, later), later + Duration::from_secs(1) - BURST);
    }

    #[test]
    fn rate_below_minimum_is_rejected() {
        assert_eq!(BulkRate::new(0), Err(BulkRateError { bytes_per_s: 0 }));
        assert!(BulkRate::new(RATE_MIN - 1).is_err());
        assert_eq!(BulkRate::new(RATE_MIN).map(BulkRate::bytes_per_s), Ok(RATE_MIN));
    }
}
