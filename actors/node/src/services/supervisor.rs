//! A parent for tasks that serve one guest each, for as long as that guest needs them.

use gantry_runtime::{Actor, Protocol, SpawnError};

use super::handle::{ActorError, ActorHandle, child_path};
use super::task::{Task, spawn_task};

/// Starts and stops its children by name. It has no state, so its own restart does not affect them.
pub(crate) struct Supervisor;

impl Actor for Supervisor {
    const KIND: &'static str = "supervisor";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
    }
}

impl ActorHandle<Supervisor> {
    pub(crate) async fn has_child(&self, name: String) -> Result<bool, ActorError> {
        self.ask(move |_, ctx| ctx.system().is_live(&child_path(ctx.path(), &name))).await
    }

    /// Runs `task` in a new child. Fails if a child has this name.
    pub(crate) async fn start_child(
        &self,
        name: String,
        task: impl Task,
    ) -> Result<(), ActorError> {
        let spawned: Result<(), SpawnError> = self
            .ask(move |_, ctx| {
                let path = child_path(ctx.path(), &name);
                spawn_task(ctx, path, task)
            })
            .await?;
        Ok(spawned?)
    }

    /// Stops a child soon, if it exists.
    pub(crate) fn stop_child(&self, name: String) {
        self.tell(move |_, ctx| {
            ctx.system().stop(child_path(ctx.path(), &name));
        });
    }
}
