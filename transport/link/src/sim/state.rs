//! The simulated network as a state machine in virtual time.
//!
//! Future events wait in one queue, ordered by time and then by insertion, and the driver sleeps
//! until the first one is due. As in QUIC, the two sides of a connection go up and down
//! independently: each learns of the other's closure through a packet or a timeout, never
//! instantly. Calls into processes are returned as [`ProcessCall`]s, to be made outside the lock.

mod lifecycle;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use gantry_wire::{AskError, BootId, Envelope, FRAME_BYTES_MAX, NodeId};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::SimConfig;
use super::process::Process;
use super::rng::SimRng;
use super::samples::Samples;
use super::trace::{Trace, TraceEvent, TraceKind};
use crate::ask::{AskResult, remaining_ms};
use crate::contract::{Certainty, Inbound, Peer, PresentedCertificate};
use crate::frame::Lane;
use crate::limits::FRAME_OVERHEAD_BYTES_MAX;

/// Maximum number of consecutive losses of one packet. QUIC would time out before more occur.
const LOSSES_IN_A_ROW_MAX: u32 = 8;

/// Two nodes, smaller id first. A connection's sides use the same indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodePair([NodeId; 2]);

impl NodePair {
    pub(super) fn new(a: NodeId, b: NodeId) -> Self {
        Self(if a <= b { [a, b] } else { [b, a] })
    }

    fn side(self, node: NodeId) -> usize {
        usize::from(self.0[0] != node)
    }
}

/// A partition between two nodes.
#[derive(Clone, Copy)]
struct Partition {
    /// Identifies this partition.
    id: u64,
    /// For each side, whether its packets are lost.
    lost: [bool; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SideState {
    /// The hello reply is in flight.
    Connecting,
    Up,
    Down,
}

struct Connection {
    id: u64,
    boots: [BootId; 2],
    sides: [SideState; 2],
    /// Arrival time of the latest packet per sending side and lane, which preserves packet order.
    arrivals: [[Instant; 2]; 2],
    /// Packets held back by a partition, in order.
    stalled: Vec<Packet>,
}

/// A packet in flight on a connection.
struct Packet {
    between: NodePair,
    connection: u64,
    from: usize,
    lane: Lane,
    payload: Payload,
}

pub(super) enum Payload {
    Tell(Envelope),
    Ask(u64, Envelope),
    Reply(u64, AskResult),
    Close(CloseReason),
}

/// Why a side closed a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CloseReason {
    Goodbye,
    Forgotten,
    RoleChanged,
}

enum Event {
    Dial { from: NodeId, boot: BootId, to: NodeId },
    Accept { from: NodeId, from_boot: BootId, to: NodeId, to_boot: BootId },
    Connected { between: NodePair, connection: u64, side: usize },
    Arrive(Packet),
    Lost { between: NodePair, connection: u64, side: usize, cause: LossCause },
}

/// Why a side drops a connection without having received a close.
#[derive(Clone, Copy)]
enum LossCause {
    /// This partition caused an idle timeout.
    Cut { id: u64 },
    /// The peer's death caused an idle timeout.
    Dead,
    /// The peer answered with a stateless reset.
    Reset,
}

/// A call into a process.
pub(super) enum ProcessCall {
    Tell { inbound: Arc<dyn Inbound>, from: Peer, envelope: Envelope },
    Ask { inbound: Arc<dyn Inbound>, from: Peer, envelope: Envelope, route: ReplyRoute },
}

/// Identifies where to send the reply to an ask.
pub(super) struct ReplyRoute {
    between: NodePair,
    connection: u64,
    side: usize,
    lane: Lane,
    id: u64,
    /// Cancelled when the answering process dies.
    pub(super) killed: CancellationToken,
}

pub(super) struct NetworkState {
    pub(super) config: SimConfig,
    rng: SimRng,
    start: Instant,
    events: BTreeMap<(Instant, u64), Event>,
    last_event: u64,
    pub(super) processes: BTreeMap<NodeId, Process>,
    addrs: BTreeMap<NodeId, SocketAddr>,
    /// The last known identity of each node, because its messages may arrive after its death.
    identities: BTreeMap<NodeId, Peer>,
    connections: BTreeMap<NodePair, Connection>,
    last_connection: u64,
    partitions: BTreeMap<NodePair, Partition>,
    isolated: BTreeMap<NodeId, Partition>,
    last_partition: u64,
    pub(super) trace: Trace,
    pub(super) samples: Samples,
}

impl NetworkState {
    pub(super) fn new(seed: u64, config: SimConfig, now: Instant) -> Self {
        Self {
            config,
            rng: SimRng::new(seed),
            start: now,
            events: BTreeMap::new(),
            last_event: 0,
            processes: BTreeMap::new(),
            addrs: BTreeMap::new(),
            identities: BTreeMap::new(),
            connections: BTreeMap::new(),
            last_connection: 0,
            partitions: BTreeMap::new(),
            isolated: BTreeMap::new(),
            last_partition: 0,
            trace: Trace::default(),
            samples: Samples::default(),
        }
    }

    pub(super) fn config(&self) -> &SimConfig {
        &self.config
    }

    /// The time of the next scheduled event.
    pub(super) fn next_event_time(&self) -> Option<Instant> {
        self.events.first_key_value().map(|((at, _), _)| *at)
    }

    /// Processes the next event if it is due. Returns `None` if none is due, and otherwise the call
    /// to make, if any.
    pub(super) fn step(&mut self, now: Instant) -> Option<Option<ProcessCall>> {
        if self.next_event_time()? > now {
            return None;
        }
        let (_, entry) = self.events.pop_first()?;
        match entry {
            Event::Dial { from, boot, to } => self.dial(from, boot, to, now),
            Event::Accept { from, from_boot, to, to_boot } => {
                self.accept(from, from_boot, to, to_boot, now);
            }
            Event::Connected { between, connection, side } => {
                self.on_connected(between, connection, side, now);
            }
            Event::Arrive(flight) => return Some(self.arrive(flight, now)),
            Event::Lost { between, connection, side, cause } => {
                self.on_lost(between, connection, side, cause, now);
            }
        }
        Some(None)
    }

    fn schedule(&mut self, at: Instant, entry: Event) {
        self.last_event += 1;
        self.events.insert((at, self.last_event), entry);
    }

    fn record(&mut self, now: Instant, from: NodeId, to: NodeId, kind: TraceKind) {
        self.record_message(now, from, to, kind, "", 0);
    }

    fn record_message(
        &mut self,
        now: Instant,
        from: NodeId,
        to: NodeId,
        kind: TraceKind,
        message: &str,
        bytes: usize,
    ) {
        let at = now.saturating_duration_since(self.start);
        self.trace.add(TraceEvent { at, from, to, kind, message: message.to_owned(), bytes });
    }

    pub(super) fn draw_latency(&mut self) -> Duration {
        self.rng.between(self.config.latency_min, self.config.latency_max)
    }

    /// A random delay until the next keep-alive.
    fn draw_keep_alive_delay(&mut self) -> Duration {
        self.rng.between(Duration::ZERO, self.config.idle_timeout / 5)
    }

    /// The partition or isolation that separates two nodes in one or both directions, if any.
    fn partition_between(&self, between: NodePair) -> Option<Partition> {
        let isolated = between.0.iter().find_map(|node| self.isolated.get(node));
        isolated.or_else(|| self.partitions.get(&between)).copied()
    }

    fn partition_id(&self, between: NodePair) -> Option<u64> {
        self.partition_between(between).map(|cut| cut.id)
    }

    pub(super) fn is_partitioned(&self, between: NodePair) -> bool {
        self.partition_id(between).is_some()
    }

    // ---- processes ------------------------------------------------------------------------

    /// The address of a node, which never changes.
    pub(super) fn addr(&mut self, node: NodeId) -> SocketAddr {
        let n = u16::try_from(self.addrs.len()).expect("fewer than 65536 simulated nodes");
        let [high, low] = n.to_be_bytes();
        *self.addrs.entry(node).or_insert(SocketAddr::from(([10, 0, high, low], 1811)))
    }

    pub(super) fn start(&mut self, process: Process, now: Instant) {
        let node = process.node;
        self.crash(node, now);
        self.record(now, node, node, TraceKind::Started);
        self.identities.insert(node, process.as_peer());
        self.processes.insert(node, process);
        // Peers still connected to the previous boot get a reset at their next keep-alive.
        for (between, connection) in self.connections_of(node) {
            if self.partition_id(between).is_none() {
                let at = now + self.draw_keep_alive_delay() + self.draw_latency();
                let side = 1 - between.side(node);
                self.schedule(
                    at,
                    Event::Lost { between, connection, side, cause: LossCause::Reset },
                );
            }
        }
    }

    pub(super) fn set_certificate(&mut self, node: NodeId, certificate: PresentedCertificate) {
        let Some(process) = self.processes.get_mut(&node) else { return };
        process.certificate = certificate;
        self.identities.insert(node, process.as_peer());
    }

    pub(super) fn crash(&mut self, node: NodeId, now: Instant) {
        let Some(mut process) = self.processes.remove(&node) else { return };
        process.killed.cancel();
        process.fail_asks(None, "the process was killed");
        self.record(now, node, node, TraceKind::Crashed);
        for (between, connection) in self.connections_of(node) {
            let at = now + self.config.idle_timeout + self.draw_keep_alive_delay();
            let side = 1 - between.side(node);
            self.set_side_down(between, connection, 1 - side);
            self.schedule(at, Event::Lost { between, connection, side, cause: LossCause::Dead });
        }
    }

    fn connections_of(&self, node: NodeId) -> Vec<(NodePair, u64)> {
        self.connections
            .iter()
            .filter(|(between, _)| between.0.contains(&node))
            .map(|(between, connection)| (*between, connection.id))
            .collect()
    }

    pub(super) fn is_up(&self, from: NodeId, to: NodeId) -> bool {
        let between = NodePair::new(from, to);
        self.connections
            .get(&between)
            .is_some_and(|connection| connection.sides[between.side(from)] == SideState::Up)
    }

    /// The peers that count as connected at `node`.
    pub(super) fn peers(&self, node: NodeId) -> Vec<Peer> {
        let peer = |(between, connection): (&NodePair, &Connection)| {
            let other = 1 - between.side(node);
            self.peer_of(between.0[other], connection.boots[other])
        };
        let up = |between: &NodePair| {
            between.0.contains(&node) && self.is_up(node, between.0[1 - between.side(node)])
        };
        self.connections.iter().filter(|(between, _)| up(between)).filter_map(peer).collect()
    }

    // ---- partitions -----------------------------------------------------------------------

    /// Blocks traffic between two nodes in both directions.
    pub(super) fn partition(&mut self, a: NodeId, b: NodeId, now: Instant) {
        self.block_traffic(NodePair::new(a, b), [true; 2], now);
        self.record(now, a, b, TraceKind::Cut);
    }

    /// Blocks traffic from `from` to `to`.
    pub(super) fn partition_one_way(&mut self, from: NodeId, to: NodeId, now: Instant) {
        let between = NodePair::new(from, to);
        let mut lost = [false; 2];
        lost[between.side(from)] = true;
        self.block_traffic(between, lost, now);
        self.record(now, from, to, TraceKind::Cut);
    }

    fn block_traffic(&mut self, between: NodePair, lost: [bool; 2], now: Instant) {
        let before = self.partitions.get(&between).map(|cut| cut.lost).unwrap_or_default();
        let lost = [before[0] || lost[0], before[1] || lost[1]];
        if lost != before {
            self.last_partition += 1;
            self.partitions.insert(between, Partition { id: self.last_partition, lost });
            self.schedule_idle_timeouts(between, now);
        }
    }

    pub(super) fn heal(&mut self, a: NodeId, b: NodeId, now: Instant) {
        let between = NodePair::new(a, b);
        if self.partitions.remove(&between).is_some() {
            self.record(now, a, b, TraceKind::Healed);
            self.resume(between, now);
        }
    }

    pub(super) fn isolate(&mut self, node: NodeId, now: Instant) {
        if !self.isolated.contains_key(&node) {
            self.last_partition += 1;
            self.isolated.insert(node, Partition { id: self.last_partition, lost: [true; 2] });
            self.record(now, node, node, TraceKind::Cut);
            for (between, _) in self.connections_of(node) {
                self.schedule_idle_timeouts(between, now);
            }
        }
    }

    pub(super) fn rejoin(&mut self, node: NodeId, now: Instant) {
        if self.isolated.remove(&node).is_some() {
            self.record(now, node, node, TraceKind::Healed);
            for (between, _) in self.connections_of(node) {
                self.resume(between, now);
                // A partition that predates the isolation still applies.
                self.schedule_idle_timeouts(between, now);
            }
        }
    }

    /// Schedules the idle timeouts for a partition. A side that receives nothing times out first;
    /// the other side then stops receiving and times out as well.
    fn schedule_idle_timeouts(&mut self, between: NodePair, now: Instant) {
        let Some(connection) = self.connections.get(&between).map(|current| current.id) else {
            return;
        };
        let Some(Partition { id, lost }) = self.partition_between(between) else { return };
        for side in 0..2 {
            let mut at = now + self.config.idle_timeout + self.draw_keep_alive_delay();
            if !lost[1 - side] {
                at += self.config.idle_timeout + self.draw_keep_alive_delay();
            }
            let cause = LossCause::Cut { id };
            self.schedule(at, Event::Lost { between, connection, side, cause });
        }
    }

    /// Retransmits the stalled packets in order once no partition remains.
    fn resume(&mut self, between: NodePair, now: Instant) {
        if self.partition_id(between).is_some() {
            return;
        }
        let Some(connection) = self.connections.get_mut(&between) else { return };
        let id = connection.id;
        let boots = connection.boots;
        let sides = connection.sides;
        for flight in &connection.stalled {
            connection.arrivals[flight.from] = [now; 2];
        }
        for flight in std::mem::take(&mut connection.stalled) {
            // A dead process does not retransmit.
            let from = between.0[flight.from];
            if self.processes.get(&from).is_some_and(|process| process.boot == boots[flight.from]) {
                self.send(flight, now);
            }
        }
        if let Some(side) = (0..2).find(|side| sides[*side] == SideState::Up)
            && sides[1 - side] == SideState::Down
        {
            let at = now + self.draw_keep_alive_delay() + self.draw_latency();
            self.schedule(
                at,
                Event::Lost { between, connection: id, side, cause: LossCause::Reset },
            );
        }
    }

    // ---- sending and delivery -------------------------------------------------------------

    /// Sends all queued messages if the connection is up.
    pub(super) fn flush(&mut self, from: NodeId, to: NodeId, now: Instant) {
        let between = NodePair::new(from, to);
        let side = between.side(from);
        if !self.is_up(from, to) {
            return;
        }
        let Some(connection) = self.connections.get(&between).map(|current| current.id) else {
            return;
        };
        while let Some(queued) =
            self.processes.get_mut(&from).and_then(|process| process.pop(to, connection))
        {
            let mut envelope = queued.envelope;
            envelope.deadline_ms = remaining_ms(queued.deadline, now);
            let payload = match queued.ask {
                None => Payload::Tell(envelope),
                Some(id) => Payload::Ask(id, envelope),
            };
            self.send(Packet { between, connection, from: side, lane: queued.lane, payload }, now);
        }
    }

    fn send(&mut self, flight: Packet, now: Instant) {
        let mut delay = self.draw_latency();
        let from = flight.between.0[flight.from];
        let to = flight.between.0[1 - flight.from];
        let mut losses = 0;
        while losses < LOSSES_IN_A_ROW_MAX && self.rng.chance(self.config.loss_per_mille) {
            losses += 1;
            delay += self.config.latency_max * 2;
            self.record(now, from, to, TraceKind::Retransmitted);
        }
        if self.rng.chance(self.config.duplicate_per_mille) {
            self.record(now, from, to, TraceKind::Duplicated);
        }
        let Some(connection) = self.connections.get_mut(&flight.between) else { return };
        let last = &mut connection.arrivals[flight.from][flight.lane.index()];
        *last = (now + delay).max(*last);
        let at = *last;
        self.schedule(at, Event::Arrive(flight));
    }

    fn arrive(&mut self, flight: Packet, now: Instant) -> Option<ProcessCall> {
        let from = flight.between.0[flight.from];
        let to = flight.between.0[1 - flight.from];
        let is_lost =
            self.partition_between(flight.between).is_some_and(|cut| cut.lost[flight.from]);
        let current = self
            .connections
            .get_mut(&flight.between)
            .filter(|connection| connection.id == flight.connection);
        let side = 1 - flight.from;
        let Some(connection) = current.filter(|connection| connection.sides[side] == SideState::Up)
        else {
            self.record(now, from, to, TraceKind::Dropped);
            return None;
        };
        if is_lost {
            connection.stalled.push(flight);
            self.record(now, from, to, TraceKind::Stalled);
            return None;
        }
        let boot = connection.boots[flight.from];
        self.deliver(flight, boot, now)
    }

    fn deliver(&mut self, flight: Packet, from_boot: BootId, now: Instant) -> Option<ProcessCall> {
        let Packet { between, connection, from: from_side, lane, payload } = flight;
        let from = between.0[from_side];
        let to = between.0[1 - from_side];
        let side = 1 - from_side;
        let (kind, message, bytes) = match &payload {
            Payload::Tell(envelope) => {
                (TraceKind::Tell, envelope.message.to_string(), envelope.body.len())
            }
            Payload::Ask(_, envelope) => {
                (TraceKind::Ask, envelope.message.to_string(), envelope.body.len())
            }
            Payload::Reply(_, result) => {
                (TraceKind::Reply, String::new(), result.as_ref().map_or(0, bytes::Bytes::len))
            }
            Payload::Close(close_reason) => {
                let (certainty, reason) = match close_reason {
                    CloseReason::Goodbye => (Certainty::Gone, "it disconnected normally"),
                    CloseReason::Forgotten => (Certainty::Silent, "it forgot this node"),
                    CloseReason::RoleChanged => (Certainty::Silent, "its role has changed"),
                };
                self.mark_down(between, connection, side, certainty, reason, now);
                return None;
            }
        };
        self.record_message(now, from, to, kind, &message, bytes);
        if self.config.keeps_samples {
            self.samples.add(from, to, &payload);
        }
        let peer = self.peer_of(from, from_boot);
        let process = self.processes.get_mut(&to)?;
        let inbound = process.inbound.clone();
        match payload {
            Payload::Tell(envelope) => Some(ProcessCall::Tell { inbound, from: peer?, envelope }),
            Payload::Ask(id, envelope) => {
                let killed = process.killed.clone();
                let route = ReplyRoute { between, connection, side, lane, id, killed };
                Some(ProcessCall::Ask { inbound, from: peer?, envelope, route })
            }
            Payload::Reply(id, result) => {
                process.complete(connection, id, result);
                None
            }
            Payload::Close(_) => None,
        }
    }

    /// The [`Peer`] for a boot of a node, whether or not that boot is still alive.
    fn peer_of(&self, node: NodeId, boot: BootId) -> Option<Peer> {
        self.identities.get(&node).map(|peer| Peer { boot, ..peer.clone() })
    }

    /// Sends a handler's reply.
    pub(super) fn reply(&mut self, route: ReplyRoute, result: AskResult, now: Instant) {
        let current = self.connections.get(&route.between);
        let is_up = current.is_some_and(|connection| {
            connection.id == route.connection && connection.sides[route.side] == SideState::Up
        });
        if !is_up {
            return;
        }
        let result = match result {
            Ok(bytes) if bytes.len() + FRAME_OVERHEAD_BYTES_MAX > FRAME_BYTES_MAX => {
                let text = format!("its reply of {} bytes cannot be sent", bytes.len());
                Err(AskError::Unknown(text))
            }
            other => other,
        };
        let ReplyRoute { between, connection, side, lane, id, .. } = route;
        let payload = Payload::Reply(id, result);
        self.send(Packet { between, connection, from: side, lane, payload }, now);
    }
}
