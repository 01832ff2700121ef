//! Death watch for local actors, remote actors and nodes.
//!
//! To watch a remote actor, a node asks the `/runtime` actor of the other node, which then sends
//! the events back. The link monitors the connection itself. If it is lost, all watchers of actors
//! on that node are notified, together with how certain it is that the node is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gantry_link::{Certainty, Link, PeerEvent};
use gantry_wire::{Access, ActorPath, BootId, Message, NodeId, NotDelivered};
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;

use super::{ActorEvent, Destination, NodeCertainty, SpawnOptions, System, Thread};
use crate::actor::{Actor, Handler};
use crate::context::Context;
use crate::delivery::Sender;
use crate::protocol::Protocol;
use crate::reply::Reply;

/// Number of events buffered for a lagging watcher. Older ones are dropped and counted in
/// [`ActorEvent::Missed`]. An actor that exhausts the default restart limit produces six, which
/// must fit. A higher value costs memory per watched actor.
pub const WATCH_EVENTS_KEPT: usize = 16;

/// Maximum number of paths that this node watches, and of (path, node) pairs that other nodes watch
/// here. A leader watches every entity of a cluster, so a lower value would leave some unwatched; a
/// higher one lets hostile peers fill the memory.
pub const WATCHES_MAX: usize = 1_000_000;

/// Maximum number of paths that a single other node watches here. A lower value would leave
/// entities of a large node unwatched; a higher one lets a hostile node use more memory (about 200
/// bytes per watch) and crowd out other nodes.
pub const WATCHES_PER_NODE_MAX: usize = 20_000;

/// How long the other node has to accept a watch; longer than a reconnect takes. On timeout the
/// watcher is told that the node is silent, so that it does not rely on a watch that never began.
const WATCH_TIMEOUT: Duration = Duration::from_secs(5);

/// The path of the actor that relays watches between nodes.
const RUNTIME_PATH: &str = "/runtime";

impl From<Certainty> for NodeCertainty {
    fn from(certainty: Certainty) -> Self {
        match certainty {
            Certainty::Silent => Self::Silent,
            Certainty::Gone => Self::Gone,
            Certainty::Fenced => Self::Fenced,
        }
    }
}

/// A subscription to the events of the actor at one path.
#[derive(Debug)]
pub struct ActorWatch {
    events: broadcast::Receiver<ActorEvent>,
}

impl ActorWatch {
    /// Returns the next event, or `None` if the system has been dropped.
    pub async fn next(&mut self) -> Option<ActorEvent> {
        match self.events.recv().await {
            Ok(event) => Some(event),
            Err(broadcast::error::RecvError::Lagged(n)) => Some(ActorEvent::Missed(n)),
            Err(broadcast::error::RecvError::Closed) => None,
        }
    }
}

/// The local and remote watchers of each path.
#[derive(Default)]
pub(super) struct Watches {
    /// Watchers in this process.
    local: BTreeMap<ActorPath, WatchChannel>,
    /// The nodes that watch local actors.
    remote: BTreeMap<ActorPath, BTreeSet<NodeId>>,
    /// Number of paths that each of these nodes watches.
    n_remote: BTreeMap<NodeId, usize>,
}

struct WatchChannel {
    events: broadcast::Sender<ActorEvent>,
    /// The node of the watched actor, if it is remote.
    node: Option<NodeId>,
}

/// Why another node cannot watch an actor on this one.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum WatchError {
    #[error("too many actors are watched there, {n_node_watches} by the same node")]
    TooMany { n_node_watches: usize },
    #[error(transparent)]
    NoActor(#[from] NotDelivered),
}

impl Watches {
    /// Returns the channel for `path`. If the table is full, first removes unused channels.
    fn get_or_create_channel(&mut self, path: &ActorPath) -> &mut WatchChannel {
        if self.local.len() >= WATCHES_MAX {
            self.local.retain(|_, watched| watched.events.receiver_count() > 0);
        }
        let new_channel =
            || WatchChannel { events: broadcast::Sender::new(WATCH_EVENTS_KEPT), node: None };
        self.local.entry(path.clone()).or_insert_with(new_channel)
    }

    /// Notifies the local watchers, and removes the path if there are none left.
    fn notify(&mut self, path: &ActorPath, event: &ActorEvent) {
        if let Some(watched) = self.local.get(path)
            && watched.events.send(event.clone()).is_err()
        {
            self.local.remove(path);
        }
    }

    fn add_remote(&mut self, path: &ActorPath, node: NodeId) -> Result<(), WatchError> {
        if self.remote.get(path).is_some_and(|nodes| nodes.contains(&node)) {
            return Ok(());
        }
        let n_node_watches = self.n_remote.get(&node).copied().unwrap_or_default();
        if n_node_watches >= WATCHES_PER_NODE_MAX
            || self.n_remote.values().sum::<usize>() >= WATCHES_MAX
        {
            return Err(WatchError::TooMany { n_node_watches });
        }
        self.remote.entry(path.clone()).or_default().insert(node);
        self.n_remote.insert(node, n_node_watches + 1);
        Ok(())
    }

    fn remove_remote(&mut self, path: &ActorPath, node: NodeId) {
        let Some(nodes) = self.remote.get_mut(path) else { return };
        if nodes.remove(&node)
            && let Some(n) = self.n_remote.get_mut(&node)
        {
            *n -= 1;
        }
        if nodes.is_empty() {
            self.remote.remove(path);
        }
    }

    /// Removes and returns the nodes that watch `path`.
    fn take_remote(&mut self, path: &ActorPath) -> BTreeSet<NodeId> {
        let nodes = self.remote.get(path).cloned().unwrap_or_default();
        for node in &nodes {
            self.remove_remote(path, *node);
        }
        nodes
    }

    fn drop_remote(&mut self, node: NodeId) {
        if self.n_remote.remove(&node).is_some() {
            self.remote.retain(|_, nodes| {
                nodes.remove(&node);
                !nodes.is_empty()
            });
        }
    }

    fn paths_on_node(&self, node: NodeId) -> Vec<ActorPath> {
        let on_node = self.local.iter().filter(|(_, watched)| watched.node == Some(node));
        on_node.map(|(path, _)| path.clone()).collect()
    }
}

impl System {
    fn watches(&self) -> parking_lot::MutexGuard<'_, Watches> {
        self.inner.watches.lock()
    }

    /// Watches the actor at `path`, locally or on the node that the router names. A watch never
    /// activates an actor: if there is none, the first event is `Stopped`. The watch survives
    /// restarts but does not follow moves. The watch of a remote actor ends when that actor does.
    #[must_use]
    pub fn watch(&self, path: &ActorPath) -> ActorWatch {
        let destination = self.resolve_live(path);
        let events = {
            let mut watches = self.watches();
            let watched = watches.get_or_create_channel(path);
            if let Ok(Destination::Node(node)) = &destination {
                watched.node = Some(*node);
            }
            watched.events.subscribe()
        };
        match destination {
            // Check again after subscribing, because the actor may have stopped in between.
            Ok(Destination::Local(_)) if self.is_live(path) => {}
            Ok(Destination::Local(_)) => {
                let reason = "it stopped just now".into();
                self.watches().notify(path, &ActorEvent::Stopped { reason });
            }
            Ok(Destination::Node(node)) => self.watch_remote(node, path.clone()),
            Err(error) => {
                self.watches().notify(path, &ActorEvent::Stopped { reason: error.to_string() });
            }
        }
        ActorWatch { events }
    }

    fn watch_remote(&self, node: NodeId, path: ActorPath) {
        let system = self.clone();
        let ask = self
            .remote::<WatchActor>(node, runtime_path())
            .ask(WatchActor { path: path.clone() }, WATCH_TIMEOUT);
        self.spawn_task(async move {
            let event = match ask.await {
                Ok(WatchAccepted { is_live: true, .. }) => return,
                Ok(WatchAccepted { reason, .. }) => ActorEvent::Stopped { reason },
                Err(error) => {
                    tracing::debug!(%node, path = path.as_str(), %error, "could not watch");
                    ActorEvent::NodeDown { certainty: NodeCertainty::Silent }
                }
            };
            system.watches().notify(&path, &event);
        });
    }

    /// Registers `node` as a watcher of a local actor.
    fn add_remote_watcher(&self, path: &ActorPath, node: NodeId) -> Result<(), WatchError> {
        let no_such_actor = || Err(NotDelivered::NoSuchActor(path.to_string()).into());
        if !self.is_live(path) {
            return no_such_actor();
        }
        self.watches().add_remote(path, node)?;
        // Check again, because the actor may have stopped in between.
        if self.is_live(path) {
            return Ok(());
        }
        self.watches().remove_remote(path, node);
        no_such_actor()
    }

    pub(super) fn notify_watchers(&self, path: &ActorPath, event: &ActorEvent) {
        let nodes = {
            let mut watches = self.watches();
            watches.notify(path, event);
            match event {
                ActorEvent::Stopped { .. } | ActorEvent::Escalated { .. } => {
                    watches.take_remote(path)
                }
                _ => watches.remote.get(path).cloned().unwrap_or_default(),
            }
        };
        for node in nodes {
            let changed = ActorChanged { path: path.clone(), event: event.clone() };
            let sent = self.remote::<ActorChanged>(node, runtime_path()).tell(changed);
            if let Err(error) = sent {
                // The watcher will see this node as silent, or ask again after reconnecting.
                tracing::debug!(%node, path = path.as_str(), %error, "could not tell a watcher");
            }
        }
    }

    /// Attaches the link that carries messages to other nodes, and starts monitoring its peers.
    pub fn attach(&self, link: Arc<dyn Link>) {
        // Subscribe before the link is used, so that no event is missed.
        let events = link.events();
        *self.inner.link.write() = Some(link.clone());
        let options = SpawnOptions { thread: Thread::Control, ..SpawnOptions::default() };
        if let Err(error) = self.spawn(runtime_path(), options, || RuntimeActor) {
            tracing::debug!(%error, "the runtime actor lives already");
        }
        let system = self.clone();
        self.spawn_essential("peers", async move { system.follow_peers(link, events).await });
    }

    async fn follow_peers(&self, link: Arc<dyn Link>, mut events: broadcast::Receiver<PeerEvent>) {
        let mut up: BTreeMap<NodeId, BootId> = BTreeMap::new();
        loop {
            match events.recv().await {
                Ok(event) => {
                    match &event {
                        PeerEvent::Up(peer) => _ = up.insert(peer.node, peer.boot),
                        PeerEvent::Down { node, boot, .. } if up.get(node) == Some(boot) => {
                            up.remove(node);
                        }
                        PeerEvent::Down { .. } => {}
                    }
                    self.handle_peer_event(event);
                }
                Err(broadcast::error::RecvError::Lagged(_)) => {
                    for event in reconstruct_missed_events(&mut up, link.peers()) {
                        self.handle_peer_event(event);
                    }
                }
                Err(broadcast::error::RecvError::Closed) => return,
            }
        }
    }

    fn handle_peer_event(&self, event: PeerEvent) {
        if let PeerEvent::Down { node, certainty, .. } = &event {
            let event = ActorEvent::NodeDown { certainty: (*certainty).into() };
            let mut watches = self.watches();
            watches.drop_remote(*node);
            for path in watches.paths_on_node(*node) {
                watches.notify(&path, &event);
            }
        }
        let _listeners = self.inner.nodes.send(event);
    }

    /// Reports that one boot of a node has been fenced. Its watchers receive
    /// [`NodeCertainty::Fenced`]. The caller must have proof that the node is powered off.
    pub fn node_fenced(&self, node: NodeId, boot: BootId, reason: impl Into<String>) {
        let reason = reason.into();
        tracing::info!(%node, %boot, reason, "a node is fenced");
        self.handle_peer_event(PeerEvent::Down {
            node,
            boot,
            certainty: Certainty::Fenced,
            reason,
        });
    }
}

/// Reconstructs the events that a lagging subscriber missed, by comparing `up` with the current
/// peers, and updates `up`.
fn reconstruct_missed_events(
    up: &mut BTreeMap<NodeId, BootId>,
    peers: Vec<gantry_link::Peer>,
) -> Vec<PeerEvent> {
    let current: BTreeMap<NodeId, gantry_link::Peer> =
        peers.into_iter().map(|peer| (peer.node, peer)).collect();
    let mut events = Vec::new();
    for (node, boot) in up.iter() {
        if current.get(node).is_none_or(|peer| peer.boot != *boot) {
            // A new boot id proves that the old boot is gone; a missing peer proves nothing.
            let certainty =
                if current.contains_key(node) { Certainty::Gone } else { Certainty::Silent };
            let reason = "seen late".to_owned();
            events.push(PeerEvent::Down { node: *node, boot: *boot, certainty, reason });
        }
    }
    for peer in current.values() {
        if up.get(&peer.node) != Some(&peer.boot) {
            events.push(PeerEvent::Up(peer.clone()));
        }
    }
    *up = current.into_iter().map(|(node, peer)| (node, peer.boot)).collect();
    events
}

fn runtime_path() -> ActorPath {
    ActorPath::new(RUNTIME_PATH).expect("the constant is a valid path")
}

/// Asks a node to send the events of one of its actors to the sender.
#[derive(Debug, Serialize, Deserialize)]
struct WatchActor {
    path: ActorPath,
}

/// The answer to [`WatchActor`].
#[derive(Debug, Serialize, Deserialize)]
struct WatchAccepted {
    is_live: bool,
    reason: String,
}

impl Message for WatchActor {
    const WIRE_NAME: &'static str = "runtime.watch-actor";
    const ACCESS: Access = Access::Peer;
    type Reply = WatchAccepted;
}

/// Notifies a node of an event of an actor that it watches.
#[derive(Debug, Serialize, Deserialize)]
struct ActorChanged {
    path: ActorPath,
    event: ActorEvent,
}

impl Message for ActorChanged {
    const WIRE_NAME: &'static str = "runtime.actor-changed";
    const ACCESS: Access = Access::Peer;
    type Reply = ();
}

/// Relays watches between nodes. It has no state: the tables belong to the system, so that they
/// survive a restart of this actor. Only the runtime actors of other nodes send to it.
struct RuntimeActor;

impl Actor for RuntimeActor {
    const KIND: &'static str = "runtime";

    fn protocol() -> Protocol<Self> {
        Protocol::new().on::<WatchActor>().on::<ActorChanged>()
    }
}

impl Handler<WatchActor> for RuntimeActor {
    fn handle(
        &mut self,
        message: WatchActor,
        reply: Reply<WatchAccepted>,
        ctx: &mut Context<Self>,
    ) {
        let Sender::Peer(peer) = &ctx.delivery().from else {
            let reason = "a local watcher needs no messages".into();
            return reply.send(WatchAccepted { is_live: false, reason });
        };
        let system = ctx.system();
        let node = peer.node;
        reply.send(match system.add_remote_watcher(&message.path, node) {
            Ok(()) => WatchAccepted { is_live: true, reason: String::new() },
            Err(error) => WatchAccepted { is_live: false, reason: error.to_string() },
        });
    }
}

impl Handler<ActorChanged> for RuntimeActor {
    fn handle(&mut self, message: ActorChanged, reply: Reply<()>, ctx: &mut Context<Self>) {
        let ActorChanged { path, event } = message;
        let Sender::Peer(peer) = &ctx.delivery().from else { return reply.send(()) };
        let mut watches = ctx.system().watches();
        // Accept events only from the node on which the actor was found.
        if watches.local.get(&path).is_some_and(|watched| watched.node == Some(peer.node)) {
            watches.notify(&path, &event);
        }
        drop(watches);
        reply.send(());
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn path(n: usize) -> ActorPath {
        ActorPath::new(&format!("/probe/{n}")).expect("a valid path")
    }

    #[test]
    fn one_node_cannot_exhaust_the_watches_of_other_nodes() {
        let [greedy, other] = [1, 2].map(|n| NodeId(Uuid::from_u128(n)));
        let mut watches = Watches::default();
        let granted = (0..).take_while(|n| watches.add_remote(&path(*n), greedy).is_ok()).count();
        assert_eq!(granted, WATCHES_PER_NODE_MAX);
        assert_eq!(watches.add_remote(&path(0), greedy), Ok(()), "it watches that already");
        assert_eq!(watches.add_remote(&path(0), other), Ok(()));
        watches.take_remote(&path(0));
        assert_eq!(watches.add_remote(&path(granted), greedy), Ok(()), "one actor has ended");
        watches.drop_remote(greedy);
        assert!(watches.remote.is_empty());
        assert_eq!(watches.add_remote(&path(1), greedy), Ok(()));
    }
}
