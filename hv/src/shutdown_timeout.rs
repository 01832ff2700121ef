//! A deadline for a guest's shutdown that can be moved up while the shutdown is in progress.
//!
//! The hypervisor that stops a guest holds the [`ShutdownDeadline`]. The caller holds the
//! [`DeadlineHandle`] and uses it to shorten the wait, or to cancel it if the guest should no
//! longer be stopped.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Limit {
    None,
    Until(Instant),
    Canceled,
}

/// The current state of a [`ShutdownDeadline`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadlineState {
    /// The guest has this much time left.
    Remaining(Duration),
    /// The deadline has passed; the guest must be killed.
    Expired,
    /// The wait was canceled; the guest must be left as it is.
    Canceled,
}

/// The time by which a guest must have shut down. After that it is killed.
#[derive(Clone, Debug)]
pub struct ShutdownDeadline(watch::Receiver<Limit>);

/// Shortens or cancels a [`ShutdownDeadline`].
#[derive(Debug)]
pub struct DeadlineHandle(watch::Sender<Limit>);

impl Default for DeadlineHandle {
    fn default() -> Self {
        Self(watch::Sender::new(Limit::None))
    }
}

impl DeadlineHandle {
    /// Moves the deadline to `timeout` from now, unless it is already earlier or was canceled.
    pub fn shorten(&self, timeout: Duration) {
        let until = Instant::now() + timeout;
        self.0.send_if_modified(|limit| {
            let is_sooner = match limit {
                Limit::None => true,
                Limit::Until(current) => until < *current,
                Limit::Canceled => false,
            };
            if is_sooner {
                *limit = Limit::Until(until);
            }
            is_sooner
        });
    }

    /// Cancels the wait without killing the guest.
    pub fn cancel(&self) {
        self.0.send_replace(Limit::Canceled);
    }

    /// Returns a deadline that this handle controls.
    #[must_use]
    pub fn deadline(&self) -> ShutdownDeadline {
        ShutdownDeadline(self.0.subscribe())
    }
}

impl From<Duration> for ShutdownDeadline {
    fn from(timeout: Duration) -> Self {
        let handle = DeadlineHandle::default();
        handle.shorten(timeout);
        handle.deadline()
    }
}

impl ShutdownDeadline {
    /// Returns the current state of the deadline.
    pub fn state(&mut self) -> DeadlineState {
        match *self.0.borrow_and_update() {
            Limit::None => DeadlineState::Remaining(Duration::MAX),
            Limit::Until(until) => match until.saturating_duration_since(Instant::now()) {
                Duration::ZERO => DeadlineState::Expired,
                left => DeadlineState::Remaining(left),
            },
            Limit::Canceled => DeadlineState::Canceled,
        }
    }

    /// Waits until `done` completes, `interval` has passed, or the deadline expires or changes.
    pub async fn wait(&mut self, interval: Duration, done: impl Future) {
        let DeadlineState::Remaining(left) = self.state() else { return };
        let limit = &mut self.0;
        let shortened = async {
            if limit.changed().await.is_err() {
                // The handle was dropped, so the deadline cannot change any more.
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            _ = done => {}
            () = shortened => {}
            () = tokio::time::sleep(left.min(interval)) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Duration = Duration::from_secs(5);
    const LONG: Duration = Duration::from_secs(100);

    #[tokio::test(start_paused = true)]
    async fn a_later_request_shortens_and_never_extends() {
        let handle = DeadlineHandle::default();
        handle.shorten(SHORT);
        handle.shorten(LONG);
        let mut deadline = handle.deadline();
        assert_eq!(deadline.state(), DeadlineState::Remaining(SHORT));
        handle.shorten(Duration::ZERO);
        assert_eq!(deadline.state(), DeadlineState::Expired);
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_wakes_up_when_the_deadline_changes() {
        let shortenings: [fn(&DeadlineHandle); 2] =
            [|handle| handle.shorten(Duration::ZERO), DeadlineHandle::cancel];
        for shorten in shortenings {
            let handle = DeadlineHandle::default();
            let start = Instant::now();
            handle.shorten(LONG);
            let mut deadline = handle.deadline();
            tokio::join!(deadline.wait(LONG, std::future::pending::<()>()), async {
                tokio::time::sleep(SHORT).await;
                shorten(&handle);
            });
            assert_eq!(start.elapsed(), SHORT);
            assert!(!matches!(deadline.state(), DeadlineState::Remaining(_)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_fixed_deadline_expires_on_time() {
        let mut deadline = ShutdownDeadline::from(SHORT);
        let start = Instant::now();
        deadline.wait(LONG, std::future::pending::<()>()).await;
        assert_eq!((start.elapsed(), deadline.state()), (SHORT, DeadlineState::Expired));
    }

    #[tokio::test(start_paused = true)]
    async fn a_canceled_deadline_never_expires() {
        let handle = DeadlineHandle::default();
        handle.cancel();
        handle.shorten(Duration::ZERO);
        assert_eq!(handle.deadline().state(), DeadlineState::Canceled);
    }
}
