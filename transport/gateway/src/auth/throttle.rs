//! A rate limiter with one token bucket per key.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The maximum number of keys whose bucket is not full. Further keys are rejected, because evicting
/// a key would let an attacker reset its limit.
const KEYS_MAX: usize = 100_000;

/// Allows `burst` events at once, and then one event per `interval`.
pub(crate) struct Throttle<K> {
    interval: Duration,
    burst: u32,
    /// When each key's bucket is full again.
    full_at: Mutex<HashMap<K, Instant>>,
}

impl<K: Eq + Hash + Clone> Throttle<K> {
    pub(crate) fn new(burst: u32, interval: Duration) -> Self {
        Self { interval, burst, full_at: Mutex::default() }
    }

    /// Takes a token for `key`. Returns `false` if the limit is reached.
    pub(crate) fn take(&self, key: &K) -> bool {
        let mut buckets = self.full_at.lock();
        let now = Instant::now();
        if buckets.len() == buckets.capacity() || buckets.len() >= KEYS_MAX {
            buckets.retain(|_, full_at| *full_at > now);
        }
        let previous = buckets.get(key).copied();
        let full_at = previous.unwrap_or(now).max(now) + self.interval;
        let is_allowed = full_at <= now + self.interval * self.burst
            && (previous.is_some() || buckets.len() < KEYS_MAX);
        if is_allowed {
            buckets.insert(key.clone(), full_at);
        }
        is_allowed
    }

    /// Undoes a [`Throttle::take`].
    pub(crate) fn refund(&self, key: &K) {
        if let Some(full_at) = self.full_at.lock().get_mut(key) {
            *full_at -= self.interval;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_key_gets_a_burst_and_then_one_token_per_interval() {
        let throttle = Throttle::new(3, Duration::from_secs(2));
        let n_taken = |key| (0..10).filter(|_| throttle.take(&key)).count();
        assert_eq!([n_taken(1), n_taken(1), n_taken(2)], [3, 0, 3]);
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(n_taken(1), 1);
        tokio::time::advance(Duration::from_secs(3_600)).await;
        assert_eq!(n_taken(1), 3);
    }
}
