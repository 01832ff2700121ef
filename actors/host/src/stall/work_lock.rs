//! A lock that keeps work from starting while threads of an earlier attempt are still running.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use tokio::sync::Mutex;

use super::{WATCHDOG, Watchdog, run_watched};

/// Where work reports its progress. Nobody reads the default flag.
#[derive(Clone, Debug, Default)]
pub struct ProgressFlag(Arc<AtomicBool>);

impl ProgressFlag {
    /// The flag of the current work. Pass it to another task that does a part of that work.
    #[must_use]
    pub fn current() -> Self {
        Self(WATCHDOG.try_with(|watch| Arc::clone(&watch.has_progressed)).unwrap_or_default())
    }
}

/// A lock that is held by a future, and by all that the future has passed to
/// [`run_blocking`](crate::run_blocking). An ordinary lock would be released when the future is
/// dropped, although its threads continue. Clones are the same lock.
#[derive(Clone, Debug, Default)]
pub struct WorkLock(Arc<Mutex<()>>);

impl WorkLock {
    /// Waits for the lock, and runs `work`, which reports to `progress`. If the future is dropped,
    /// its threads fail at their next write, and hold the lock until they have ended.
    pub async fn run<T>(self, progress: ProgressFlag, work: impl Future<Output = T>) -> T {
        let guard = self.0.lock_owned().await;
        let watch = Watchdog {
            has_progressed: progress.0,
            is_abandoned: AtomicBool::new(false),
            write_position: AtomicU64::new(0),
            _lock: Some(guard),
            outer: None,
        };
        run_watched(Arc::new(watch), work).await
    }

    /// Waits until the work that holds the lock, or already waits for it, has ended.
    pub async fn wait(&self) {
        drop(self.0.lock().await);
    }

    /// Whether the lock is held or has other clones.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt as _;

    use super::*;
    use crate::BulkWriter;
    use crate::stall::{inherit_watchdog, report_progress, run_unless_stalled};

    #[tokio::test]
    async fn a_thread_of_dropped_work_holds_the_lock_and_cannot_write() {
        let file = tempfile::tempfile().expect("made");
        let lock = WorkLock::default();
        let mut thread = None;
        let work = async {
            thread = Some(inherit_watchdog(|| BulkWriter::new(&file).write(0, b"late")));
            std::future::pending::<()>().await;
        };
        assert!(lock.clone().run(ProgressFlag::default(), work).now_or_never().is_none());
        assert!(lock.wait().now_or_never().is_none());
        thread.expect("has begun")().expect_err("was abandoned");
        assert!(lock.wait().now_or_never().is_some());
        assert!(!lock.is_in_use());
    }

    #[tokio::test(start_paused = true)]
    async fn work_in_another_task_reports_to_the_callers_watchdog() {
        const LIMIT: Duration = Duration::from_secs(60);
        let work = async {
            for _ in 0..10 {
                tokio::time::sleep(LIMIT / 2).await;
                report_progress();
            }
        };
        let caller = async {
            let task =
                gantry_tasks::spawn_once(WorkLock::default().run(ProgressFlag::current(), work));
            task.await.expect("runs");
        };
        assert_eq!(run_unless_stalled(LIMIT, caller).await, Ok(()));
    }
}
