//! Sends Raft messages between the members over the link.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::ids::NodeUuid;
use gantry_runtime::{
    Actor, Context, Handler, Protocol, Reply, Sender, SpawnOptions, System, Thread,
};
use gantry_store::{RaftReply, RaftRequest, RaftTransport, Store, TransportError};
use gantry_wire::{ActorPath, AskError};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::DaemonError;
use crate::router::is_revoked;

/// How long the control thread may hang before this node stops sending Raft requests. A lower value
/// replaces a master that is only busy; a higher one leaves commands unanswered for longer.
const CONTROL_HANG_MAX: Duration = Duration::from_secs(10);

/// Minimum interval between two probes of the control thread. A lower value wakes an idle master
/// more often; a higher one notices a hang later.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) fn raft_path() -> ActorPath {
    ActorPath::new("/raft").expect("a valid path")
}

/// An empty task that shows whether the control thread still runs.
struct ControlProbe {
    sent: Instant,
    has_run: Arc<AtomicBool>,
}

impl ControlProbe {
    fn send(system: &System, now: Instant) -> Self {
        let has_run = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&has_run);
        drop(system.spawn_task(async move { flag.store(true, Ordering::Relaxed) }));
        Self { sent: now, has_run }
    }
}

/// The sending side.
pub(crate) struct LinkRaftTransport {
    system: System,
    last_probe: Mutex<Option<ControlProbe>>,
}

impl LinkRaftTransport {
    pub(crate) fn new(system: System) -> Self {
        Self { system, last_probe: Mutex::default() }
    }

    /// Whether a probe has waited for [`CONTROL_HANG_MAX`]. Sends the next one if it is due.
    fn is_control_thread_hung(&self, now: Instant) -> bool {
        let mut last_probe = self.last_probe.lock();
        if let Some(probe) = last_probe.as_ref() {
            let age = now.saturating_duration_since(probe.sent);
            if !probe.has_run.load(Ordering::Relaxed) {
                return age >= CONTROL_HANG_MAX;
            }
            if age < PROBE_INTERVAL {
                return false;
            }
        }
        *last_probe = Some(ControlProbe::send(&self.system, now));
        false
    }
}

impl RaftTransport for LinkRaftTransport {
    fn send(
        &self,
        to: NodeUuid,
        request: RaftRequest,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<RaftReply, TransportError>> {
        // Raft does not need the control thread, so a master that hangs would stay the leader. Once
        // it is silent, the others elect a new one. A simulated node has only one thread.
        let platform = self.system.platform();
        if !platform.is_simulated() && self.is_control_thread_hung(platform.clock().now()) {
            let reason = "the control thread of this node hangs".to_owned();
            return Box::pin(std::future::ready(Err(TransportError::Unreachable { reason })));
        }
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

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use gantry_runtime::{Platform, RealConfig, SystemConfig};
    use gantry_wire::{BootId, NodeId};
    use uuid::Uuid;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    #[test]
    fn a_hang_of_the_control_thread_is_noticed_until_it_ends() {
        let platform = Platform::real(RealConfig::default()).expect("threads");
        let config = SystemConfig { node: NodeId(Uuid::nil()), boot: BootId(Uuid::nil()) };
        let system = System::new(platform, config);
        let transport = LinkRaftTransport::new(system.clone());
        let (release, released) = mpsc::channel::<()>();
        drop(system.spawn_task(async move {
            let _released = released.recv_timeout(TIMEOUT);
        }));
        let start = system.platform().clock().now();
        assert!(!transport.is_control_thread_hung(start));
        assert!(!transport.is_control_thread_hung(start + CONTROL_HANG_MAX / 2));
        assert!(transport.is_control_thread_hung(start + CONTROL_HANG_MAX));

        release.send(()).expect("it still blocks");
        // Tasks start in order, so the probe runs before this one.
        let (done, is_done) = mpsc::channel();
        drop(system.spawn_task(async move { done.send(()).expect("the test waits") }));
        is_done.recv_timeout(TIMEOUT).expect("the thread continues");
        assert!(!transport.is_control_thread_hung(start + CONTROL_HANG_MAX));
    }
}
