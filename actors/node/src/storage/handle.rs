//! How a backend and the calls reach the storage actor.

use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::DiskUuid;
use gantry_model::verify::HealthReport;
use gantry_runtime::{Context, LocalRef};
use gantry_storage::Arbiter;
use tokio::sync::oneshot;

use super::StorageActor;
use super::health::PendingCheck;

/// Why the node reports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trigger {
    Poll,
    /// A job needs the Raft log to have the replicas' current state, and needs them to follow the
    /// fencing policy.
    Call,
    /// This replica is about to be used. See [`gantry_storage::Arbiter::request_use`].
    Use(DiskUuid),
}

/// A ref to one storage actor. It exists before the actor, because the backend holds it.
#[derive(Clone, Default)]
pub(crate) struct StorageHandle(pub(super) Arc<OnceLock<LocalRef<StorageActor>>>);

impl StorageHandle {
    /// Sends a request. The returned channel is closed if the actor is not running, or fails.
    pub(super) fn ask<T, F>(&self, request: F) -> oneshot::Receiver<T>
    where
        T: Send + 'static,
        F: FnOnce(&mut StorageActor, oneshot::Sender<T>, &mut Context<StorageActor>)
            + Send
            + 'static,
    {
        let (reply, answer) = oneshot::channel();
        self.tell(move |actor, ctx| request(actor, reply, ctx));
        answer
    }

    pub(super) fn tell<F>(&self, request: F)
    where
        F: FnOnce(&mut StorageActor, &mut Context<StorageActor>) + Send + 'static,
    {
        if let Some(actor) = self.0.get()
            && let Err(error) = actor.act(request)
        {
            tracing::debug!(%error, "could not reach a storage actor");
        }
    }

    /// Reports the backend's replicas to the master now. See [`Trigger`] for what this waits for.
    pub(crate) async fn report_replicas(&self, trigger: Trigger) -> Result<(), Fault> {
        let answer = self.ask(move |actor, reply, ctx| actor.report_replicas(trigger, reply, ctx));
        answer.await.unwrap_or_else(|_| {
            let text = "the storage actor has failed, or the node is starting or stopping";
            Err(Fault::new(FaultCode::EnvironmentError, text))
        })
    }

    /// Tells the actor that a call may have started a replica.
    pub(crate) fn notify_replica_change(&self) {
        self.tell(|actor, _| {
            if let Some(replicas) = &actor.replicas {
                replicas.notify_change();
            }
        });
    }

    /// Runs `check` after the earlier checks. The channel is closed if one of those hangs.
    pub(crate) fn check_health(&self, check: PendingCheck) -> oneshot::Receiver<HealthReport> {
        self.ask(move |actor, reply, ctx| actor.check_health(check, reply, ctx))
    }
}

impl Arbiter for StorageHandle {
    fn request_use(&self, disk: DiskUuid) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(self.report_replicas(Trigger::Use(disk)))
    }
}
