//! The test fixture: a scriptable probe actor and a loopback network.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use gantry_link::{
    BulkAcceptor, BulkError, BulkOpen, BulkRate, BulkStream, Certainty, Features, Inbound, Link,
    Peer, PeerEvent, PeerTraffic, PresentedCertificate, Responder,
};
use gantry_runtime::{
    Actor, Context, Handler, Platform, Protocol, Reply, SpawnOptions, System, SystemConfig,
};
use gantry_wire::{
    Access, ActorPath, AskError, BootId, Envelope, Message, NodeId, NotDelivered, Role,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;
use uuid::Uuid;

pub(crate) const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn path(text: &str) -> ActorPath {
    ActorPath::new(text).expect("a valid path")
}

pub(crate) fn node_id(n: u128) -> NodeId {
    NodeId(Uuid::from_u128(n))
}

pub(crate) fn system_on(platform: Platform, n: u128) -> System {
    System::new(platform, SystemConfig { node: node_id(n), boot: BootId(Uuid::from_u128(n)) })
}

/// Creates a system on a new simulated node.
pub(crate) fn system() -> System {
    system_on(Platform::simulated(1), 1)
}

macro_rules! messages {
    ($($name:ident($access:ident, $wire:literal) -> $reply:ty;)*) => {$(
        impl Message for $name {
            const WIRE_NAME: &'static str = $wire;
            const ACCESS: Access = Access::$access;
            type Reply = $reply;
        }
    )*};
}

/// Stores the text and replies with the number of stored notes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Note(pub(crate) String);

/// Panics with the text.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Break(pub(crate) String);

/// Replies after the given number of milliseconds, and blocks other messages meanwhile.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Hold(pub(crate) u64);

/// Replies after the given number of milliseconds, and handles other messages meanwhile.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Later(pub(crate) u64);

/// Drops the reply handle without answering.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Forget;

/// Returns the notes stored since the last restart.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Notes;

/// A message whose mailbox cost is the length of its body.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Blob(pub(crate) Vec<u8>);

messages! {
    Note(Operate, "test.note") -> u64;
    Break(Operate, "test.break") -> ();
    Hold(Operate, "test.hold") -> ();
    Later(Operate, "test.later") -> ();
    Forget(Operate, "test.forget") -> ();
    Notes(Read, "test.notes") -> Vec<String>;
}

impl Message for Blob {
    const WIRE_NAME: &'static str = "test.blob";
    const ACCESS: Access = Access::Operate;
    type Reply = ();
    fn cost_bytes(&self) -> usize {
        self.0.len()
    }
}

/// An ordered log of events, which several probes can share.
pub(crate) type EventLog = Arc<Mutex<Vec<String>>>;

pub(crate) struct Probe {
    notes: Vec<String>,
    log: EventLog,
}

impl Probe {
    pub(crate) fn new(log: &EventLog) -> Self {
        Self { notes: Vec::new(), log: log.clone() }
    }
}

pub(crate) fn entries(log: &EventLog) -> Vec<String> {
    log.lock().clone()
}

pub(crate) fn log_event(log: &EventLog, entry: impl Into<String>) {
    log.lock().push(entry.into());
}

impl Actor for Probe {
    const KIND: &'static str = "probe";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
            .on::<Note>()
            .on::<Break>()
            .on::<Hold>()
            .on::<Later>()
            .on::<Forget>()
            .on::<Notes>()
            .on::<Blob>()
    }

    fn started(&mut self, ctx: &mut Context<Self>) {
        log_event(&self.log, format!("{} started", ctx.path()));
    }

    fn stopping(&mut self, ctx: &mut Context<Self>) {
        log_event(&self.log, format!("{} stopping", ctx.path()));
    }
}

impl Handler<Note> for Probe {
    fn handle(&mut self, message: Note, reply: Reply<u64>, _ctx: &mut Context<Self>) {
        self.notes.push(message.0);
        reply.send(self.notes.len() as u64);
    }
}

impl Handler<Break> for Probe {
    fn handle(&mut self, message: Break, _reply: Reply<()>, _ctx: &mut Context<Self>) {
        panic!("{}", message.0);
    }
}

impl Handler<Hold> for Probe {
    fn handle(&mut self, message: Hold, reply: Reply<()>, ctx: &mut Context<Self>) {
        let sleep = tokio::time::sleep(Duration::from_millis(message.0));
        ctx.hold_then(sleep, move |probe: &mut Self, (), _| {
            probe.notes.push("held".into());
            reply.send(());
        });
    }
}

impl Handler<Later> for Probe {
    fn handle(&mut self, message: Later, reply: Reply<()>, ctx: &mut Context<Self>) {
        let sleep = tokio::time::sleep(Duration::from_millis(message.0));
        ctx.spawn_then(sleep, move |probe: &mut Self, (), _| {
            probe.notes.push("later".into());
            reply.send(());
        });
    }
}

impl Handler<Forget> for Probe {
    fn handle(&mut self, _message: Forget, reply: Reply<()>, _ctx: &mut Context<Self>) {
        drop(reply);
    }
}

impl Handler<Notes> for Probe {
    fn handle(&mut self, _: Notes, reply: Reply<Vec<String>>, _ctx: &mut Context<Self>) {
        reply.send(self.notes.clone());
    }
}

impl Handler<Blob> for Probe {
    fn handle(&mut self, _message: Blob, reply: Reply<()>, _ctx: &mut Context<Self>) {
        reply.send(());
    }
}

pub(crate) type ProbeRef = gantry_runtime::LocalRef<Probe>;

/// Spawns a probe at the path `at` and returns it with its event log.
pub(crate) fn probe(system: &System, at: &str, options: SpawnOptions) -> (ProbeRef, EventLog) {
    let log = EventLog::default();
    (probe_with_log(system, at, options, &log), log)
}

pub(crate) fn probe_with_log(
    system: &System,
    at: &str,
    options: SpawnOptions,
    log: &EventLog,
) -> ProbeRef {
    let log = log.clone();
    system.spawn(path(at), options, move || Probe::new(&log)).expect("a free path")
}

pub(crate) fn note(text: &str) -> Note {
    Note(text.into())
}

/// A network that delivers by function call, with a one-way latency of 0.5 ms.
#[derive(Clone, Default)]
pub(crate) struct Loopback {
    nodes: Arc<Mutex<BTreeMap<NodeId, LoopbackNode>>>,
}

struct LoopbackNode {
    inbound: Arc<dyn Inbound>,
    peer: Peer,
    events: broadcast::Sender<PeerEvent>,
}

const ONE_WAY_LATENCY: Duration = Duration::from_micros(500);

impl Loopback {
    /// Attaches a system with the given role.
    pub(crate) fn join(&self, system: &System, role: Role) -> Arc<LoopbackLink> {
        let peer = Peer {
            node: system.node(),
            role,
            boot: system.boot(),
            addr: SocketAddr::from(([127, 0, 0, 1], 1)),
            version: 1,
            features: Features::default(),
            certificate: PresentedCertificate::NONE,
            local_user: None,
        };
        let events = broadcast::Sender::new(64);
        let attached =
            LoopbackNode { inbound: system.inbound(), peer: peer.clone(), events: events.clone() };
        self.nodes.lock().insert(system.node(), attached);
        let link = Arc::new(LoopbackLink { net: self.clone(), peer, events });
        system.attach(link.clone());
        link
    }

    /// Removes a node and notifies the other nodes.
    pub(crate) fn down(&self, node: NodeId, certainty: Certainty) {
        let mut nodes = self.nodes.lock();
        let gone = nodes.remove(&node).expect("a node that joined");
        let event = PeerEvent::Down {
            node,
            boot: gone.peer.boot,
            certainty,
            reason: "the test took it off".into(),
        };
        for other in nodes.values() {
            let _listeners = other.events.send(event.clone());
        }
    }

    fn inbound(&self, node: NodeId) -> Result<Arc<dyn Inbound>, NotDelivered> {
        let nodes = self.nodes.lock();
        let unreachable = || NotDelivered::Unreachable {
            node: node.to_string(),
            reason: "not in the loopback".into(),
        };
        nodes.get(&node).map(|attached| attached.inbound.clone()).ok_or_else(unreachable)
    }
}

/// Calls `ask` with a reply channel and waits up to `wait` for the outcome.
async fn wait_for_answer(wait: Duration, ask: impl FnOnce(Responder)) -> Result<Bytes, AskError> {
    let (answer, outcome) = Responder::channel();
    ask(answer);
    let late = |_| Err(AskError::Unknown("no answer on the line".into()));
    tokio::time::timeout(wait, outcome).await.unwrap_or_else(late)
}

pub(crate) struct LoopbackLink {
    net: Loopback,
    pub(crate) peer: Peer,
    events: broadcast::Sender<PeerEvent>,
}

impl Link for LoopbackLink {
    fn this_node(&self) -> NodeId {
        self.peer.node
    }

    fn boot(&self) -> BootId {
        self.peer.boot
    }

    fn add_peer(&self, _node: NodeId, _addrs: Vec<SocketAddr>) {}

    fn remove_peer(&self, _node: NodeId) {}

    fn tell(&self, to: NodeId, envelope: Envelope) -> Result<(), NotDelivered> {
        let inbound = self.net.inbound(to)?;
        let peer = self.peer.clone();
        tokio::task::spawn_local(async move {
            tokio::time::sleep(ONE_WAY_LATENCY).await;
            let _outcome = inbound.tell(&peer, envelope);
        });
        Ok(())
    }

    fn ask(&self, to: NodeId, envelope: Envelope) -> BoxFuture<'static, Result<Bytes, AskError>> {
        let inbound = self.net.inbound(to);
        let peer = self.peer.clone();
        Box::pin(async move {
            let inbound = inbound?;
            let wait = Duration::from_millis(u64::from(envelope.deadline_ms));
            tokio::time::sleep(ONE_WAY_LATENCY).await;
            let answer = wait_for_answer(wait, |answer| inbound.ask(&peer, envelope, answer)).await;
            tokio::time::sleep(ONE_WAY_LATENCY).await;
            answer
        })
    }

    fn events(&self) -> broadcast::Receiver<PeerEvent> {
        self.events.subscribe()
    }

    fn peers(&self) -> Vec<Peer> {
        let nodes = self.net.nodes.lock();
        nodes.values().map(|attached| attached.peer.clone()).collect()
    }

    fn traffic(&self) -> Vec<PeerTraffic> {
        self.peers().into_iter().map(|peer| PeerTraffic { peer, counts: None }).collect()
    }

    fn open_bulk(
        &self,
        to: NodeId,
        _open: BulkOpen,
    ) -> BoxFuture<'static, Result<BulkStream, BulkError>> {
        let reason = "the loopback carries messages only".to_owned();
        Box::pin(async move { Err(BulkError::Unreachable { node: to.to_string(), reason }) })
    }

    fn accept_bulk(&self, _kind: &str, _acceptor: Arc<dyn BulkAcceptor>) {}

    fn set_bulk_rate(&self, _rate: Option<BulkRate>) {}

    fn close(&self, _grace: Duration) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
}
