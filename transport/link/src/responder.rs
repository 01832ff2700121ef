//! The reply path of an ask that arrived over a link.
//!
//! The [`Inbound`](crate::Inbound) receives a [`Responder`] together with the message. It tracks
//! how far the message has progressed, so the reported outcome is correct no matter what ends the
//! ask first: the handler, the deadline or a shutdown. Asks have no task or timer of their own; the
//! link checks all deadlines together.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use bytes::Bytes;
use gantry_wire::{AskError, NotDelivered};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::ask::AskResult;

const QUEUED: u8 = 0;
const STARTED: u8 = 1;
const ENDED: u8 = 2;

/// The progress of an ask, shared by the responder and the link.
#[derive(Debug, Default)]
pub(crate) struct AskProgress(AtomicU8);

impl AskProgress {
    fn advance(&self, from: u8, to: u8) -> bool {
        self.0.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Marks the ask as ended. Returns `false` if it had already ended.
    fn end(&self) -> bool {
        self.0.swap(ENDED, Ordering::AcqRel) != ENDED
    }
}

/// The link's side of a responder.
pub(crate) trait ReplySink: Send + Sync {
    fn progress(&self) -> &AskProgress;

    /// Sends the outcome of the ask. Called at most once.
    fn send_result(&self, result: AskResult);

    /// Discards the ask without a reply. Called at most once, instead of `send_result`.
    fn discard(&self);
}

/// Handles the deadline of an ask: if the ask has not started, it never will.
pub(crate) fn expire(sink: &dyn ReplySink) {
    if sink.progress().advance(QUEUED, ENDED) {
        sink.send_result(Err(AskError::NotStarted("its deadline passed in the queue".to_owned())));
    }
}

/// Ends an ask whose sender can no longer be waiting for the reply.
pub(crate) fn abandon_ask(sink: &dyn ReplySink) {
    expire(sink);
    if sink.progress().end() {
        sink.send_result(Err(AskError::Unknown("no answer by the deadline".to_owned())));
    }
}

/// A handle for replying to one ask, once.
///
/// If it is dropped before the message has [started](Responder::begin), the sender gets
/// [`AskError::NotStarted`]. If it is dropped later, the sender gets [`AskError::Unknown`].
#[must_use = "dropping an answer tells the asker that there is none"]
pub struct Responder(Option<Arc<dyn ReplySink>>);

impl Responder {
    pub(crate) fn new(sink: Arc<dyn ReplySink>) -> Self {
        Self(Some(sink))
    }

    /// Creates a responder and the future of its result, for links within one process.
    pub fn channel() -> (Self, impl Future<Output = Result<Bytes, AskError>> + Send + 'static) {
        let (sender, receiver) = oneshot::channel();
        let sink = ChannelSink { stage: AskProgress::default(), sender: Mutex::new(Some(sender)) };
        let outcome = async move {
            receiver.await.unwrap_or_else(|_| Err(AskError::Unknown("nobody answers".to_owned())))
        };
        (Self::new(Arc::new(sink)), outcome)
    }

    /// Marks the message as started. Returns `false` if it must not start because its deadline has
    /// passed and the sender has been notified.
    #[must_use]
    pub fn begin(&self) -> bool {
        self.0.as_ref().is_some_and(|sink| sink.progress().advance(QUEUED, STARTED))
    }

    /// Whether the message has started and has no reply yet.
    #[must_use]
    pub fn has_started(&self) -> bool {
        self.0.as_ref().is_some_and(|sink| sink.progress().0.load(Ordering::Acquire) == STARTED)
    }

    /// Whether the sender is still waiting for the reply.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        self.0.as_ref().is_some_and(|sink| sink.progress().0.load(Ordering::Acquire) != ENDED)
    }

    /// Sends the reply.
    pub fn send(mut self, result: Result<Bytes, AskError>) {
        self.finish(result);
    }

    /// Replies that no mailbox accepted the message.
    pub fn refuse(self, reason: NotDelivered) {
        self.send(Err(reason.into()));
    }

    /// Drops the ask without any reply, as if the receiving process had died.
    pub fn discard(mut self) {
        if let Some(sink) = self.0.take()
            && sink.progress().end()
        {
            sink.discard();
        }
    }

    fn finish(&mut self, result: AskResult) {
        if let Some(sink) = self.0.take()
            && sink.progress().end()
        {
            sink.send_result(result);
        }
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        let error = if self.has_started() {
            AskError::Unknown("the receiver ended without an answer".to_owned())
        } else {
            AskError::NotStarted("the receiver ended before its turn".to_owned())
        };
        self.finish(Err(error));
    }
}

impl std::fmt::Debug for Responder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Answer").field("wanted", &self.is_awaited()).finish()
    }
}

/// The reply sink of [`Responder::channel`].
struct ChannelSink {
    stage: AskProgress,
    sender: Mutex<Option<oneshot::Sender<AskResult>>>,
}

impl ChannelSink {
    fn take(&self) -> Option<oneshot::Sender<AskResult>> {
        self.sender.lock().take()
    }
}

impl ReplySink for ChannelSink {
    fn progress(&self) -> &AskProgress {
        &self.stage
    }

    fn send_result(&self, result: AskResult) {
        if let Some(sender) = self.take() {
            // The caller may have stopped waiting.
            drop(sender.send(result));
        }
    }

    fn discard(&self) {
        drop(self.take());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct RecordingSink {
        stage: AskProgress,
        results: Mutex<Vec<AskResult>>,
    }

    impl ReplySink for RecordingSink {
        fn progress(&self) -> &AskProgress {
            &self.stage
        }

        fn send_result(&self, result: AskResult) {
            self.results.lock().push(result);
        }

        fn discard(&self) {}
    }

    fn record_results(action: impl FnOnce(&Arc<RecordingSink>, Responder)) -> Vec<AskResult> {
        let sink = Arc::new(RecordingSink::default());
        action(&sink, Responder::new(sink.clone()));
        sink.results.lock().clone()
    }

    #[test]
    fn drop_before_begin_reports_not_started() {
        let results = record_results(|_, responder| drop(responder));
        assert!(matches!(results.as_slice(), [Err(AskError::NotStarted(_))]), "{results:?}");
    }

    #[test]
    fn drop_after_begin_reports_unknown() {
        let results = record_results(|_, responder| {
            assert!(responder.begin());
            drop(responder);
        });
        assert!(matches!(results.as_slice(), [Err(AskError::Unknown(_))]), "{results:?}");
    }

    #[test]
    fn queued_ask_cannot_start_after_deadline() {
        let results = record_results(|sink, responder| {
            expire(sink.as_ref());
            assert!(!responder.begin());
            responder.send(Ok(Bytes::new()));
        });
        assert!(matches!(results.as_slice(), [Err(AskError::NotStarted(_))]), "{results:?}");
    }

    #[test]
    fn started_ask_can_reply_after_deadline() {
        let results = record_results(|sink, responder| {
            assert!(responder.begin());
            expire(sink.as_ref());
            responder.send(Ok(Bytes::new()));
        });
        assert_eq!(results, [Ok(Bytes::new())]);
    }

    #[test]
    fn only_first_result_is_sent() {
        let results = record_results(|sink, responder| {
            assert!(responder.begin());
            abandon_ask(sink.as_ref());
            responder.send(Ok(Bytes::new()));
        });
        assert!(matches!(results.as_slice(), [Err(AskError::Unknown(_))]), "{results:?}");
    }

    #[test]
    fn discarded_ask_gets_no_reply() {
        assert_eq!(record_results(|_, responder| responder.discard()), []);
    }
}
