//! A deadline for a guest's shutdown that can be moved up while the shutdown is in progress.
//!
//! The hypervisor that stops a guest holds the [`Patience`]. The caller holds the [`Urge`] and uses
//! it to shorten the wait, or to cancel it if the guest should no longer be stopped.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Limit {
    None,
    Until(Instant),
    GivenUp,
}

/// The current state of a [`Patience`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Left {
    /// The guest has this much time left.
    Time(Duration),
    /// The deadline has passed; the guest must be killed.
    Nothing,
    /// The wait was canceled; the guest must be left as it is.
    GivenUp,
}

/// The time by which a guest must have shut down. After that it is killed.
#[derive(Clone, Debug)]
pub struct Patience(watch::Receiver<Limit>);

/// Shortens or cancels a [`Patience`].
#[derive(Debug)]
pub struct Urge(watch::Sender<Limit>);

impl Default for Urge {
    fn default() -> Self {
        Self(watch::Sender::new(Limit::None))
    }
}

impl Urge {
    /// Moves the deadline to `timeout` from now, unless it is already earlier or was canceled.
    pub fn hurry(&self, timeout: Duration) {
        let until = Instant::now() + timeout;
        self.0.send_if_modified(|limit| {
            let is_sooner = match limit {
                Limit::None => true,
                Limit::Until(current) => until < *current,
                Limit::GivenUp => false,
            };
            if is_sooner {
                *limit = Limit::Until(until);
            }
            is_sooner
        });
    }

    /// Cancels the wait without killing the guest.
    pub fn give_up(&self) {
        self.0.send_replace(Limit::GivenUp);
    }

    /// Returns a deadline that this handle controls.
    #[must_use]
    pub fn patience(&self) -> Patience {
        Patience(self.0.subscribe())
    }
}

impl From<Duration> for Patience {
    fn from(timeout: Duration) -> Self {
        let handle = Urge::default();
        handle.hurry(timeout);
        handle.patience()
    }
}

impl Patience {
    /// Returns the current state of the deadline.
    pub fn left(&mut self) -> Left {
        match *self.0.borrow_and_update() {
            Limit::None => Left::Time(Duration::MAX),
            Limit::Until(until) => match until.saturating_duration_since(Instant::now()) {
                Duration::ZERO => Left::Nothing,
                left => Left::Time(left),
            },
            Limit::GivenUp => Left::GivenUp,
        }
    }

    /// Waits until `done` completes, `interval` has passed, or the deadline expires or changes.
    pub async fn wait(&mut self, interval: Duration, done: impl Future) {
        let Left::Time(left) = self.left() else { return };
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
        let handle = Urge::default();
        handle.hurry(SHORT);
        handle.hurry(LONG);
        let mut deadline = handle.patience();
        assert_eq!(deadline.left(), Left::Time(SHORT));
        handle.hurry(Duration::ZERO);
        assert_eq!(deadline.left(), Left::Nothing);
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_wakes_up_when_the_deadline_changes() {
        let shortenings: [fn(&Urge); 2] = [|handle| handle.hurry(Duration::ZERO), Urge::give_up];
        for shorten in shortenings {
            let handle = Urge::default();
            let start = Instant::now();
            handle.hurry(LONG);
            let mut deadline = handle.patience();
            tokio::join!(deadline.wait(LONG, std::future::pending::<()>()), async {
                tokio::time::sleep(SHORT).await;
                shorten(&handle);
            });
            assert_eq!(start.elapsed(), SHORT);
            assert!(!matches!(deadline.left(), Left::Time(_)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_fixed_deadline_expires_on_time() {
        let mut deadline = Patience::from(SHORT);
        let start = Instant::now();
        deadline.wait(LONG, std::future::pending::<()>()).await;
        assert_eq!((start.elapsed(), deadline.left()), (SHORT, Left::Nothing));
    }

    #[tokio::test(start_paused = true)]
    async fn a_canceled_deadline_never_expires() {
        let handle = Urge::default();
        handle.give_up();
        handle.hurry(Duration::ZERO);
        assert_eq!(handle.patience().left(), Left::GivenUp);
    }
}
