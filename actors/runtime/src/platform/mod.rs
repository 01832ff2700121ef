//! The platform: threads, time, randomness and blocking pools, real or simulated.
//!
//! Only this module may read a clock, start a thread or draw a random number, so the code above it
//! works the same on both platforms. The simulated platform runs a node on the caller's thread,
//! with tokio's paused clock and a single seed.

mod blocking;
mod clock;
mod coarse_clock;
mod priority;
mod random;
mod real;
mod sim;
mod watchdog;

use std::future::Future;
use std::panic::Location;
use std::sync::{Arc, Weak};

use blocking::Pools;
pub use blocking::{BlockingClass, BlockingError};
pub use clock::Clock;
pub(crate) use coarse_clock::{CoarseClock, Tick, tick_length};
use futures_util::future::{AbortHandle, BoxFuture, abortable};
pub use priority::raise_thread_priority;
use random::Random;
use real::RealThreads;
pub use real::{PlatformError, RealConfig};
pub(crate) use sim::NodeRunState;
pub use sim::{SimNode, simulate};
use tokio::time::Instant;
pub use watchdog::STUCK_AFTER;
pub(crate) use watchdog::{Heartbeat, StallListener, StallPhase, StallReport};
use watchdog::{Listeners, WithHeartbeat};

use crate::names::{NameId, intern};

/// A closure to be run on an executor's thread.
pub(crate) type Job = Box<dyn FnOnce() + Send>;

/// A thread that runs actors: an arbiter, or a simulated node.
pub(crate) struct Executor {
    kind: ExecutorKind,
    heartbeat: Arc<Heartbeat>,
}

enum ExecutorKind {
    Arbiter(actix_rt::ArbiterHandle),
    Simulated(tokio::sync::mpsc::UnboundedSender<Job>),
}

impl Executor {
    fn new(kind: ExecutorKind) -> Self {
        Self { kind, heartbeat: Arc::default() }
    }

    /// Returns the heartbeat that the watchdog reads.
    pub(crate) fn heartbeat(&self) -> &Arc<Heartbeat> {
        &self.heartbeat
    }

    /// Queues a job. Returns `false` if the thread has ended.
    ///
    /// The queue is unbounded, but it only receives actor spawns, which [`crate::ACTORS_MAX`]
    /// limits, and tasks of the runtime.
    pub(crate) fn run(&self, job: Job) -> bool {
        match &self.kind {
            ExecutorKind::Arbiter(arbiter) => arbiter.spawn_fn(job),
            ExecutorKind::Simulated(jobs) => jobs.send(job).is_ok(),
        }
    }
}

/// The threads, clock and randomness of one node. Clones refer to the same platform.
#[derive(Clone)]
pub struct Platform {
    inner: Arc<Inner>,
}

struct Inner {
    control: Executor,
    workers: Vec<Executor>,
    /// `None` if the network shares the control thread.
    network: Option<Executor>,
    clock: Clock,
    random: Random,
    pools: Pools,
    listeners: Arc<Listeners>,
    /// The threads stop when the last handle is dropped.
    threads: Option<RealThreads>,
    run_state: Option<Arc<NodeRunState>>,
}

impl std::fmt::Debug for Platform {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kind = if self.is_simulated() { "simulated" } else { "real" };
        f.debug_struct("Platform").field("kind", &kind).finish_non_exhaustive()
    }
}

/// A handle to a task spawned on a platform. Dropping it does not cancel the task.
#[derive(Clone, Debug)]
pub struct TaskHandle {
    abort: AbortHandle,
}

impl TaskHandle {
    /// Cancels the task. Its future is dropped instead of being polled again.
    pub fn abort(&self) {
        self.abort.abort();
    }
}

impl Platform {
    /// Returns the clock of this node.
    #[must_use]
    pub fn clock(&self) -> &Clock {
        &self.inner.clock
    }

    /// Whether this is a simulated platform.
    #[must_use]
    pub fn is_simulated(&self) -> bool {
        self.inner.run_state.is_some()
    }

    pub(crate) fn coarse_clock(&self) -> CoarseClock {
        if self.is_simulated() { CoarseClock::Simulated } else { CoarseClock::Real }
    }

    /// Returns a random number, seeded by the operating system or by the simulation.
    #[must_use]
    pub fn random_u64(&self) -> u64 {
        self.inner.random.next_u64()
    }

    /// Fills `bytes` from the same source as [`Platform::random_u64`].
    pub fn fill_random(&self, bytes: &mut [u8]) {
        self.inner.random.fill(bytes);
    }

    /// Returns a version 4 UUID from the same source as [`Platform::random_u64`].
    #[must_use]
    pub fn random_uuid(&self) -> uuid::Uuid {
        let mut bytes = [0; 16];
        self.fill_random(&mut bytes);
        uuid::Builder::from_random_bytes(bytes).into_uuid()
    }

    /// Returns the tokio runtime of the control thread. A listener that runs on it reaches control
    /// actors without a thread hop. `None` if simulated.
    #[must_use]
    pub fn control_runtime(&self) -> Option<tokio::runtime::Handle> {
        self.inner.threads.as_ref().map(|threads| threads.control_runtime().clone())
    }

    /// Returns the tokio runtime for the link. The link shares the control thread unless
    /// [`RealConfig::has_network_thread`] is set. `None` if simulated.
    #[must_use]
    pub fn network_runtime(&self) -> Option<tokio::runtime::Handle> {
        self.inner.threads.as_ref().map(|threads| threads.network_runtime().clone())
    }

    /// Runs a future on the control thread until it completes, is aborted or the platform stops. If
    /// a poll blocks the thread, the watchdog logs the source file of the caller.
    #[track_caller]
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) -> TaskHandle {
        self.spawn_boxed(intern(Location::caller().file()), Box::pin(future))
    }

    /// Not generic, because tokio would compile its task machinery for each future.
    fn spawn_boxed(&self, name: NameId, future: BoxFuture<'static, ()>) -> TaskHandle {
        let (future, abort) = abortable(future);
        let heartbeat = self.inner.control.heartbeat.clone();
        let future = WithHeartbeat { future, heartbeat, name };
        let accepted = self.inner.control.run(Box::new(move || {
            tokio::task::spawn_local(async move {
                // It does not matter here whether the future completed or was aborted.
                let _aborted = future.await;
            });
        }));
        if !accepted {
            tracing::debug!("a task was dropped: its thread has ended");
        }
        TaskHandle { abort }
    }

    /// Runs `work` on the pool of `class`, waiting for a free thread until `deadline` at most.
    /// `name` and `caller` identify the work in the watchdog's warnings.
    ///
    /// # Errors
    /// [`BlockingError::Busy`] if the queue is full, [`BlockingError::NotStarted`] if the deadline
    /// expires first, [`BlockingError::Panicked`] if `work` panics, and [`BlockingError::Ended`] if
    /// the platform stops.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        class: BlockingClass,
        name: &'static str,
        caller: &str,
        deadline: Instant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, BlockingError> {
        let simulated_rng = self.is_simulated().then_some(&self.inner.random);
        let request = blocking::WorkRequest { class, name, caller, deadline };
        let work = Box::new(move || Box::new(work()) as blocking::AnyValue);
        let value = self.inner.pools.run(simulated_rng, request, work).await?;
        Ok(*value.downcast().expect("the pool returns the result of this work"))
    }

    /// Stops the threads of a real platform. Remaining actors are dropped, and their pending asks
    /// end with `Unknown`. Call it at process exit, after [`crate::System::shutdown`]. To stop a
    /// simulated node, use [`SimNode::crash`].
    pub fn stop(&self) {
        if let Some(threads) = &self.inner.threads {
            threads.stop();
        }
    }

    /// Returns the run state of a simulated node, or `None` on a real platform.
    pub(crate) fn run_state(&self) -> Option<Arc<NodeRunState>> {
        self.inner.run_state.clone()
    }

    /// Registers `listener` for the watchdog's reports.
    pub(crate) fn add_stall_listener(&self, listener: Weak<dyn StallListener>) {
        self.inner.listeners.add(listener);
    }

    pub(crate) fn control(&self) -> &Executor {
        &self.inner.control
    }

    pub(crate) fn network(&self) -> &Executor {
        self.inner.network.as_ref().unwrap_or(&self.inner.control)
    }

    pub(crate) fn worker(&self, n: usize) -> &Executor {
        match self.inner.workers.len() {
            0 => &self.inner.control,
            workers => &self.inner.workers[n % workers],
        }
    }
}
