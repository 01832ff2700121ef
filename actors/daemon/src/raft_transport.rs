//! Sends Raft messages between the members over the link.

use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::ids::NodeUuid;
use gantry_runtime::{
    Actor, Context, Handler, Protocol, Reply, Sender, SpawnOptions, System, Thread,
};
use gantry_store::{RaftReply, RaftRequest, RaftTransport, Store, TransportError};
use gantry_wire::{ActorPath, AskError};

use crate::error::DaemonError;
use crate::router::is_revoked;

pub(crate) fn raft_path() -> ActorPath {
    ActorPath::new("/raft").expect("a valid path")
}

/// The sending side.
pub(crate) struct LinkRaftTransport {
    system: System,
}

impl LinkRaftTransport {
    pub(crate) fn new(system: System) -> Self {
        Self { system }
    }
}

impl RaftTransport for LinkRaftTransport {
    fn send(
        &self,
        to: NodeUuid,
        request: RaftRequest,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<RaftReply, TransportError>> {
        let reply = self.system.remote::<RaftRequest>(to.into(), raft_path()).ask(request, timeout);
        Box::pin(async move {
            reply.await.map_err(|error| match error {
                AskError::NotDelivered(reason) => {
                    TransportError::Unreachable { reason: reason.to_string() }
                }
                AskError::NotStarted(_) | AskError::Unknown(_) => TransportError::Timeout,
            })
        })
    }
}

/// The receiving side: passes requests to the store and returns its replies.
struct RaftActor {
    store: Store,
}

impl Actor for RaftActor {
    const KIND: &'static str = "raft";

    fn protocol() -> Protocol<Self> {
        Protocol::new().on::<RaftRequest>()
    }

    /// Gives the network thread of a Raft member precedence over other programs.
    fn started(&mut self, ctx: &mut Context<Self>) {
        if !ctx.system().platform().is_simulated() {
            gantry_runtime::raise_thread_priority();
        }
    }
}

impl Handler<RaftRequest> for RaftActor {
    fn handle(&mut self, message: RaftRequest, reply: Reply<RaftReply>, ctx: &mut Context<Self>) {
        let store = self.store.clone();
        if let Sender::Peer(peer) = &ctx.delivery().from {
            if NodeUuid::from(peer.node) != message.from {
                // Send no reply, because a node does not use another node's name by accident.
                let from = message.from;
                return tracing::warn!(
                    peer = %peer.node,
                    %from,
                    "a node sent a request in another node's name"
                );
            }
            // Always accept a current member, because the quorum may depend on it.
            let state = store.snapshot();
            if is_revoked(&state.trust.revoked, peer) && !store.members().contains(message.from) {
                return reply.send(store.build_refusal("your certificate was revoked".to_owned()));
            }
        }
        ctx.spawn_then(async move { store.handle(message).await }, move |_, answer, _| {
            reply.send(answer);
        });
    }
}

/// Spawns the actor that receives Raft requests.
pub(crate) fn spawn_receiver(system: &System, store: &Store) -> Result<(), DaemonError> {
    let store = store.clone();
    let options = SpawnOptions { thread: Thread::Network, ..SpawnOptions::default() };
    system
        .spawn(raft_path(), options, move || RaftActor { store: store.clone() })
        .map(drop)
        .map_err(DaemonError::context("start the transport of the log"))
}
