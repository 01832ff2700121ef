//! Bounded thread pools for blocking work, with a watchdog that logs slow work.
//!
//! On the real platform the work never runs on an actor's thread. In a simulation it runs inline,
//! after a latency drawn from the seed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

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
struct Limits {
    /// Maximum concurrency. Fewer threads starve parallel jobs; more only queue in the kernel.
    threads: usize,
    /// Maximum queue length. A lower value rejects normal bursts; a higher one piles up work that
    /// will miss its deadline.
    waiting: usize,
    /// Run time after which the watchdog warns. It must be well above that of ordinary work.
    slow: Duration,
    /// Maximum simulated latency.
    latency_max: Duration,
}

impl BlockingClass {
    const ALL: [Self; 4] = [Self::Disk, Self::Command, Self::Quick, Self::Compute];

    fn limits(self) -> Limits {
        match self {
            Self::Disk => Limits {
                threads: 4,
                waiting: 256,
                slow: Duration::from_secs(5),
                latency_max: Duration::from_millis(10),
            },
            Self::Command => Limits {
                threads: 32,
                waiting: 512,
                slow: Duration::from_secs(60),
                latency_max: Duration::from_millis(200),
            },
            Self::Quick => Limits {
                threads: 4,
                waiting: 1024,
                slow: Duration::from_secs(1),
                latency_max: Duration::from_millis(2),
            },
            // The kernel shares the CPUs between these threads and the actor threads.
            Self::Compute => Limits {
                threads: 3,
                waiting: 64,
                slow: Duration::from_secs(5),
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
pub(super) struct Ticket<'a> {
    pub(super) class: BlockingClass,
    pub(super) name: &'static str,
    pub(super) who: &'a str,
    pub(super) until: Instant,
}

struct Pool {
    places: Arc<Semaphore>,
    waiting: Arc<AtomicUsize>,
}

/// All pools of one platform.
pub(super) struct Pools {
    pools: BTreeMap<BlockingClass, Pool>,
    watchdog: Arc<Watchdog>,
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
struct Waiting(Arc<AtomicUsize>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Pools {
    fn empty(runtime: Option<Runtime>) -> Self {
        let pool = |class: BlockingClass| Pool {
            places: Arc::new(Semaphore::new(class.limits().threads)),
            waiting: Arc::default(),
        };
        let pools = BlockingClass::ALL.into_iter().map(|class| (class, pool(class))).collect();
        Self { pools, watchdog: Arc::default(), runtime }
    }

    pub(super) fn real() -> Result<Self, PlatformError> {
        let threads = BlockingClass::ALL.iter().map(|class| class.limits().threads).sum();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .thread_name("gantry-blocking")
            .max_blocking_threads(threads)
            .build()
            .map_err(|source| PlatformError::EventLoop {
                name: "gantry-blocking".into(),
                source,
            })?;
        Ok(Self::empty(Some(runtime)))
    }

    pub(super) fn simulated() -> Self {
        Self::empty(None)
    }

    /// Returns the tracker of running work, which the watchdog thread polls.
    pub(super) fn watchdog(&self) -> Arc<Watchdog> {
        self.watchdog.clone()
    }

    pub(super) async fn run<T: Send + 'static>(
        &self,
        simulated_rng: Option<&Random>,
        ticket: Ticket<'_>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, BlockingError> {
        let Ticket { class, name, who, until } = ticket;
        let limits = class.limits();
        let pool = &self.pools[&class];
        let waiting = pool.waiting.fetch_add(1, Ordering::Relaxed);
        let waiter = Waiting(pool.waiting.clone());
        if pool.places.available_permits() == 0 && waiting >= limits.waiting {
            return Err(BlockingError::Busy { name, class, waiting });
        }
        let permit = tokio::time::timeout_at(until, pool.places.clone().acquire_owned()).await;
        let Ok(Ok(permit)) = permit else { return Err(BlockingError::NotStarted { name, class }) };
        drop(waiter);
        let guard = self.watchdog.watch(name, who, limits.slow);
        let Some(runtime) = &self.runtime else {
            let latency_us = limits.latency_max.as_micros() as u64;
            let latency = simulated_rng.map_or(0, |random| random.below(latency_us));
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
pub(super) struct Watchdog {
    next: AtomicU64,
    at_work: Mutex<BTreeMap<u64, AtWork>>,
}

struct AtWork {
    name: &'static str,
    who: String,
    since: Instant,
    /// Doubled after each warning, so that a hang does not fill the log.
    warn_after: Duration,
}

/// Removes the work from the watchdog when dropped.
struct Watch {
    watchdog: Arc<Watchdog>,
    number: u64,
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut running = self.watchdog.at_work.lock().unwrap_or_else(PoisonError::into_inner);
        let _finished = running.remove(&self.number);
    }
}

impl Watchdog {
    fn watch(self: &Arc<Self>, name: &'static str, who: &str, slow: Duration) -> Watch {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let since = Instant::now();
        let entry = AtWork { name, who: who.to_owned(), since, warn_after: slow };
        self.at_work.lock().unwrap_or_else(PoisonError::into_inner).insert(number, entry);
        Watch { watchdog: self.clone(), number }
    }

    /// Logs a warning for each piece of work that is due for one, and returns their number.
    pub(super) fn look(&self) -> usize {
        let mut n_slow = 0;
        let mut running = self.at_work.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        for work in running.values_mut() {
            let took = now.saturating_duration_since(work.since);
            if took >= work.warn_after {
                n_slow += 1;
                work.warn_after *= 2;
                let name = work.name;
                let caller = work.who.as_str();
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
        let watchdog = Arc::new(Watchdog::default());
        let guard = watchdog.watch("fsync", "/store", Duration::from_secs(5));
        tokio::time::advance(Duration::from_secs(4)).await;
        assert_eq!(watchdog.look(), 0);
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(watchdog.look(), 1);
        assert_eq!(watchdog.look(), 0, "already reported");
        tokio::time::advance(Duration::from_secs(5)).await;
        assert_eq!(watchdog.look(), 1);
        drop(guard);
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(watchdog.look(), 0);
    }
}
