//! Handles `gnt-cluster master-failover`, a planned transfer of the master role to another node.
//!
//! The request goes to the current leader, for example before maintenance on its machine or because
//! it is slow. If the leader is lost, an election takes place automatically.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::MasterFailover;
use gantry_runtime::{Context, Handler, Reply};

use super::ClusterActor;
use crate::requests::hand_over;

impl Handler<MasterFailover> for ClusterActor {
    fn handle(
        &mut self,
        MasterFailover { to }: MasterFailover,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if to == self.context.config.node {
            reply.send(Ok(()));
            return;
        }
        let context = self.context.clone();
        ctx.spawn_then(async move { hand_over(&context, to).await }, |_, result, _| {
            // The client retries, and the new leader confirms that it is the requested node.
            let not_master =
                || Fault::new(FaultCode::NotMaster, "this node is not the master any more");
            reply.send(result.and_then(|()| Err(not_master())));
        });
    }
}
