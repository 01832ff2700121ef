//! A timer for quinn that does not wake its thread at a deadline that has been moved.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

use quinn::AsyncTimer;
use tokio::time::{Sleep, sleep_until};

/// When a [`Sleep`] is reset to a later time, tokio still wakes the thread at the earlier one.
/// quinn postpones its timer twice for each heartbeat, so this timer replaces the `Sleep` instead.
#[derive(Debug)]
pub(super) struct ConnectionTimer(Pin<Box<Sleep>>);

impl ConnectionTimer {
    pub(super) fn new(at: Instant) -> Self {
        Self(Box::pin(sleep_until(at.into())))
    }
}

impl AsyncTimer for ConnectionTimer {
    // quinn polls the timer after each reset, which registers the waker again.
    fn reset(self: Pin<&mut Self>, at: Instant) {
        self.get_mut().0.set(sleep_until(at.into()));
    }

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        Future::poll(self.get_mut().0.as_mut(), cx)
    }
}
