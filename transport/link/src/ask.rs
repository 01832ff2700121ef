//! Waits for the outcome of an ask. All link implementations share this code.

use std::sync::Arc;

use bytes::Bytes;
use gantry_wire::{AskError, Envelope};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::limits::ASK_GRACE;

pub(crate) type AskResult = Result<Bytes, AskError>;

/// The state of an ask when its deadline passes.
pub(crate) enum DeadlineState {
    /// No bytes have been sent.
    NotSent(AskError),
    /// Bytes may have been sent.
    Sent,
}

/// A link's table of unanswered asks.
pub(crate) trait AskTracker: Send + Sync {
    /// Called when the deadline of an ask passes. Withdraws the ask if it has not been sent.
    fn handle_deadline(&self, id: u64) -> DeadlineState;

    /// Called when the caller stops waiting. A queued message is still sent.
    fn abandon(&self, id: u64);
}

/// An ask whose caller is waiting for the reply.
pub(crate) struct WaitingAsk {
    pub(crate) tracker: Arc<dyn AskTracker>,
    pub(crate) id: u64,
    pub(crate) wait_for_outcome: oneshot::Receiver<AskResult>,
    pub(crate) deadline: Instant,
}

impl WaitingAsk {
    /// Waits until the deadline, plus a grace period if the message was sent: the receiver's report
    /// ("dropped in the queue") is more useful than our "unknown".
    pub(crate) async fn wait_for_outcome(mut self) -> AskResult {
        let ended = |_| Err(AskError::Unknown("the link ended".to_owned()));
        if let Ok(outcome) = timeout_at(self.deadline, &mut self.wait_for_outcome).await {
            return outcome.unwrap_or_else(ended);
        }
        if let DeadlineState::NotSent(outcome) = self.tracker.handle_deadline(self.id) {
            return Err(outcome);
        }
        match timeout_at(self.deadline + ASK_GRACE, &mut self.wait_for_outcome).await {
            Ok(outcome) => outcome.unwrap_or_else(ended),
            Err(_) => Err(AskError::Unknown("no reply by the deadline".to_owned())),
        }
    }
}

impl Drop for WaitingAsk {
    fn drop(&mut self) {
        self.tracker.abandon(self.id);
    }
}

/// Returns when the sender of this message stops waiting.
pub(crate) fn deadline_of(envelope: &Envelope, now: Instant) -> Instant {
    now + std::time::Duration::from_millis(u64::from(envelope.deadline_ms))
}

/// Returns the time until `deadline`, rounded up so that an ask does not arrive already expired
/// while its sender is still waiting.
pub(crate) fn remaining_ms(deadline: Instant, now: Instant) -> u32 {
    let left = deadline.saturating_duration_since(now).as_micros().div_ceil(1000);
    u32::try_from(left).unwrap_or(u32::MAX)
}
