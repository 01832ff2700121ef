//! Throttles the logging of frequent events, such as refusals of a peer that retries immediately.

use std::time::Duration;

use tokio::time::Instant;

/// Minimum interval between log messages.
pub(crate) const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Counts the occurrences of an event since it was last logged.
#[derive(Debug, Default)]
pub struct LogThrottle {
    count: u64,
    last_logged: Option<Instant>,
}

impl LogThrottle {
    /// Counts an occurrence. Returns the number of unlogged occurrences when it is time to log
    /// them: the first time, and then at most once a minute.
    pub fn record(&mut self) -> Option<u64> {
        self.count += 1;
        if self.last_logged.is_some_and(|logged_at| logged_at.elapsed() < LOG_INTERVAL) {
            return None;
        }
        self.last_logged = Some(Instant::now());
        Some(std::mem::take(&mut self.count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn repeated_events_are_reported_as_a_count() {
        let mut throttle = LogThrottle::default();
        assert_eq!(throttle.record(), Some(1));
        assert!((0..500).all(|_| throttle.record().is_none()));
        tokio::time::advance(LOG_INTERVAL).await;
        assert_eq!(throttle.record(), Some(501));
    }
}
