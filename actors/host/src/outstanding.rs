//! Tracks the work that a future has started and that does not end when the future is dropped.
//!
//! A thread in a system call cannot be stopped. Until it has returned, its work may still take
//! effect, so the caller must neither report it as not done nor start conflicting work.

use tokio::sync::watch;

tokio::task_local! {
    static CURRENT: OutstandingWork;
}

/// The work that tracked futures have started and that has not ended. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct OutstandingWork(watch::Sender<()>);

impl OutstandingWork {
    /// Where the future that is being polled is tracked. Pass it to another task that does a part
    /// of that work.
    #[must_use]
    pub fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_default()
    }

    /// Runs `future`, and counts each [`WorkGuard`] that it creates.
    /// [`run_blocking`](crate::run_blocking) creates one for each piece of work.
    pub fn track<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), future)
    }

    /// Whether all work has ended.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.0.receiver_count() == 0
    }

    /// Waits until all work has ended. On hung storage this may take forever.
    pub async fn wait_until_idle(&self) {
        self.0.closed().await;
    }
}

/// Counts as [`OutstandingWork`] until it is dropped.
#[derive(Debug)]
pub struct WorkGuard {
    _receiver: Option<watch::Receiver<()>>,
}

impl WorkGuard {
    /// Creates a guard for the future that is being polled. It counts nowhere if that future is not
    /// tracked.
    #[must_use]
    pub fn for_current_task() -> Self {
        Self { _receiver: CURRENT.try_with(|work| work.0.subscribe()).ok() }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::{Pool, run_blocking};

    #[tokio::test]
    async fn a_thread_counts_until_it_returns_although_its_future_was_dropped() {
        let outstanding = OutstandingWork::default();
        let (release, released) = std::sync::mpsc::channel::<()>();
        let blocked = run_blocking(&Pool, move || released.recv());
        assert!(outstanding.track(blocked).now_or_never().is_none());
        assert!(!outstanding.is_idle());
        drop(release);
        outstanding.wait_until_idle().await;
        assert!(outstanding.is_idle());
    }
}
