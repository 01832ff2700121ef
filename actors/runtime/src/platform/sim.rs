//! The simulated platform: each node is a task group on the caller's thread.
//!
//! Each node has its own `LocalSet`, which is polled as one future. Not polling it pauses the node.
//! Dropping it crashes the node: all its actors, timers and tasks vanish between two polls, as
//! after a power cut. Time is tokio's paused clock, which [`simulate`] sets up.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::LocalSet;

use super::blocking::Pools;
use super::clock::Clock;
use super::random::Random;
use super::{Executor, ExecutorKind, Inner, Job, Platform};

const RUNNING: u8 = 0;
const PAUSED: u8 = 1;
const CRASHED: u8 = 2;

/// Whether a node is running, paused or crashed. Shared by its platform, handle and task group.
pub(crate) struct NodeRunState {
    state: AtomicU8,
    waker: Mutex<Option<Waker>>,
}

impl NodeRunState {
    pub(crate) fn is_crashed(&self) -> bool {
        self.state.load(Ordering::Acquire) == CRASHED
    }

    fn set(&self, new_state: u8) {
        // A crash is permanent.
        let unless_crashed = |state| (state != CRASHED).then_some(new_state);
        let changed = self.state.try_update(Ordering::AcqRel, Ordering::Acquire, unless_crashed);
        let waker = self.waker.lock().take();
        if changed.is_ok()
            && let Some(waker) = waker
        {
            waker.wake();
        }
    }
}

/// A handle to crash or pause a simulated node and to set its wall clock.
#[derive(Clone)]
pub struct SimNode {
    run_state: Arc<NodeRunState>,
    clock: Clock,
}

impl std::fmt::Debug for SimNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimNode").field("crashed", &self.is_crashed()).finish_non_exhaustive()
    }
}

impl SimNode {
    /// Cuts the power: only destructors run on the node afterwards. Also disconnect the node from
    /// the simulated network, which otherwise keeps delivering to it.
    pub fn crash(&self) {
        self.run_state.set(CRASHED);
    }

    /// Stops scheduling the node, like a paused virtual machine or a process in a debugger. Its
    /// timers fire late when it resumes.
    pub fn pause(&self) {
        self.run_state.set(PAUSED);
    }

    /// Resumes a paused node.
    pub fn resume(&self) {
        self.run_state.set(RUNNING);
    }

    /// Whether the node has crashed.
    #[must_use]
    pub fn is_crashed(&self) -> bool {
        self.run_state.is_crashed()
    }

    /// Moves the wall clock by `offset_us` microseconds. The monotonic clock is not affected.
    pub fn jump_clock(&self, offset_us: i64) {
        self.clock.jump(offset_us);
    }
}

impl Platform {
    /// Creates a simulated node that draws all its randomness from `seed`.
    ///
    /// # Panics
    /// If called outside a `LocalSet` with a paused clock. Use [`simulate`].
    #[must_use]
    pub fn simulated(seed: u64) -> Self {
        let run_state =
            Arc::new(NodeRunState { state: AtomicU8::new(RUNNING), waker: Mutex::new(None) });
        let (jobs, queue) = mpsc::unbounded_channel();
        let node = LocalSet::new();
        node.spawn_local(run_jobs(queue));
        tokio::task::spawn_local(NodeTasks { node: Some(node), run_state: run_state.clone() });
        let inner = Inner {
            control: Executor::new(ExecutorKind::Simulated(jobs)),
            workers: Vec::new(),
            network: None,
            clock: Clock::simulated(),
            random: Random::seeded(seed),
            pools: Pools::simulated(),
            listeners: Arc::default(),
            threads: None,
            run_state: Some(run_state),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Returns the control handle of a simulated node, or `None` on a real platform.
    #[must_use]
    pub fn sim_node(&self) -> Option<SimNode> {
        let run_state = self.inner.run_state.clone()?;
        Some(SimNode { run_state, clock: self.inner.clock.clone() })
    }
}

async fn run_jobs(mut queue: mpsc::UnboundedReceiver<Job>) {
    while let Some(job) = queue.recv().await {
        job();
    }
    // The last handle is gone, but the node's actors keep running until the simulation ends.
    std::future::pending::<()>().await;
}

/// All tasks of one node, as one future.
struct NodeTasks {
    node: Option<LocalSet>,
    run_state: Arc<NodeRunState>,
}

impl Future for NodeTasks {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        *this.run_state.waker.lock() = Some(cx.waker().clone());
        match this.run_state.state.load(Ordering::Acquire) {
            CRASHED => {
                this.node = None;
                Poll::Ready(())
            }
            PAUSED => Poll::Pending,
            _ => match &mut this.node {
                Some(node) => Pin::new(node).poll(cx),
                None => Poll::Ready(()),
            },
        }
    }
}

/// Runs a simulation on the current thread, with a paused clock that jumps to the next timer when
/// no task is ready. A run is deterministic for the same future and seeds.
///
/// # Panics
/// If the tokio runtime cannot be created.
pub fn simulate<F: Future>(simulation: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("an event loop without sockets needs nothing from the system");
    let local = LocalSet::new();
    let outcome = local.block_on(&runtime, simulation);
    drop(local);
    runtime.shutdown_timeout(Duration::ZERO);
    outcome
}
