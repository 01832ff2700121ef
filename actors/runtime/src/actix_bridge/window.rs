//! Limits how many messages a publication has in the mailbox of its actix actor.
//!
//! actix cannot bound its mailbox, and does not report when it takes a message out. A message
//! therefore counts until it is answered. A cancelled one is never answered, but stays in the
//! mailbox until the actor gets to it. That is certain only when a later message is answered.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

/// Default number of unanswered messages that a [`Publication`](crate::Publication) passes to its
/// actix actor. With a lower value, fewer slow asks would delay all other messages; a higher one
/// lets a stuck actor hoard memory.
pub const IN_FLIGHT_MAX: NonZeroUsize = NonZeroUsize::new(1024).expect("it is not zero");

/// The position of a message in the order of sending, from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sequence(u64);

/// The messages that may be in the actix mailbox: at most `limit` in flight and `limit` cancelled.
#[derive(Debug)]
pub(super) struct Window {
    limit: usize,
    n_in_flight: usize,
    last_sent: Sequence,
    /// All messages up to this one have left the mailbox.
    last_answered: Sequence,
    /// The cancelled messages after `last_answered`.
    cancelled: BTreeSet<Sequence>,
}

impl Window {
    pub(super) fn new(limit: NonZeroUsize) -> Self {
        Self {
            limit: limit.get(),
            n_in_flight: 0,
            last_sent: Sequence(0),
            last_answered: Sequence(0),
            cancelled: BTreeSet::new(),
        }
    }

    /// Whether the next message has to wait.
    pub(super) fn is_full(&self) -> bool {
        self.n_in_flight >= self.limit
    }

    /// Whether no message is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.n_in_flight == 0
    }

    pub(super) fn record_send(&mut self) -> Sequence {
        self.n_in_flight += 1;
        self.last_sent.0 += 1;
        self.last_sent
    }

    /// Records that the actor has answered a message, or dropped it without an answer.
    pub(super) fn record_answer(&mut self, sequence: Sequence) {
        self.n_in_flight -= 1;
        self.last_answered = self.last_answered.max(sequence);
        self.cancelled = self.cancelled.split_off(&sequence);
    }

    /// Records that an expired message is cancelled. Returns `false` if it must stay in flight:
    /// only its answer can then show that the actor is reading its mailbox again.
    pub(super) fn try_cancel(&mut self, sequence: Sequence) -> bool {
        if sequence > self.last_answered {
            if self.cancelled.len() >= self.limit {
                return false;
            }
            self.cancelled.insert(sequence);
        }
        self.n_in_flight -= 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_makes_room_for_further_cancellations() {
        let mut window = Window::new(NonZeroUsize::MIN);
        let first = window.record_send();
        assert!(window.try_cancel(first));
        let second = window.record_send();
        assert!(!window.try_cancel(second));
        assert!(window.is_full());
        window.record_answer(second);
        let third = window.record_send();
        assert!(window.try_cancel(third));
        assert!(window.is_idle());
    }

    #[test]
    fn a_message_that_has_left_the_mailbox_can_always_be_cancelled() {
        let mut window = Window::new(NonZeroUsize::new(2).expect("it is not zero"));
        let slow = window.record_send();
        let fast = window.record_send();
        window.record_answer(fast);
        for _ in 0..2 {
            let queued = window.record_send();
            assert!(window.try_cancel(queued));
        }
        assert!(window.try_cancel(slow));
    }
}
