//! Rate limit for bulk data: token buckets that all of a link's transfers share.

use std::num::NonZeroU64;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::{BULK_CHUNK_BYTES, BULK_SMALL_CHUNK_BYTES, BULK_STALL_TIMEOUT};

/// The rate of all data that QUIC carries. It is encrypted on the thread of the messages, so a
/// higher rate would delay them. A lower one slows down transfers where TCP is blocked.
const QUIC_RATE: BulkRate =
    BulkRate(NonZeroU64::new(256 * 1024 * 1024).expect("a constant above zero"));

/// The lowest rate. Below it, sending one chunk for each of [`crate::limits::BULK_OPEN_MAX`]
/// transfers would come too close to the stall timeout.
const RATE_MIN: u64 = (crate::limits::BULK_OPEN_MAX * BULK_SMALL_CHUNK_BYTES) as u64
    / (BULK_STALL_TIMEOUT.as_secs() / 2);

/// The credit that builds up during a pause. With a lower value, a timer that fires late costs
/// bandwidth. A higher value lets a burst fill the network's buffers and delay messages.
const BURST: Duration = Duration::from_millis(10);

/// Under a limit, a chunk is at most this fraction of a second's data, unless that is tiny.
const CHUNKS_PER_SECOND: u64 = 1_000;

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
    fn new(rate: BulkRate) -> Self {
        Self { rate, used_until: Instant::now() }
    }

    /// Reserves `bytes` and returns when they may be sent.
    fn reserve(&mut self, bytes: usize, now: Instant) -> Instant {
        let earliest = now.checked_sub(BURST).unwrap_or(now);
        let start = self.used_until.max(earliest);
        self.used_until = start + self.rate.time_for(bytes);
        start.max(now)
    }
}

/// What carries the data of an open transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Carrier {
    Quic,
    Tcp,
}

/// The rate limiter of one link.
#[derive(Debug)]
pub(crate) struct RateLimiter(Mutex<Buckets>);

#[derive(Debug)]
struct Buckets {
    sent: Option<TokenBucket>,
    received: Option<TokenBucket>,
    sent_over_quic: TokenBucket,
}

impl RateLimiter {
    pub(crate) fn new() -> Self {
        let sent_over_quic = TokenBucket::new(QUIC_RATE);
        Self(Mutex::new(Buckets { sent: None, received: None, sent_over_quic }))
    }

    pub(crate) fn set(&self, rate: Option<BulkRate>) {
        let mut buckets = self.0.lock();
        if buckets.sent.as_ref().map(|bucket| bucket.rate) != rate {
            buckets.sent = rate.map(TokenBucket::new);
            buckets.received = rate.map(TokenBucket::new);
        }
    }

    /// How many bytes to send at once.
    pub(crate) fn chunk_bytes(&self, carrier: Carrier) -> usize {
        let limit = self.0.lock().sent.as_ref().map(|bucket| bucket.rate.bytes_per_s());
        match (carrier, limit) {
            (Carrier::Quic, _) => BULK_SMALL_CHUNK_BYTES,
            (Carrier::Tcp, None) => BULK_CHUNK_BYTES,
            (Carrier::Tcp, Some(rate)) => (rate / CHUNKS_PER_SECOND)
                .clamp(BULK_SMALL_CHUNK_BYTES as u64, BULK_CHUNK_BYTES as u64)
                as usize,
        }
    }

    /// Returns when `bytes` may be sent.
    pub(crate) fn reserve_sending(&self, carrier: Carrier, bytes: usize) -> Instant {
        let now = Instant::now();
        let Buckets { sent, sent_over_quic, .. } = &mut *self.0.lock();
        let buckets = sent.iter_mut().chain((carrier == Carrier::Quic).then_some(sent_over_quic));
        buckets.map(|bucket| bucket.reserve(bytes, now)).max().unwrap_or(now)
    }

    /// Counts `bytes` that have arrived, and returns when their transfer may be read again.
    pub(crate) fn record_received(&self, bytes: usize) -> Instant {
        let now = Instant::now();
        self.0.lock().received.as_mut().map_or(now, |bucket| bucket.reserve(bytes, now))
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

    #[tokio::test(start_paused = true)]
    async fn without_a_limit_only_quic_is_slowed_down() {
        let limiter = RateLimiter::new();
        let delay = |carrier| {
            limiter.reserve_sending(carrier, 256 * MIB);
            limiter.reserve_sending(carrier, 1) - Instant::now()
        };
        assert_eq!([Carrier::Tcp, Carrier::Quic].map(delay), [0, 1].map(Duration::from_secs));
    }

    #[tokio::test(start_paused = true)]
    async fn setting_the_same_rate_again_gives_no_credit() {
        let limiter = RateLimiter::new();
        let rate = BulkRate::new(MIB as u64).ok();
        limiter.set(rate);
        limiter.record_received(MIB);
        limiter.set(rate);
        assert_eq!(limiter.record_received(1) - Instant::now(), Duration::from_secs(1));
    }

    #[test]
    fn rate_below_minimum_is_rejected() {
        assert_eq!(BulkRate::new(0), Err(BulkRateError { bytes_per_s: 0 }));
        assert!(BulkRate::new(RATE_MIN - 1).is_err());
        assert_eq!(BulkRate::new(RATE_MIN).map(BulkRate::bytes_per_s), Ok(RATE_MIN));
    }
}
