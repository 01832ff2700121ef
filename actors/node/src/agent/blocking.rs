//! Where the blocking work of hypervisors and storage backends runs.

use std::time::Duration;

use gantry_host::{Blocking, BlockingLost, Pool};
use gantry_runtime::{BlockingClass, Platform};

/// How long a backend's blocking work waits for a simulated thread. Only a shorter timeout could
/// change a run, by failing operations that only need to wait.
const BACKEND_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Runs the blocking work of hypervisors and storage backends: on [`Pool`] on a real node, and
/// inline after a random delay in a simulation.
#[derive(Clone, Debug)]
pub struct PlatformBlocking {
    platform: Platform,
}

impl PlatformBlocking {
    /// Runs work as `platform` requires.
    #[must_use]
    pub fn new(platform: Platform) -> Self {
        Self { platform }
    }
}

impl Blocking for PlatformBlocking {
    fn run(
        &self,
        work: Box<dyn FnOnce() + Send>,
    ) -> futures_util::future::BoxFuture<'static, Result<(), BlockingLost>> {
        if !self.platform.is_simulated() {
            // The platform's pools are small, so one hanging backend would take all their threads.
            return Pool.run(work);
        }
        let platform = self.platform.clone();
        Box::pin(async move {
            let deadline = platform.clock().now() + BACKEND_TIMEOUT;
            let done =
                platform.run_blocking(BlockingClass::Command, "backend", "node", deadline, work);
            done.await.map_err(|error| {
                tracing::warn!(%error, "blocking work of a backend was lost");
                BlockingLost
            })
        })
    }
}
