//! The disk actor, at `/instance/<uuid>/disk/<n>`.

use std::sync::Arc;

use gantry_model::ids::InstanceUuid;
use gantry_model::messages::CallNode;
use gantry_model::rpc::calls::CallTarget;
use gantry_runtime::{Actor, Context, Handler, Protocol, Reply};

use crate::calls::{Answer, CallActor, CallQueue, enqueue_call};
use crate::env::NodeEnv;

/// Runs the calls that jobs send for one disk, one at a time. Its only state is the call queue. If
/// it crashes, the running call remains an open intent, which is resolved when the call is resent.
pub(crate) struct DiskActor {
    env: Arc<NodeEnv>,
    target: CallTarget,
    queue: CallQueue,
}

impl DiskActor {
    pub(crate) fn new(env: Arc<NodeEnv>, instance: InstanceUuid, disk_idx: u32) -> Self {
        Self { env, target: CallTarget::Disk(instance, disk_idx), queue: CallQueue::new(1) }
    }
}

impl Actor for DiskActor {
    const KIND: &'static str = "disk";

    fn protocol() -> Protocol<Self> {
        Protocol::new().on::<CallNode>()
    }
}

impl CallActor for DiskActor {
    fn queue(&mut self) -> &mut CallQueue {
        &mut self.queue
    }

    fn env(&self) -> &Arc<NodeEnv> {
        &self.env
    }

    fn target(&self) -> CallTarget {
        self.target
    }

    fn on_call_ended(&mut self, _: &CallNode, _: Option<&Answer>, _: &mut Context<Self>) {}
}

impl Handler<CallNode> for DiskActor {
    fn handle(&mut self, message: CallNode, reply: Reply<Answer>, ctx: &mut Context<Self>) {
        enqueue_call(self, message, reply, ctx);
    }
}
