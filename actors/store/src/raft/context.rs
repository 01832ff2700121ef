//! Per-node context: the node's RNG and its tasks.
//!
//! The context is task-local rather than thread-local, because simulated nodes share a thread.
//! Every task that Raft spawns inherits it, so that a whole node can be aborted as in a crash.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::task::{AbortHandle, JoinHandle};

use crate::config::RaftThread;
use crate::raft::types::Raft;

tokio::task_local! {
    static CURRENT: Arc<NodeContext>;
}

/// Number of task handles at which finished ones are removed. A node has a few dozen live tasks. A
/// lower value sweeps more often; a higher one keeps more dead handles.
const TASKS_BEFORE_SWEEP: usize = 256;

/// The RNG and the tasks of one node.
#[derive(Debug)]
pub(crate) struct NodeContext {
    rng: Mutex<StdRng>,
    tasks: Mutex<Vec<AbortHandle>>,
    aborted: AtomicBool,
    raft_thread: RaftThread,
}

impl NodeContext {
    pub(crate) fn new(seed: u64, raft_thread: RaftThread) -> Arc<Self> {
        Arc::new(Self {
            rng: Mutex::new(StdRng::seed_from_u64(seed)),
            tasks: Mutex::new(Vec::new()),
            aborted: AtomicBool::new(false),
            raft_thread,
        })
    }

    /// The node that the running task belongs to.
    pub(crate) fn current() -> Arc<Self> {
        CURRENT.try_with(Arc::clone).expect("raft's tasks are spawned inside a node context")
    }

    /// Runs a future with this context as the current one.
    pub(crate) fn enter<F: Future>(self: Arc<Self>, future: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, future)
    }

    /// Spawns a task that is aborted together with this node.
    pub(crate) fn spawn<F>(self: &Arc<Self>, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let task = gantry_tasks::spawn_once(CURRENT.scope(self.clone(), future));
        let mut tasks = self.tasks();
        if tasks.len() >= TASKS_BEFORE_SWEEP {
            tasks.retain(|task| !task.is_finished());
        }
        tasks.push(task.abort_handle());
        if self.aborted.load(Ordering::Acquire) {
            task.abort();
        }
        task
    }

    /// Spawns a task without which the store must not go on. Its panic shuts Raft down, which the
    /// owner of the store sees as a bug.
    pub(crate) fn spawn_essential(
        self: &Arc<Self>,
        name: &'static str,
        raft: &Raft,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let raft = raft.clone();
        self.spawn(async move {
            if gantry_tasks::catch_panic(name, task).await.is_err()
                && let Err(error) = raft.shutdown().await
            {
                tracing::error!(%error, "raft stopped with an error");
            }
        });
    }

    /// Runs blocking work on tokio's blocking pool, or inline if the store has no threads of its
    /// own.
    pub(crate) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> std::io::Result<T> {
        match self.raft_thread {
            RaftThread::Dedicated => {
                tokio::task::spawn_blocking(work).await.map_err(std::io::Error::other)
            }
            RaftThread::Caller => Ok(work()),
        }
    }

    /// Aborts all tasks of this node.
    pub(crate) fn abort(&self) {
        self.aborted.store(true, Ordering::Release);
        for task in self.tasks().drain(..) {
            task.abort();
        }
    }

    pub(super) fn rng(&self) -> MutexGuard<'_, StdRng> {
        self.rng.lock()
    }

    fn tasks(&self) -> MutexGuard<'_, Vec<AbortHandle>> {
        self.tasks.lock()
    }
}
