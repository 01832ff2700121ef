//! Answers pings, and helps the master and a node whose direct link is broken.

use std::time::Duration;

use futures_util::future::join_all;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::lease::{GRANT_AGE_MAX, LeaseVerdict};
use gantry_model::messages::{Ping, PingOthers, RelayRenewal, RenewLease, cluster_path};
use gantry_model::rpc::calls::node_path;
use gantry_runtime::{Context, Handler, Reply, Sender};
use gantry_wire::BootId;

use super::NodeActor;
use crate::fencing;

/// How long another node has to answer. The master waits two seconds for the whole result.
const PING_TIMEOUT: Duration = Duration::from_millis(1_500);

impl Handler<Ping> for NodeActor {
    fn handle(&mut self, message: Ping, reply: Reply<BootId>, ctx: &mut Context<Self>) {
        let own_fencing = &self.instances.host.fencing;
        own_fencing.record_ping();
        if message.offers_lease {
            fencing::start_renewals(ctx.system(), own_fencing);
        }
        reply.send(ctx.system().boot());
    }
}

impl Handler<PingOthers> for NodeActor {
    fn handle(
        &mut self,
        message: PingOthers,
        reply: Reply<Vec<NodeUuid>>,
        ctx: &mut Context<Self>,
    ) {
        let pings = join_all(message.nodes.into_iter().map(|node| {
            let agent = ctx.system().remote::<Ping>(node.into(), node_path(node));
            let answer = agent.ask(Ping { offers_lease: false }, PING_TIMEOUT);
            async move { answer.await.ok().map(|_| node) }
        }));
        ctx.spawn_then(pings, |_, alive, _| reply.send(alive.into_iter().flatten().collect()));
    }
}

impl Handler<RelayRenewal> for NodeActor {
    fn handle(
        &mut self,
        RelayRenewal { watchdog }: RelayRenewal,
        reply: Reply<Result<LeaseVerdict, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let node = match &ctx.delivery().from {
            Sender::Peer(peer) if !ctx.delivery().is_forwarded => peer.node.into(),
            _ => {
                let text = "a renewal must come from the node itself";
                return reply.send(Err(Fault::new(FaultCode::Forbidden, text)));
            }
        };
        let cluster = ctx.system().actor_ref::<RenewLease>(cluster_path());
        let renewing = cluster.ask(RenewLease { node, watchdog }, GRANT_AGE_MAX);
        ctx.spawn_then(renewing, |_, answer, _| {
            reply.send(answer.map_err(|error| Fault::from_ask(&error)).flatten());
        });
    }
}
