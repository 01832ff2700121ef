//! Moves this node to another cluster during a merge. The daemon performs the join.

use gantry_model::errors::Fault;
use gantry_model::messages::MoveToCluster;
use gantry_runtime::{Context, Handler, Reply};

use super::NodeActor;

impl Handler<MoveToCluster> for NodeActor {
    fn handle(
        &mut self,
        message: MoveToCluster,
        reply: Reply<Result<(), Fault>>,
        _ctx: &mut Context<Self>,
    ) {
        reply.send(self.env.membership.move_to(&message.token));
    }
}
