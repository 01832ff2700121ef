//! Runs background tasks that outlive the call that starts them.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use gantry_runtime::{Actor, LocalRef, System};
use gantry_wire::NotDelivered;

/// Creates a task on the thread that will run it.
type MakeTask = Box<dyn FnOnce(&System) -> LocalBoxFuture<'static, ()> + Send>;

/// Spawns tasks that belong to an actor. They are dropped when the actor stops or fails.
#[derive(Clone)]
pub(crate) struct TaskSpawner(Arc<dyn Fn(MakeTask) -> Result<(), NotDelivered> + Send + Sync>);

impl TaskSpawner {
    pub(crate) fn new<A: Actor>(actor: LocalRef<A>) -> Self {
        Self(Arc::new(move |make: MakeTask| {
            actor.act(move |_, ctx| {
                let task = make(ctx.system());
                ctx.spawn_then(task, |_, (), _| {});
            })
        }))
    }

    /// Starts a task.
    ///
    /// # Errors
    /// [`NotDelivered`] if the actor has stopped or its mailbox is full. The task is then dropped.
    pub(crate) fn spawn(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> Result<(), NotDelivered> {
        self.spawn_with(move |_| task)
    }

    /// Like [`Self::spawn`], but the task is created on the actor's thread and may use its system.
    pub(crate) fn spawn_with<Task: Future<Output = ()> + 'static>(
        &self,
        make: impl FnOnce(&System) -> Task + Send + 'static,
    ) -> Result<(), NotDelivered> {
        (self.0)(Box::new(move |system: &System| make(system).boxed_local()))
    }
}
