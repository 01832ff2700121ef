//! Loops that run beside the actors of a system, each with a name and a policy for a panic.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_tasks::{Panicked, RESTART_DELAY, catch_panic};
use gantry_wire::ActorPath;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::{ActorInfo, System, Thread};
use crate::flight::Failure;
use crate::platform::TaskHandle;

/// The background tasks of one system.
#[derive(Default)]
pub(super) struct BackgroundTasks {
    /// A task that has ended or was aborted drops its status.
    running: Mutex<Vec<Weak<Status>>>,
    /// The first essential task that has panicked.
    failed: watch::Sender<Option<Panicked>>,
}

struct Status {
    name: &'static str,
    failures: Mutex<Failures>,
    injected_panic: Notify,
}

#[derive(Clone, Copy, Default)]
struct Failures {
    n_restarts: u32,
    last: Option<Failure>,
    is_down: bool,
}

impl Status {
    async fn run(&self, task: BoxFuture<'static, ()>) -> Result<(), Panicked> {
        let run = async {
            tokio::select! {
                biased;
                () = self.injected_panic.notified() => {
                    std::panic::resume_unwind(Box::new("injected"))
                }
                () = task => {}
            }
        };
        catch_panic(self.name, run).await
    }
}

impl System {
    /// Runs a loop on the control thread until it returns. After a panic, `start` is called again,
    /// so the loop must not keep anything that it cannot rebuild.
    #[track_caller]
    pub fn supervise<F>(
        &self,
        name: &'static str,
        mut start: impl FnMut() -> F + Send + 'static,
    ) -> TaskHandle
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let status = self.register(name);
        let clock = self.platform().clock().clone();
        self.spawn_task(async move {
            while status.run(start().boxed()).await.is_err() {
                let last = Some(Failure { during: name, at: clock.now() });
                let n_restarts = status.failures.lock().n_restarts;
                *status.failures.lock() = Failures { n_restarts, last, is_down: true };
                clock.sleep(RESTART_DELAY).await;
                *status.failures.lock() =
                    Failures { n_restarts: n_restarts.saturating_add(1), last, is_down: false };
            }
        })
    }

    /// Runs a loop on the control thread without which the node must not go on. Its panic completes
    /// [`System::wait_for_essential_failure`].
    #[track_caller]
    pub fn spawn_essential(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> TaskHandle {
        let status = self.register(name);
        let failed = self.inner.background.failed.clone();
        let task = task.boxed();
        self.spawn_task(async move {
            if let Err(panicked) = status.run(task).await {
                failed.send_modify(|first| _ = first.get_or_insert(panicked));
            }
        })
    }

    /// Waits until a task from [`System::spawn_essential`] has panicked. The owner of the system
    /// should then shut it down.
    pub async fn wait_for_essential_failure(&self) -> Panicked {
        let mut failed = self.inner.background.failed.subscribe();
        loop {
            if let Some(panicked) = *failed.borrow_and_update() {
                return panicked;
            }
            // The sender lives as long as the system.
            let _open = failed.changed().await;
        }
    }

    /// Describes the background tasks like actors of the kind `task`, at `/tasks/NAME`.
    #[must_use]
    pub fn background_tasks(&self) -> Vec<ActorInfo> {
        let by_name: BTreeMap<_, _> = self
            .running_tasks()
            .into_iter()
            .map(|status| (status.name, *status.failures.lock()))
            .collect();
        let describe = |(name, failures): (&str, Failures)| {
            Some(ActorInfo {
                path: ActorPath::new(&format!("/tasks/{name}")).ok()?,
                kind: "task",
                parent: None,
                thread: Thread::Control,
                mailbox_messages: 0,
                mailbox_bytes: 0,
                handled: 0,
                restarts: failures.n_restarts,
                last_failure: failures.last,
                stalls: 0,
                last_stall: None,
                is_down: failures.is_down,
                busy: None,
                tasks: Vec::new(),
                since_last_turn: None,
                slowest: Vec::new(),
            })
        };
        by_name.into_iter().filter_map(describe).collect()
    }

    /// Makes the background tasks with this name panic, for tests. Returns whether there is one.
    pub fn inject_task_panic(&self, name: &str) -> bool {
        let mut tasks = self.running_tasks();
        tasks.retain(|status| status.name == name);
        for status in &tasks {
            status.injected_panic.notify_one();
        }
        !tasks.is_empty()
    }

    fn running_tasks(&self) -> Vec<Arc<Status>> {
        self.inner.background.running.lock().iter().filter_map(Weak::upgrade).collect()
    }

    fn register(&self, name: &'static str) -> Arc<Status> {
        let status =
            Arc::new(Status { name, failures: Mutex::default(), injected_panic: Notify::new() });
        let mut running = self.inner.background.running.lock();
        running.retain(|known| known.strong_count() > 0);
        running.push(Arc::downgrade(&status));
        status
    }
}
