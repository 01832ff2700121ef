//! Actors that handle no messages, and stop when their only piece of work has ended.

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use gantry_runtime::{Actor, Context, Protocol, SpawnError};
use gantry_wire::ActorPath;

use super::handle::child_options;

/// A piece of work with an actor of its own. The value survives a restart of that actor, and is
/// dropped when the actor stops.
pub(crate) trait Task: Send + Sync + 'static {
    /// The kind of the actor.
    const KIND: &'static str;

    /// Does the work. It is called again after a restart.
    fn run(self: Arc<Self>) -> LocalBoxFuture<'static, ()>;
}

struct TaskActor<T>(Arc<T>);

impl<T: Task> Actor for TaskActor<T> {
    const KIND: &'static str = T::KIND;

    fn protocol() -> Protocol<Self> {
        Protocol::new()
    }

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.spawn_then(T::run(Arc::clone(&self.0)), |_, (), ctx| ctx.stop());
    }
}

/// Runs `task` in a child of the current actor.
pub(crate) fn spawn_task<A: Actor>(
    ctx: &Context<A>,
    path: ActorPath,
    task: impl Task,
) -> Result<(), SpawnError> {
    let task = Arc::new(task);
    let make = move || TaskActor(Arc::clone(&task));
    ctx.system().spawn(path, child_options(ctx.path()), make).map(drop)
}
