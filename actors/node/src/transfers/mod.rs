//! The actor at `/node/<uuid>/transfers`, which lets others copy from this node or to it.
//!
//! It owns the grants, and publishes them for the network thread, which admits streams. Each stream
//! is served by a child. No stream outlives its grant.

mod grants;

use std::sync::{Arc, OnceLock};

use futures_util::FutureExt as _;
use futures_util::future::{AbortHandle, BoxFuture, LocalBoxFuture, abortable};
use gantry_host::stall::{ProgressFlag, WorkLock};
use gantry_model::ids::NodeUuid;
use gantry_model::rpc::calls::node_path;
use gantry_runtime::{Actor, Context, Protocol, SpawnError, System};
use gantry_wire::ActorPath;
use parking_lot::Mutex;
use tokio::sync::watch;

pub(crate) use self::grants::{
    CrossClusterOffer, DumpAccess, DumpFile, Grant, IncomingRound, Subject,
};
use self::grants::{Grants, NotGranted};
use crate::services::handle::{ActorError, ActorHandle, unused_child_path};
use crate::services::task::{Task, spawn_task};
use crate::services::work_locks::WorkLocks;

/// The work of serving one stream.
pub(crate) struct StreamWork {
    /// Revoking the grant of this subject aborts the work.
    pub(crate) subject: Subject,
    pub(crate) writes_here: bool,
    pub(crate) future: BoxFuture<'static, ()>,
}

/// The handle of the actor, with a read-only view of its grants.
#[derive(Default)]
pub(crate) struct Transfers {
    actor: ActorHandle<TransfersActor>,
    grants: OnceLock<watch::Receiver<Grants>>,
}

impl Transfers {
    pub(crate) fn start(&self, system: &System) -> Result<(), SpawnError> {
        let node = node_path(system.node().into());
        let (grants, view) = watch::channel(Grants::default());
        let locks = WorkLocks::new();
        let make = move || TransfersActor {
            grants: grants.clone(),
            streams: Vec::new(),
            locks: locks.clone(),
        };
        self.actor.spawn(system, &node, "transfers", make)?;
        let _unset = self.grants.set(view);
        Ok(())
    }

    /// Reads the grants without waiting for the actor, so the network thread may call it.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Grants) -> T) -> T {
        match self.grants.get() {
            Some(view) => read(&view.borrow()),
            None => read(&Grants::default()),
        }
    }

    /// Replaces the grant of the same subject. The new one is in effect when this returns.
    pub(crate) async fn grant(&self, grant: Grant) -> Result<(), ActorError> {
        self.revoke(grant.subject()).await?;
        self.actor
            .ask(move |actor, _| actor.grants.send_modify(|grants| grants.insert(grant)))
            .await
    }

    /// Revokes a grant and aborts its streams. When this returns, none of them is still writing.
    pub(crate) async fn revoke(&self, subject: Subject) -> Result<(), ActorError> {
        // Every start of a guest revokes, and should not depend on the actor for nothing.
        if self.read(|grants| grants.contains(subject)) {
            let writers = self.actor.ask(move |actor, _| actor.revoke(subject)).await?;
            writers.wait().await;
        }
        Ok(())
    }

    /// Serves a stream. `admit` checks the grant again, because it may have been revoked since the
    /// network thread did. If that fails, the peer sees the stream end, and its job fails or
    /// retries.
    pub(crate) fn serve(
        &self,
        peer: NodeUuid,
        admit: impl FnOnce(&Grants) -> Result<StreamWork, NotGranted> + Send + 'static,
    ) {
        self.actor.tell(move |actor, ctx| {
            let admitted = admit(&actor.grants.borrow()).map_err(ServeError::from);
            if let Err(error) = admitted.and_then(|work| actor.serve(work, ctx)) {
                tracing::info!(%peer, %error, "a stream was not served");
            }
        });
    }
}

/// If it fails, all grants and streams end, as they do when the daemon restarts.
struct TransfersActor {
    grants: watch::Sender<Grants>,
    /// The link limits their number.
    streams: Vec<OpenStream>,
    /// Held by the streams that write to this node.
    locks: WorkLocks<Subject>,
}

/// A stream that a child serves. Dropping this aborts the stream.
struct OpenStream {
    subject: Subject,
    path: ActorPath,
    abort: AbortHandle,
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.abort.abort();
    }
}

/// Why a stream that the network thread had admitted was not served.
#[derive(Debug, thiserror::Error)]
enum ServeError {
    #[error(transparent)]
    Revoked(#[from] NotGranted),
    #[error(transparent)]
    Spawn(#[from] SpawnError),
}

impl TransfersActor {
    /// Returns the lock that the aborted streams hold until their last write has ended.
    fn revoke(&mut self, subject: Subject) -> WorkLock {
        self.grants.send_modify(|grants| grants.remove(subject));
        self.abort_streams(subject);
        self.locks.get(subject)
    }

    fn abort_streams(&mut self, subject: Subject) {
        self.streams.retain(|open| open.subject != subject);
    }

    fn serve(&mut self, work: StreamWork, ctx: &Context<Self>) -> Result<(), ServeError> {
        let StreamWork { subject, writes_here, future: mut work } = work;
        if writes_here {
            // A job writes one dump at a time, so an earlier stream is a lost attempt.
            self.abort_streams(subject);
            work = self.locks.get(subject).run(ProgressFlag::default(), work).boxed();
        }
        // Choose the path first: a child that ends in between must not leave its entry behind.
        let path = unused_child_path(ctx, &subject.actor_name());
        self.streams.retain(|open| ctx.system().is_live(&open.path));
        let (work, abort) = abortable(work);
        let task = StreamTask(Mutex::new(Some(work.map(drop).boxed())));
        spawn_task(ctx, path.clone(), task)?;
        self.streams.push(OpenStream { subject, path, abort });
        Ok(())
    }
}

impl Actor for TransfersActor {
    const KIND: &'static str = "transfers";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
    }
}

impl Drop for TransfersActor {
    /// The view outlives the actor, and must not show grants that nobody could revoke.
    fn drop(&mut self) {
        self.streams.clear();
        self.grants.send_replace(Grants::default());
    }
}

/// Serves one stream. A panic closes the stream, so nothing is left to do after a restart.
struct StreamTask(Mutex<Option<BoxFuture<'static, ()>>>);

impl Task for StreamTask {
    const KIND: &'static str = "transfer";

    fn run(self: Arc<Self>) -> LocalBoxFuture<'static, ()> {
        let work = self.0.lock().take();
        Box::pin(async move {
            if let Some(work) = work {
                work.await;
            }
        })
    }
}
