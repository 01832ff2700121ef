//! Wraps a storage backend, so that its actor admits each command and no panic reaches a caller.

mod forward;

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_host::{WorkGuard, stall};
use gantry_model::config::Volume;
use gantry_runtime::Platform;
use gantry_storage::{ClusterLock, Content, Storage, StorageError};

use super::command::{Command, Effect, Outcome, Refusal, RunningCommand, Ticket};
use super::handle::StorageHandle;

/// How long a command waits for its turn. A shorter time would fail jobs in a burst of slow
/// commands; a longer one would keep their locks for longer.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(60);

type StorageFuture<'a, T = ()> = BoxFuture<'a, Result<T, StorageError>>;

/// A backend behind its actor. It implements the same traits as the backend, and every answer comes
/// from the backend itself, never from a cache.
#[derive(Clone)]
pub(crate) struct GuardedStorage {
    backend: Arc<dyn Storage>,
    actor: StorageHandle,
    content: Content,
    platform: Platform,
    is_background: bool,
}

impl GuardedStorage {
    pub(super) fn new(backend: Arc<dyn Storage>, content: Content, platform: Platform) -> Self {
        Self { backend, actor: StorageHandle::default(), content, platform, is_background: false }
    }

    pub(crate) fn actor(&self) -> &StorageHandle {
        &self.actor
    }

    /// Returns the future that lets the backend lock its shared metadata; `None` if it has none.
    pub(super) fn serve_shared_metadata(
        &self,
        lock: Arc<dyn ClusterLock>,
    ) -> Option<impl Future<Output = ()> + use<>> {
        self.backend.capabilities().shared_metadata?;
        let backend = Arc::clone(&self.backend);
        Some(async move {
            if let Some(metadata) = backend.capabilities().shared_metadata {
                metadata.serve(lock).await;
            }
        })
    }

    /// Returns the same backend for work that the storage actor runs one at a time. Its commands
    /// need no slot, have no timeout, and do not make the actor refuse others if they hang.
    pub(super) fn for_background(&self) -> Self {
        Self { is_background: true, ..self.clone() }
    }

    /// Runs system calls that read from this backend's devices or files as one of its commands, so
    /// that they cannot block a thread pool that others need. `attempt` follows "trying to".
    pub(crate) fn run_io<T: Send + 'static>(
        &self,
        attempt: &'static str,
        disk: Option<&Volume>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> BoxFuture<'_, Result<T, StorageError>> {
        let command = match disk {
            Some(disk) => Command::on_disk(attempt, disk, Effect::Read),
            None => Command::on_backend(attempt, Effect::Read),
        };
        let content = self.content.clone();
        let work = async move { content.run_blocking(attempt, move || Ok(work())).await };
        self.run(command, work.boxed())
    }

    /// Detaches a disk with the ticket of its [`Release`](super::Release).
    pub(crate) async fn release(&self, disk: Volume, ticket: Ticket) -> Result<(), StorageError> {
        let backend = Arc::clone(&self.backend);
        let detach = async move { backend.detach(&disk).await };
        self.start(ticket, Effect::Release, detach.boxed()).await
    }

    /// Runs `work` once the actor has admitted `command`.
    fn run<T: Send + 'static>(
        &self,
        command: Command,
        work: StorageFuture<'static, T>,
    ) -> StorageFuture<'_, T> {
        let command = if self.is_background { command.in_background() } else { command };
        Box::pin(async move {
            let ticket = self.admit(&command).await?;
            let running = self.start(ticket, command.effect, work);
            if !command.has_timeout {
                return running.await;
            }
            let timeout = self.backend.response_timeout();
            stall::run_unless_stalled(timeout, running).await.unwrap_or_else(|_| {
                let reason = format!("it has been trying to {command} for {} s", timeout.as_secs());
                let may_still_act = command.effect != Effect::Read;
                Err(self.unresponsive_error(Refusal { reason, may_still_act }))
            })
        })
    }

    async fn admit(&self, command: &Command) -> Result<Ticket, StorageError> {
        let request = command.clone();
        let admission = self.actor.ask(move |actor, reply, ctx| actor.admit(request, reply, ctx));
        let not_started = |reason: String| Refusal { reason, may_still_act: false };
        let mut refusal = match tokio::time::timeout(ADMISSION_TIMEOUT, admission).await {
            Ok(Ok(Ok(ticket))) => return Ok(ticket),
            Ok(Ok(Err(refusal))) => refusal,
            Ok(Err(_)) => not_started("the node is starting or stopping".to_owned()),
            Err(_) => not_started(format!(
                "it has been busy with other commands for {} s",
                ADMISSION_TIMEOUT.as_secs()
            )),
        };
        // The disk is released later instead.
        refusal.may_still_act |= command.effect == Effect::Detach;
        Err(self.unresponsive_error(refusal))
    }

    fn start<T: Send + 'static>(
        &self,
        ticket: Ticket,
        effect: Effect,
        work: StorageFuture<'static, T>,
    ) -> RunningCommand<Result<T, StorageError>> {
        let template = self.backend.template();
        let guard = WorkGuard::for_current_task();
        let own_ticket = ticket.clone();
        let work = async move {
            let _guard = guard;
            let result = AssertUnwindSafe(work).catch_unwind().await.unwrap_or_else(|payload| {
                let message = panic_message(&*payload);
                tracing::error!(%template, text = message, "a storage backend panicked");
                let may_have_acted = effect != Effect::Read;
                Err(StorageError::Panicked { template, message, may_have_acted })
            });
            own_ticket.finish(outcome_of(result.as_ref().err()));
            result
        };
        RunningCommand::new(work.boxed(), ticket, self.platform.clone())
    }

    fn unresponsive_error(&self, refusal: Refusal) -> StorageError {
        let Refusal { reason, may_still_act } = refusal;
        StorageError::Unresponsive { template: self.backend.template(), reason, may_still_act }
    }
}

fn outcome_of(error: Option<&StorageError>) -> Outcome {
    match error {
        None => Outcome::Succeeded,
        Some(StorageError::Panicked { message, .. }) => Outcome::Panicked(message.clone()),
        // While the node runs, a thread is lost only if it panics.
        Some(error @ StorageError::NoThread { .. }) => Outcome::Panicked(error.to_string()),
        Some(_) => Outcome::Failed,
    }
}

fn panic_message(payload: &(dyn Any + Send)) -> String {
    let literal = payload.downcast_ref::<&str>().map(|text| (*text).to_owned());
    literal.or_else(|| payload.downcast_ref::<String>().cloned()).unwrap_or_default()
}
