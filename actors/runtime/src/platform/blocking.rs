//! Bounded thread pools for blocking work, with a watchdog that logs slow work.
//!
//! On the real platform the work never runs on an actor's thread. In a simulation it runs inline,
//! after a latency drawn from the seed.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::PlatformError;
use super::random::Random;
use crate::reply::{Panic, catch};

/// The kind of blocking work. Each kind has its own threads and queue, so that stuck commands do
/// not block disk I/O.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BlockingClass {
    /// Reading, writing and syncing files.
    Disk,
    /// Waiting for an external command.
    Command,
    /// Short system calls: reading `/proc`, a lookup.
    Quick,
    /// CPU-bound work that would block an actor's thread.
    Compute,
}

/// The limits of one pool.
struct PoolLimits {
    /// Maximum concurrency. Fewer threads starve parallel jobs; more only queue in the kernel.
    threads: usize,
    /// Maximum queue length. A lower value rejects normal bursts; a higher one piles up work that
    /// will miss its deadline.
    queue_max: usize,
    /// Run time after which the watchdog warns. It must be well above that of ordinary work.
    warn_after: Duration,
    /// Maximum simulated latency.
    latency_max: Duration,
}

impl BlockingClass {
    const ALL: [Self; 4] = [Self::Disk, Self::Command, Self::Quick, Self::Compute];

    fn limits(self) -> PoolLimits {
        match self {
            Self::Disk => PoolLimits {
                threads: 4,
                queue_max: 256,
                warn_after: Duration::from_secs(5),
                latency_max: Duration::from_millis(10),
            },
            Self::Command => PoolLimits {
                threads: 32,
                queue_max: 512,
                warn_after: Duration::from_secs(60),
                latency_max: Duration::from_millis(200),
            },
            Self::Quick => PoolLimits {
                threads: 4,
                queue_max: 1024,
                warn_after: Duration::from_secs(1),
                latency_max: Duration::from_millis(2),
            },
            // The kernel shares the CPUs between these threads and the actor threads.
            Self::Compute => PoolLimits {
                threads: 3,
                queue_max: 64,
                warn_after: Duration::from_secs(5),
                latency_max: Duration::from_millis(10),
            },
        }
    }
}

/// Why blocking work has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlockingError {
    /// The queue of the pool is full. The work was not started.
    #[error("cannot start {name}: {waiting} others wait for the {class:?} pool")]
    Busy {
        /// The name of the work.
        name: &'static str,
        /// The pool that is full.
        class: BlockingClass,
        /// The length of the queue.
        waiting: usize,
    },
    /// No thread became free before the deadline. The work was not started.
    #[error("did not start {name}: no free slot in the {class:?} pool before the deadline")]
    NotStarted {
        /// The name of the work.
        name: &'static str,
        /// The pool that the work waited for.
        class: BlockingClass,
    },
    /// The work panicked and may have had some of its effects.
    #[error("{name} panicked: {text}")]
    Panicked {
        /// The name of the work.
        name: &'static str,
        /// The panic message.
        text: String,
    },
    /// The platform was stopped. The work may or may not have run.
    #[error("the platform ended while {name} was running")]
    Ended {
        /// The name of the work.
        name: &'static str,
    },
}

/// Describes a piece of blocking work: its pool, name, caller and deadline.
pub(super) struct WorkRequest<'a> {
    pub(super) class: BlockingClass,
    pub(super) name: &'static str,
    pub(super) caller: &'a str,
    pub(super) deadline: Instant,
}

/// The result of blocking work, without its type.
pub(super) type AnyValue = Box<dyn Any + Send>;

struct Pool {
    permits: Arc<Semaphore>,
    waiting: Arc<AtomicUsize>,
}

/// All pools of one platform.
pub(super) struct Pools {
    pools: BTreeMap<BlockingClass, Pool>,
    watchdog: Arc<BlockingWatchdog>,
    /// Only its blocking threads are used. `None` when simulated.
    runtime: Option<Runtime>,
}

impl Drop for Pools {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Do not wait: hanging work must not block the shutdown of the process.
            runtime.shutdown_background();
        }
    }
}

/// Decrements the queue length when dropped.
struct QueueGuard(Arc<AtomicUsize>);

impl Drop for QueueGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Pools {
    fn with_runtime(runtime: Option<Runtime>) -> Self {
        let pool = |class: BlockingClass| Pool {
            permits: Arc::new(Semaphore::new(class.limits().threads)),
            waiting: Arc::default(),
        };
        let pools = BlockingClass::ALL.into_iter().map(|class| (class, pool(class))).collect();
        Self { pools, watchdog: Arc::default(), runtime }
    }

    pub(super) fn real() -> Result<Self, PlatformError> {
        let threads = BlockingClass::ALL.iter().map(|class| class.limits().threads).sum();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .thread_name("gantry-blocking")
            .on_thread_start(super::priority::drop_inherited_priority)
            .max_blocking_threads(threads)
            .build()
            .map_err(|source| PlatformError::EventLoop {
                name: "gantry-blocking".into(),
                source,
            })?;
        Ok(Self::with_runtime(Some(runtime)))
    }

    pub(super) fn simulated() -> Self {
        Self::with_runtime(None)
    }

    /// Returns the tracker of running work, which the watchdog thread polls.
    pub(super) fn watchdog(&self) -> Arc<BlockingWatchdog> {
        self.watchdog.clone()
    }

    /// `work` is boxed, because tokio would compile its task machinery for each closure.
    pub(super) async fn run(
        &self,
        simulated_rng: Option<&Random>,
        ticket: WorkRequest<'_>,
        work: Box<dyn FnOnce() -> AnyValue + Send>,
    ) -> Result<AnyValue, BlockingError> {
        let WorkRequest { class, name, caller, deadline } = ticket;
        let limits = class.limits();
        let pool = &self.pools[&class];
        let waiting = pool.waiting.fetch_add(1, Ordering::Relaxed);
        let waiter = QueueGuard(pool.waiting.clone());
        if pool.permits.available_permits() == 0 && waiting >= limits.queue_max {
            return Err(BlockingError::Busy { name, class, waiting });
        }
        let permit = tokio::time::timeout_at(deadline, pool.permits.clone().acquire_owned()).await;
        let Ok(Ok(permit)) = permit else { return Err(BlockingError::NotStarted { name, class }) };
        drop(waiter);
        let guard = self.watchdog.track(name, caller, limits.warn_after);
        let Some(runtime) = &self.runtime else {
            let latency_us = limits.latency_max.as_micros() as u64;
            let latency = simulated_rng.map_or(0, |random| random.next_below(latency_us));
            tokio::time::sleep(Duration::from_micros(latency)).await;
            let result = catch(work);
            drop((guard, permit));
            return result.map_err(|Panic { text }| BlockingError::Panicked { name, text });
        };
        let task = runtime.handle().spawn_blocking(move || {
            // The work holds the permit, because the thread stays busy even if the caller gives up.
            let _held = (guard, permit);
            catch(work)
        });
        match task.await {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(Panic { text })) => Err(BlockingError::Panicked { name, text }),
            Err(_) => Err(BlockingError::Ended { name }),
        }
    }
}

/// Tracks running blocking work and warns if it is slow.
#[derive(Default)]
pub(super) struct BlockingWatchdog {
    next_id: AtomicU64,
    running: Mutex<BTreeMap<u64, RunningWork>>,
}

struct RunningWork {
    name: &'static str,
    caller: String,
    since: Instant,
    /// Doubled after each warning, so that a hang does not fill the log.
    warn_after: Duration,
}

/// Removes the work from the watchdog when dropped.
struct WorkGuard {
    watchdog: Arc<BlockingWatchdog>,
    id: u64,
}

impl Drop for WorkGuard {
    fn drop(&mut self) {
        let mut running = self.watchdog.running.lock();
        let _finished = running.remove(&self.id);
    }
}

impl BlockingWatchdog {
    fn track(self: &Arc<Self>, name: &'static str, who: &str, slow: Duration) -> WorkGuard {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let since = Instant::now();
        let entry = RunningWork { name, caller: who.to_owned(), since, warn_after: slow };
        self.running.lock().insert(id, entry);
        WorkGuard { watchdog: self.clone(), id }
    }

    /// Logs a warning for each piece of work that is due for one, and returns their number.
    pub(super) fn check(&self) -> usize {
        let mut n_slow = 0;
        let mut running = self.running.lock();
        let now = Instant::now();
        for work in running.values_mut() {
            let took = now.saturating_duration_since(work.since);
            if took >= work.warn_after {
                n_slow += 1;
                work.warn_after *= 2;
                let name = work.name;
                let caller = work.caller.as_str();
                let took_ms = took.as_millis() as u64;
                tracing::warn!(
                    name,
                    actor = caller,
                    took_ms,
                    "blocking work is taking a long time"
                );
            }
        }
        n_slow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_watchdog_warns_once_per_doubling() {
        let watchdog = Arc::new(BlockingWatchdog::default());
        let guard = watchdog.track("fsync", "/store", Duration::from_secs(5));
        tokio::time::advance(Duration::from_secs(4)).await;
        assert_eq!(watchdog.check(), 0);
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(watchdog.check(), 1);
        assert_eq!(watchdog.check(), 0, "already reported");
        tokio::time::advance(Duration::from_secs(5)).await;
        assert_eq!(watchdog.check(), 1);
        drop(guard);
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(watchdog.check(), 0);
    }
}
