//! A timeout on lack of progress rather than on total duration.
//!
//! [`run_unless_stalled`] watches a future. Any code that the future calls, even through
//! [`run_blocking`](crate::run_blocking), reports progress with [`report_progress`], so backends
//! need not pass a handle around. Code that writes a disk or a file also says how far it has got;
//! see [`write_position`].

mod work_lock;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::OwnedMutexGuard;
pub use work_lock::{ProgressFlag, WorkLock};

/// The number of checks per timeout period. A stall is detected up to a tenth of a period late.
const CHECKS_PER_TIMEOUT: u32 = 10;

/// The work made no progress for too long and was abandoned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the operation made no progress for too long")]
pub struct Stalled;

#[derive(Default)]
struct Watchdog {
    has_progressed: Arc<AtomicBool>,
    is_abandoned: AtomicBool,
    write_position: AtomicU64,
    /// The work and its threads share the watchdog, so the last of them releases this lock.
    _lock: Option<OwnedMutexGuard<()>>,
    /// The watchdog of the enclosing [`run_unless_stalled`].
    outer: Option<Arc<Watchdog>>,
}

impl Watchdog {
    fn self_and_outer(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |watch| watch.outer.as_deref())
    }
}

/// Abandons the work of a watchdog, unless the watchdog has been taken out.
struct AbandonOnDrop(Option<Arc<Watchdog>>);

impl Drop for AbandonOnDrop {
    fn drop(&mut self) {
        if let Some(watch) = &self.0 {
            watch.is_abandoned.store(true, Ordering::Relaxed);
        }
    }
}

/// Runs `work` under `watch`. Dropping the future abandons the work.
async fn run_watched<T>(watch: Arc<Watchdog>, work: impl Future<Output = T>) -> T {
    let mut unfinished = AbandonOnDrop(Some(Arc::clone(&watch)));
    let result = WATCHDOG.scope(watch, work).await;
    drop(unfinished.0.take());
    result
}

tokio::task_local! {
    static WATCHDOG: Arc<Watchdog>;
}

/// Runs `work` for as long as it reports progress at least once per `limit`. Calls may be nested;
/// progress then counts for all of them.
///
/// # Errors
/// [`Stalled`] otherwise. The future is then dropped, and its threads fail at their next write.
/// They also do if the caller drops the future.
pub async fn run_unless_stalled<T>(
    limit: Duration,
    work: impl Future<Output = T>,
) -> Result<T, Stalled> {
    let outer = WATCHDOG.try_with(Arc::clone).ok();
    let watch = Arc::new(Watchdog { outer, ..Watchdog::default() });
    let mut work = std::pin::pin!(run_watched(Arc::clone(&watch), work));
    let mut n_idle = 0;
    while n_idle < CHECKS_PER_TIMEOUT {
        if let Ok(result) = tokio::time::timeout(limit / CHECKS_PER_TIMEOUT, &mut work).await {
            return Ok(result);
        }
        n_idle = if watch.has_progressed.swap(false, Ordering::Relaxed) { 0 } else { n_idle + 1 };
    }
    watch.is_abandoned.store(true, Ordering::Relaxed);
    Err(Stalled)
}

/// Reports progress. Does nothing if the work is not watched.
pub fn report_progress() {
    let _unwatched = WATCHDOG.try_with(|innermost| {
        for watch in innermost.self_and_outer() {
            watch.has_progressed.store(true, Ordering::Relaxed);
        }
    });
}

/// Records the offset in bytes up to which the work has written. Does nothing if it is not watched.
pub fn set_write_position(offset: u64) {
    let _unwatched = WATCHDOG.try_with(|innermost| {
        for watch in innermost.self_and_outer() {
            watch.write_position.store(offset, Ordering::Relaxed);
        }
    });
}

/// The offset that the work last passed to [`set_write_position`], or else 0.
#[must_use]
pub fn write_position() -> u64 {
    WATCHDOG.try_with(|innermost| innermost.write_position.load(Ordering::Relaxed)).unwrap_or(0)
}

/// Whether the work was abandoned. Its threads must then stop, because the job is rolling back.
pub(crate) fn is_abandoned() -> bool {
    let is_abandoned = |watch: &Watchdog| watch.is_abandoned.load(Ordering::Relaxed);
    WATCHDOG.try_with(|innermost| innermost.self_and_outer().any(is_abandoned)).unwrap_or(false)
}

/// Wraps `work` so that it reports to the current watchdog from another thread.
pub fn inherit_watchdog<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let watch = WATCHDOG.try_with(Arc::clone).unwrap_or_default();
    move || WATCHDOG.sync_scope(watch, work)
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::{BulkWriter, Pool, run_blocking};

    const LIMIT: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn work_is_abandoned_one_timeout_after_its_last_progress() {
        let start = Instant::now();
        let work = async {
            for _ in 0..100 {
                sleep(LIMIT / 2).await;
                run_blocking(&Pool, report_progress).await.expect("runs");
            }
            std::future::pending::<()>().await;
        };
        assert_eq!(run_unless_stalled(LIMIT, work).await, Err(Stalled));
        assert!((LIMIT * 51..LIMIT * 52).contains(&start.elapsed()), "{:?}", start.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn progress_counts_for_an_outer_watchdog_too() {
        let work = async {
            for _ in 0..10 {
                sleep(LIMIT / 2).await;
                report_progress();
            }
        };
        assert_eq!(run_unless_stalled(LIMIT, run_unless_stalled(LIMIT, work)).await, Ok(Ok(())));
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_thread_cannot_write() {
        let file = tempfile::tempfile().expect("made");
        let mut late = None;
        let work = async {
            late = Some(inherit_watchdog(|| BulkWriter::new(&file).write(0, b"late")));
            std::future::pending::<()>().await;
        };
        assert_eq!(run_unless_stalled(LIMIT, work).await, Err(Stalled));
        late.expect("has begun")().expect_err("was abandoned");
        assert_eq!(file.metadata().expect("exists").len(), 0);
    }

    #[tokio::test]
    async fn the_write_position_of_a_thread_is_visible_to_its_caller() {
        let work = async {
            run_blocking(&Pool, || set_write_position(7)).await.expect("runs");
            write_position()
        };
        assert_eq!(run_unless_stalled(LIMIT, work).await, Ok(7));
    }
}
