//! The handle through which calls reach a permanent actor of their own node.
//!
//! Requests are closures instead of messages, because they carry sockets and streams, and because
//! no other node may send them.

use std::sync::OnceLock;
use std::time::Duration;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::calls::node_path;
use gantry_runtime::{
    Actor, Context, Escalation, LocalRef, SpawnError, SpawnOptions, Supervision, System,
};
use gantry_wire::{ActorPath, ErrorChain, NotDelivered};
use tokio::sync::oneshot;

/// How long an actor may take to answer. It answers from memory, but a restart may delay it by
/// [`gantry_runtime::BACKOFF_MAX`]. A higher value hides a blocked thread for longer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a request waits before it reports a failure. The actor may have stopped with the node.
/// The caller is then stopped within this time too, so its call remains an open intent instead of
/// failing the job.
const FAILURE_DELAY: Duration = Duration::from_secs(1);

/// How long an idle actor without a running guest stays alive. A shorter time would recreate it
/// between the calls of one job; a longer one costs about 2 KiB per stopped instance and disk.
const PASSIVATE_AFTER: Duration = Duration::from_secs(60);

/// Why an actor of this node did not answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ActorError {
    #[error("the node agent is still starting")]
    NotStarted,
    #[error("cannot start an actor of the node")]
    Spawn(#[from] SpawnError),
    #[error("cannot reach an actor of the node")]
    NotDelivered(#[from] NotDelivered),
    #[error("the {kind} actor has failed; the log of the daemon says why")]
    Failed { kind: &'static str },
    #[error("the {kind} actor did not answer within {ANSWER_TIMEOUT:?}")]
    TimedOut { kind: &'static str },
}

impl ActorError {
    pub(crate) fn to_fault(&self, attempted: &str) -> Fault {
        Fault::from_error(FaultCode::InternalError, attempted, self)
    }
}

/// Refers to an actor once it has been spawned. The handle stays valid when the actor restarts.
pub(crate) struct ActorHandle<A: Actor>(OnceLock<LocalRef<A>>);

impl<A: Actor> Default for ActorHandle<A> {
    fn default() -> Self {
        Self(OnceLock::new())
    }
}

impl<A: Actor> ActorHandle<A> {
    /// Spawns the actor as the child `name` of `parent`. It is restarted after every failure,
    /// because nothing would spawn it again.
    pub(crate) fn spawn(
        &self,
        system: &System,
        parent: &ActorPath,
        name: &str,
        factory: impl Fn() -> A + Send + 'static,
    ) -> Result<(), SpawnError> {
        let mut options = child_options(parent);
        options.supervision.restarts_max = u32::MAX;
        let actor = system.spawn(child_path(parent, name), options, factory)?;
        // A second actor could not have been spawned at the same path.
        let _unset = self.0.set(actor);
        Ok(())
    }

    /// Runs `request` as a turn of the actor, without waiting for it. A failure is only logged.
    pub(crate) fn tell(&self, request: impl FnOnce(&mut A, &mut Context<A>) + Send + 'static) {
        if let Err(error) = self.enqueue(request) {
            let error = ErrorChain(&error);
            tracing::info!(kind = A::KIND, %error, "a request to an actor was dropped");
        }
    }

    /// Runs `request` as a turn of the actor, and returns its result. It is skipped if the caller
    /// is no longer waiting when its turn comes.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        request: impl FnOnce(&mut A, &mut Context<A>) -> T + Send + 'static,
    ) -> Result<T, ActorError> {
        let (reply, answer) = oneshot::channel();
        let enqueued = self.enqueue(move |actor, ctx| {
            if !reply.is_closed() {
                let _unwanted = reply.send(request(actor, ctx));
            }
        });
        let error = match enqueued {
            Ok(()) => match tokio::time::timeout(ANSWER_TIMEOUT, answer).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(_)) => ActorError::Failed { kind: A::KIND },
                Err(_) => ActorError::TimedOut { kind: A::KIND },
            },
            Err(error) => error,
        };
        tokio::time::sleep(FAILURE_DELAY).await;
        Err(error)
    }

    fn enqueue(
        &self,
        request: impl FnOnce(&mut A, &mut Context<A>) + Send + 'static,
    ) -> Result<(), ActorError> {
        let actor = self.0.get().ok_or(ActorError::NotStarted)?;
        Ok(actor.act(request)?)
    }
}

/// The options of an actor that stops with `parent`, but whose failures do not affect `parent`.
pub(crate) fn child_options(parent: &ActorPath) -> SpawnOptions {
    SpawnOptions {
        parent: Some(parent.clone()),
        supervision: Supervision { escalation: Escalation::Report, ..Supervision::default() },
        ..SpawnOptions::default()
    }
}

/// The options of an instance or disk actor, which exists only while it is needed.
pub(crate) fn on_demand_options(system: &System) -> SpawnOptions {
    let parent = node_path(system.node().into());
    SpawnOptions { passivate_after: Some(PASSIVATE_AFTER), ..child_options(&parent) }
}

/// The path of the child `name`, which must consist of fixed words, UUIDs and numbers.
pub(crate) fn child_path(parent: &ActorPath, name: &str) -> ActorPath {
    ActorPath::new(&format!("{parent}/{name}")).expect("uuids and numbers are path segments")
}

/// A path for a new child of the current actor. If `name` is taken, a number is appended.
pub(crate) fn unused_child_path<A: Actor>(ctx: &Context<A>, name: &str) -> ActorPath {
    let mut path = child_path(ctx.path(), name);
    let mut number = 1;
    while ctx.system().is_live(&path) {
        number += 1;
        path = child_path(ctx.path(), &format!("{name}.{number}"));
    }
    path
}
