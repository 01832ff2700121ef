//! Makes a member wait longer before it campaigns while the cluster is overloaded.
//!
//! openraft's election timeouts are fixed. It asks for pre-votes before each election and repeats
//! that until it succeeds, so holding these requests back extends the timeout. Votes for other
//! members, leases and handovers do not change, so safety does not depend on this module.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::config::ELECTION_TIMEOUT_MAX;

/// The shortest silence that counts as a pause: one whole lease. With a lower value, a single lost
/// or late heartbeat slows the next takeover; with a higher one, an election may come first.
const PAUSE_MIN: Duration = ELECTION_TIMEOUT_MAX;

/// A leader counts as dead after this many times its longest recent pause. A lower value deposes a
/// leader whose pauses grow; a higher one extends the timeout after ordinary jitter.
const PAUSE_FACTOR: u32 = 3;

/// How long a pause is remembered. A lower value forgets it between two bursts of load; with a
/// higher one, takeovers stay slow after the load has ended.
const PAUSE_MEMORY: Duration = Duration::from_secs(30);

/// The longest wait. A longer pause is an outage, and says nothing about the load. A lower value
/// adapts to less load; a higher one replaces an overloaded leader later if it dies.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The number of elections in a row after which the wait starts to double. A lower value slows the
/// takeover after an ordinary split vote.
const ELECTIONS_WITHOUT_WAIT: u32 = 2;

/// What a member has recently heard from leaders and candidates.
#[derive(Debug, Default)]
pub(crate) struct ElectionBackoff {
    /// The highest Raft term seen.
    term: u64,
    /// When the leader of `term` was last heard, or else when its election began.
    last_contact: Option<Instant>,
    /// The end and the length of each recent pause after which the same leader continued.
    pauses: VecDeque<(Instant, Duration)>,
    /// The number of elections since a leader was last heard.
    n_elections: u32,
}

impl ElectionBackoff {
    /// Records an append request from the leader of `term`.
    pub(crate) fn record_append(&mut self, term: u64, now: Instant) {
        if term < self.term {
            return;
        }
        if term == self.term
            && let Some(last) = self.last_contact
            && (PAUSE_MIN..=WAIT_MAX).contains(&(now - last))
        {
            self.pauses.retain(|(end, _)| now - *end < PAUSE_MEMORY);
            self.pauses.push_back((now, now - last));
        }
        self.term = term;
        self.last_contact = Some(now);
        self.n_elections = 0;
    }

    /// Records that this or another member asks for votes in `term`.
    pub(crate) fn record_election(&mut self, term: u64, now: Instant) {
        if term > self.term {
            self.term = term;
            self.last_contact = Some(now);
            self.n_elections = self.n_elections.saturating_add(1);
        }
    }

    /// Records that this member is the leader.
    pub(crate) fn record_leadership(&mut self) {
        self.last_contact = None;
        self.n_elections = 0;
    }

    /// Whether this member may ask for pre-votes.
    pub(crate) fn may_campaign(&self, now: Instant) -> bool {
        let recent = self.pauses.iter().filter(|(end, _)| now - *end < PAUSE_MEMORY);
        let for_pauses = recent.map(|(_, length)| *length * PAUSE_FACTOR).max().unwrap_or_default();
        let for_elections = match self.n_elections.saturating_sub(ELECTIONS_WITHOUT_WAIT) {
            0 => Duration::ZERO,
            n_doublings => ELECTION_TIMEOUT_MAX.saturating_mul(2_u32.saturating_pow(n_doublings)),
        };
        let wait = for_pauses.max(for_elections).min(WAIT_MAX);
        self.last_contact.is_none_or(|last| now - last >= wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::HEARTBEAT_INTERVAL;

    /// How many milliseconds the member waits after its last contact, in steps of 100.
    fn wait_ms(backoff: &ElectionBackoff) -> u64 {
        let last = backoff.last_contact.expect("there was one");
        let mut waits = (0..10_000).step_by(100);
        waits.find(|ms| backoff.may_campaign(last + Duration::from_millis(*ms))).expect("it ends")
    }

    /// The wait after append requests with these terms and times in milliseconds.
    fn wait_ms_after(appends: &[(u64, u64)]) -> u64 {
        let start = Instant::now();
        let mut backoff = ElectionBackoff::default();
        for (term, ms) in appends {
            backoff.record_append(*term, start + Duration::from_millis(*ms));
        }
        wait_ms(&backoff)
    }

    #[test]
    fn a_leader_that_has_paused_gets_more_time_for_a_while() {
        assert_eq!(wait_ms_after(&[(1, 0), (1, 700), (1, 800)]), 2_100);
        assert_eq!(wait_ms_after(&[(1, 0), (1, 4_000)]), 5_000);
        assert_eq!(wait_ms_after(&[(1, 0), (1, 700), (1, 40_000)]), 0);
    }

    #[test]
    fn heartbeats_takeovers_and_outages_do_not_slow_the_next_takeover() {
        assert_eq!(wait_ms_after(&[(1, 0), (1, 100), (2, 1_300), (2, 20_000)]), 0);
    }

    #[test]
    fn one_lost_heartbeat_does_not_slow_the_next_takeover() {
        let gap_ms = 2 * HEARTBEAT_INTERVAL.as_millis() as u64;
        assert_eq!(wait_ms_after(&[(1, 0), (1, gap_ms + 50)]), 0);
    }

    #[test]
    fn the_wait_doubles_until_an_election_produces_a_leader() {
        let now = Instant::now();
        let mut backoff = ElectionBackoff::default();
        let waits = [1, 2, 3, 3, 4, 5, 6].map(|term| {
            backoff.record_election(term, now);
            wait_ms(&backoff)
        });
        assert_eq!(waits, [0, 0, 1_200, 1_200, 2_400, 4_800, 5_000]);
        backoff.record_append(6, now);
        assert_eq!(wait_ms(&backoff), 0);
    }
}
