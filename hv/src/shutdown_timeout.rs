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
                Limit::Until(known) => until < *known,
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
        let urge = Urge::default();
        urge.hurry(timeout);
        urge.patience()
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
    pub async fn wait(&mut self, pause: Duration, done: impl Future) {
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
            () = tokio::time::sleep(left.min(pause)) => {}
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
        let urge = Urge::default();
        urge.hurry(SHORT);
        urge.hurry(LONG);
        let mut patience = urge.patience();
        assert_eq!(patience.left(), Left::Time(SHORT));
        urge.hurry(Duration::ZERO);
        assert_eq!(patience.left(), Left::Nothing);
    }

    #[tokio::test(start_paused = true)]
    async fn whoever_waits_notices_at_once() {
        let shortenings: [fn(&Urge); 2] = [|urge| urge.hurry(Duration::ZERO), Urge::give_up];
        for shorten in shortenings {
            let urge = Urge::default();
            let begun = Instant::now();
            urge.hurry(LONG);
            let mut patience = urge.patience();
            tokio::join!(patience.wait(LONG, std::future::pending::<()>()), async {
                tokio::time::sleep(SHORT).await;
                shorten(&urge);
            });
            assert_eq!(begun.elapsed(), SHORT);
            assert!(!matches!(patience.left(), Left::Time(_)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_nobody_can_shorten_ends_in_time() {
        let mut patience = Patience::from(SHORT);
        let begun = Instant::now();
        patience.wait(LONG, std::future::pending::<()>()).await;
        assert_eq!((begun.elapsed(), patience.left()), (SHORT, Left::Nothing));
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_given_up_is_not_killed_afterwards() {
        let urge = Urge::default();
        urge.give_up();
        urge.hurry(Duration::ZERO);
        assert_eq!(urge.patience().left(), Left::GivenUp);
    }
}
