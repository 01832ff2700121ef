//! The disk actor, at `/instance/<uuid>/disk/<n>`.

mod attachment;
mod registry;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use gantry_host::OutstandingWork;
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::messages::CallNode;
use gantry_model::rpc::calls::{CallTarget, NodeCall};
use gantry_runtime::{Actor, Context, Handler, Protocol, Reply};
use tokio::sync::oneshot;

pub(crate) use self::registry::DiskActors;
use crate::calls::CallRunner;
use crate::calls::queue::{Answer, CallActor, CallQueue, enqueue_call, pause_calls, resume_calls};
use crate::env::NodeEnv;
use crate::reports::wait::PendingReport;
use crate::storage::Attachment;

/// Runs the calls that jobs send for one disk, one at a time, and owns the disk's attachment or the
/// role of its replica. It releases a disk that a hanging backend has left attached.
///
/// If it crashes, the running call remains an open intent, which is resolved when the call is
/// resent. The new actor starts no call until the threads and commands of the old one have ended.
pub(crate) struct DiskActor {
    env: Arc<NodeEnv>,
    registry: Arc<DiskActors>,
    instance: InstanceUuid,
    disk_idx: u32,
    queue: CallQueue,
    /// The work that the calls of this actor, and of those that failed before it, have started.
    outstanding: OutstandingWork,
    is_restarted: bool,
    /// The volumes that are in use. A disk's snapshots and copies have the same index as the disk.
    in_use: BTreeMap<DiskUuid, Attachment>,
    /// Whether the actor is waiting for the actual state, and no command has changed it since.
    is_rebuilding: bool,
    /// A future waits for this to be dropped, which keeps the actor from being passivated.
    keep_alive: Option<oneshot::Sender<()>>,
}

impl DiskActor {
    fn factory(
        registry: Arc<DiskActors>,
        instance: InstanceUuid,
        disk_idx: u32,
    ) -> impl Fn() -> Self + Send + 'static {
        let outstanding = OutstandingWork::default();
        let has_run = AtomicBool::new(false);
        move || Self {
            env: Arc::clone(&registry.runner.env),
            registry: Arc::clone(&registry),
            instance,
            disk_idx,
            queue: CallQueue::new(1),
            outstanding: outstanding.clone(),
            is_restarted: has_run.swap(true, Ordering::Relaxed),
            in_use: BTreeMap::new(),
            is_rebuilding: false,
            keep_alive: None,
        }
    }
}

impl Actor for DiskActor {
    const KIND: &'static str = "disk";

    fn protocol() -> Protocol<Self> {
        Protocol::new().on::<CallNode>()
    }

    fn started(&mut self, ctx: &mut Context<Self>) {
        if !self.is_restarted {
            return;
        }
        // The ref is missing if a message has interrupted the passivation.
        self.registry.live.lock().insert((self.instance, self.disk_idx), ctx.local());
        let is_paused = pause_calls(self);
        let outstanding = self.outstanding.clone();
        ctx.spawn_then(
            async move { outstanding.wait_until_idle().await },
            move |actor, (), ctx| {
                actor.rebuild_attachments(ctx);
                if is_paused {
                    resume_calls(actor, ctx);
                }
            },
        );
    }

    fn stopping(&mut self, _: &mut Context<Self>) {
        self.registry.live.lock().remove(&(self.instance, self.disk_idx));
    }
}

impl CallActor for DiskActor {
    fn queue(&mut self) -> &mut CallQueue {
        &mut self.queue
    }

    fn runner(&self) -> &Arc<CallRunner> {
        &self.registry.runner
    }

    fn target(&self) -> CallTarget {
        CallTarget::Disk(self.instance, self.disk_idx)
    }

    fn outstanding_work(&self, _: &NodeCall) -> OutstandingWork {
        self.outstanding.clone()
    }

    fn on_call_ended(
        &mut self,
        _: &CallNode,
        _: Option<&Answer>,
        _: &mut Context<Self>,
    ) -> Option<PendingReport> {
        None
    }
}

impl Handler<CallNode> for DiskActor {
    fn handle(&mut self, message: CallNode, reply: Reply<Answer>, ctx: &mut Context<Self>) {
        enqueue_call(self, message, reply, ctx);
    }
}
