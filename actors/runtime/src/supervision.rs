//! Supervision policies, and the decision whether a failed actor is restarted.
//!
//! The runtime itself supervises each actor according to its [`Supervision`], so there are no
//! supervisor actors to write. A parent is just a path: failures escalate to it, and its children
//! stop when it ends.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// What happens when an actor exceeds its restart limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Escalation {
    /// The parent fails too, under its own policy. Without a live parent, the same as `Report`.
    #[default]
    Parent,
    /// The actor is stopped, and [`crate::SystemEvent::Escalated`] is published.
    Report,
}

/// The delay before a restart, which doubles with each failure in the window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The delay after the first failure.
    pub first: Duration,
    /// The maximum delay.
    pub max: Duration,
}

/// Default delay after the first failure. An actor that fails once is back before its askers time
/// out. With zero, a broken actor would keep its thread busy until the restart limit.
pub const BACKOFF_FIRST: Duration = Duration::from_millis(20);

/// Default maximum delay between restarts. A lower value would hammer a broken device; a higher one
/// would leave an actor down long after the cause is gone.
pub const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// Default number of restarts allowed within [`RESTARTS_WINDOW`]. A lower value would give up on a
/// device with a transient problem; a higher one would hide an actor that always fails.
pub const RESTARTS_MAX: u32 = 5;

/// Default window in which failures are counted. It must be long enough to reach the limit: with
/// the default delays, an actor that always fails immediately does so within a second.
pub const RESTARTS_WINDOW: Duration = Duration::from_secs(60);

impl Default for Backoff {
    fn default() -> Self {
        Self { first: BACKOFF_FIRST, max: BACKOFF_MAX }
    }
}

impl Backoff {
    /// Returns the delay before the `n`th restart in the window, counting from 1.
    #[must_use]
    pub fn delay_for(&self, n: u32) -> Duration {
        let doubled = 2_u32.saturating_pow(n.saturating_sub(1));
        self.first.saturating_mul(doubled).min(self.max)
    }
}

/// The restart policy of an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Supervision {
    /// Number of restarts allowed within `window`. One more failure stops the actor and escalates.
    pub restarts_max: u32,
    /// The sliding window in which failures are counted.
    pub window: Duration,
    /// The delay before each restart.
    pub backoff: Backoff,
    /// What happens when the limit is exceeded.
    pub escalation: Escalation,
}

impl Default for Supervision {
    fn default() -> Self {
        Self {
            restarts_max: RESTARTS_MAX,
            window: RESTARTS_WINDOW,
            backoff: Backoff::default(),
            escalation: Escalation::Parent,
        }
    }
}

/// Whether a failed actor is restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RestartDecision {
    /// Restart the actor after this delay.
    Restart(Duration),
    /// The restart limit is exceeded.
    GiveUp,
}

/// The failures of one actor that are still in the window.
#[derive(Debug, Default)]
pub(crate) struct RestartHistory {
    failures: VecDeque<Instant>,
}

impl RestartHistory {
    /// Records a failure at `now` and decides whether to restart the actor.
    pub(crate) fn record_failure(&mut self, now: Instant, policy: &Supervision) -> RestartDecision {
        while self
            .failures
            .front()
            .is_some_and(|at| now.saturating_duration_since(*at) >= policy.window)
        {
            self.failures.pop_front();
        }
        let n = self.failures.len() as u32 + 1;
        if n > policy.restarts_max {
            return RestartDecision::GiveUp;
        }
        self.failures.push_back(now);
        RestartDecision::Restart(policy.backoff.delay_for(n))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn test_policy() -> Supervision {
        Supervision {
            restarts_max: 2,
            window: 10 * SECOND,
            backoff: Backoff { first: SECOND, max: 3 * SECOND },
            ..Supervision::default()
        }
    }

    #[test]
    fn waits_double_up_to_the_maximum() {
        let waits: Vec<_> = (1..=4).map(|n| test_policy().backoff.delay_for(n).as_secs()).collect();
        assert_eq!(waits, [1, 2, 3, 3]);
    }

    #[test]
    fn gives_up_when_the_limit_is_exceeded_within_the_window() {
        let mut history = RestartHistory::default();
        let start = Instant::now();
        assert_eq!(history.record_failure(start, &test_policy()), RestartDecision::Restart(SECOND));
        assert_eq!(
            history.record_failure(start + SECOND, &test_policy()),
            RestartDecision::Restart(2 * SECOND)
        );
        assert_eq!(
            history.record_failure(start + 9 * SECOND, &test_policy()),
            RestartDecision::GiveUp
        );
    }

    #[test]
    fn failures_outside_the_window_are_forgotten() {
        let mut history = RestartHistory::default();
        let start = Instant::now();
        for turn in 0..5 {
            let decision = history.record_failure(start + turn * 10 * SECOND, &test_policy());
            assert_eq!(decision, RestartDecision::Restart(SECOND));
        }
    }
}
