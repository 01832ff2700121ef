//! Throttles the logging of frequent events, such as refusals of a peer that retries immediately.

use std::time::Duration;

use tokio::time::Instant;

/// Minimum interval between log messages.
pub(crate) const SAID_EVERY: Duration = Duration::from_secs(60);

/// Counts the occurrences of an event since it was last logged.
#[derive(Debug, Default)]
pub struct Tally {
    count: u64,
    said: Option<Instant>,
}

impl Tally {
    /// Counts an occurrence. Returns the number of unlogged occurrences when it is time to log
    /// them: the first time, and then at most once a minute.
    pub fn add(&mut self) -> Option<u64> {
        self.count += 1;
        if self.said.is_some_and(|logged_at| logged_at.elapsed() < SAID_EVERY) {
            return None;
        }
        self.said = Some(Instant::now());
        Some(std::mem::take(&mut self.count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn repeated_events_are_reported_as_a_count() {
        let mut throttle = Tally::default();
        assert_eq!(throttle.add(), Some(1));
        assert!((0..500).all(|_| throttle.add().is_none()));
        tokio::time::advance(SAID_EVERY).await;
        assert_eq!(throttle.add(), Some(501));
    }
}
