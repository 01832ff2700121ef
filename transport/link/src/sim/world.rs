//! The simulated network as a state machine in virtual time.
//!
//! Future events wait in one queue, ordered by time and then by insertion, and the driver sleeps
//! until the first one is due. As in QUIC, the two sides of a connection go up and down
//! independently: each learns of the other's closure through a packet or a timeout, never
//! instantly. Calls into processes are returned as [`Call`]s, to be made outside the lock.

mod lifecycle;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use gantry_wire::{AskError, BootId, Envelope, FRAME_BYTES_MAX, NodeId};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::SimConfig;
use super::dice::Dice;
use super::end::End;
use super::trace::{Trace, TraceEvent, TraceKind};
use crate::asking::{AskResult, remaining_ms};
use crate::contract::{Certainty, Inbound, Peer, ShownCertificate};
use crate::frame::Lane;
use crate::limits::FRAME_OVERHEAD_BYTES_MAX;

/// Maximum number of consecutive losses of one packet. QUIC would time out before more occur.
const LOSSES_IN_A_ROW_MAX: u32 = 8;

/// Two nodes, smaller id first. A connection's sides use the same indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Between([NodeId; 2]);

impl Between {
    pub(super) fn new(a: NodeId, b: NodeId) -> Self {
        Self(if a <= b { [a, b] } else { [b, a] })
    }

    fn side(self, node: NodeId) -> usize {
        usize::from(self.0[0] != node)
    }
}

/// A partition between two nodes.
#[derive(Clone, Copy)]
struct Cut {
    /// Identifies this partition.
    number: u64,
    /// For each side, whether its packets are lost.
    lost: [bool; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    /// The hello reply is in flight.
    Coming,
    Up,
    Down,
}

struct Connection {
    id: u64,
    boots: [BootId; 2],
    sides: [Side; 2],
    /// Arrival time of the latest packet per sending side and lane, which preserves packet order.
    arrivals: [[Instant; 2]; 2],
    /// Packets held back by a partition, in order.
    stalled: Vec<Flight>,
}

/// A packet in flight on a connection.
struct Flight {
    between: Between,
    connection: u64,
    from: usize,
    lane: Lane,
    load: Load,
}

enum Load {
    Tell(Envelope),
    Ask(u64, Envelope),
    Reply(u64, AskResult),
    Close(Farewell),
}

/// Why a side closed a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Farewell {
    Goodbye,
    Forgotten,
}

enum Entry {
    Dial { from: NodeId, boot: BootId, to: NodeId },
    Accept { from: NodeId, from_boot: BootId, to: NodeId, to_boot: BootId },
    Connected { between: Between, connection: u64, side: usize },
    Arrive(Flight),
    Lost { between: Between, connection: u64, side: usize, why: Why },
}

/// Why a side drops a connection without having received a close.
#[derive(Clone, Copy)]
enum Why {
    /// This partition caused an idle timeout.
    Cut { number: u64 },
    /// The peer's death caused an idle timeout.
    Dead,
    /// The peer answered with a stateless reset.
    Reset,
}

/// A call into a process.
pub(super) enum Call {
    Tell { inbound: Arc<dyn Inbound>, from: Peer, envelope: Envelope },
    Ask { inbound: Arc<dyn Inbound>, from: Peer, envelope: Envelope, back: Back },
}

/// Identifies where to send the reply to an ask.
pub(super) struct Back {
    between: Between,
    connection: u64,
    side: usize,
    lane: Lane,
    id: u64,
    /// Cancelled when the answering process dies.
    pub(super) life: CancellationToken,
}

pub(super) struct World {
    config: SimConfig,
    dice: Dice,
    start: Instant,
    agenda: BTreeMap<(Instant, u64), Entry>,
    last_entry: u64,
    pub(super) ends: BTreeMap<NodeId, End>,
    addrs: BTreeMap<NodeId, SocketAddr>,
    /// The last known identity of each node, because its messages may arrive after its death.
    pictures: BTreeMap<NodeId, Peer>,
    connections: BTreeMap<Between, Connection>,
    last_connection: u64,
    cuts: BTreeMap<Between, Cut>,
    isolated: BTreeMap<NodeId, Cut>,
    last_cut: u64,
    pub(super) trace: Trace,
}

impl World {
    pub(super) fn new(seed: u64, config: SimConfig, now: Instant) -> Self {
        Self {
            config,
            dice: Dice::new(seed),
            start: now,
            agenda: BTreeMap::new(),
            last_entry: 0,
            ends: BTreeMap::new(),
            addrs: BTreeMap::new(),
            pictures: BTreeMap::new(),
            connections: BTreeMap::new(),
            last_connection: 0,
            cuts: BTreeMap::new(),
            isolated: BTreeMap::new(),
            last_cut: 0,
            trace: Trace::default(),
        }
    }

    pub(super) fn config(&self) -> &SimConfig {
        &self.config
    }

    /// The time of the next scheduled event.
    pub(super) fn next(&self) -> Option<Instant> {
        self.agenda.first_key_value().map(|((at, _), _)| *at)
    }

    /// Processes the next event if it is due. Returns `None` if none is due, and otherwise the call
    /// to make, if any.
    pub(super) fn step(&mut self, now: Instant) -> Option<Option<Call>> {
        if self.next()? > now {
            return None;
        }
        let (_, entry) = self.agenda.pop_first()?;
        match entry {
            Entry::Dial { from, boot, to } => self.dial(from, boot, to, now),
            Entry::Accept { from, from_boot, to, to_boot } => {
                self.accept(from, from_boot, to, to_boot, now);
            }
            Entry::Connected { between, connection, side } => {
                self.connected(between, connection, side, now);
            }
            Entry::Arrive(flight) => return Some(self.arrive(flight, now)),
            Entry::Lost { between, connection, side, why: cause } => {
                self.lost(between, connection, side, cause, now);
            }
        }
        Some(None)
    }

    fn enter(&mut self, at: Instant, entry: Entry) {
        self.last_entry += 1;
        self.agenda.insert((at, self.last_entry), entry);
    }

    fn note(&mut self, now: Instant, from: NodeId, to: NodeId, kind: TraceKind) {
        self.note_message(now, from, to, kind, "", 0);
    }

    fn note_message(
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

    pub(super) fn latency(&mut self) -> Duration {
        self.dice.between(self.config.latency_min, self.config.latency_max)
    }

    /// A random delay until the next keep-alive.
    fn keep_alive(&mut self) -> Duration {
        self.dice.between(Duration::ZERO, self.config.silence / 5)
    }

    /// The partition or isolation that separates two nodes in one or both directions, if any.
    fn cut_between(&self, between: Between) -> Option<Cut> {
        let isolated = between.0.iter().find_map(|node| self.isolated.get(node));
        isolated.or_else(|| self.cuts.get(&between)).copied()
    }

    fn cut_number(&self, between: Between) -> Option<u64> {
        self.cut_between(between).map(|cut| cut.number)
    }

    pub(super) fn is_cut(&self, between: Between) -> bool {
        self.cut_number(between).is_some()
    }

    // ---- processes ------------------------------------------------------------------------

    /// The address of a node, which never changes.
    pub(super) fn addr(&mut self, node: NodeId) -> SocketAddr {
        let n = u16::try_from(self.addrs.len()).expect("fewer than 65536 simulated nodes");
        let [high, low] = n.to_be_bytes();
        *self.addrs.entry(node).or_insert(SocketAddr::from(([10, 0, high, low], 1811)))
    }

    pub(super) fn start(&mut self, process: End, now: Instant) {
        let node = process.node;
        self.crash(node, now);
        self.note(now, node, node, TraceKind::Started);
        self.pictures.insert(node, process.as_peer());
        self.ends.insert(node, process);
        // Peers still connected to the previous boot get a reset at their next keep-alive.
        for (between, connection) in self.connections_of(node) {
            if self.cut_number(between).is_none() {
                let at = now + self.keep_alive() + self.latency();
                let side = 1 - between.side(node);
                self.enter(at, Entry::Lost { between, connection, side, why: Why::Reset });
            }
        }
    }

    pub(super) fn certify(&mut self, node: NodeId, certificate: ShownCertificate) {
        let Some(process) = self.ends.get_mut(&node) else { return };
        process.certificate = certificate;
        self.pictures.insert(node, process.as_peer());
    }

    pub(super) fn crash(&mut self, node: NodeId, now: Instant) {
        let Some(mut process) = self.ends.remove(&node) else { return };
        process.life.cancel();
        process.stop_asks(None, "the process was killed");
        self.note(now, node, node, TraceKind::Crashed);
        for (between, connection) in self.connections_of(node) {
            let at = now + self.config.silence + self.keep_alive();
            let side = 1 - between.side(node);
            self.side_down(between, connection, 1 - side);
            self.enter(at, Entry::Lost { between, connection, side, why: Why::Dead });
        }
    }

    fn connections_of(&self, node: NodeId) -> Vec<(Between, u64)> {
        self.connections
            .iter()
            .filter(|(between, _)| between.0.contains(&node))
            .map(|(between, connection)| (*between, connection.id))
            .collect()
    }

    pub(super) fn is_up(&self, from: NodeId, to: NodeId) -> bool {
        let between = Between::new(from, to);
        self.connections
            .get(&between)
            .is_some_and(|connection| connection.sides[between.side(from)] == Side::Up)
    }

    /// The peers that count as connected at `node`.
    pub(super) fn peers(&self, node: NodeId) -> Vec<Peer> {
        let peer = |(between, connection): (&Between, &Connection)| {
            let other = 1 - between.side(node);
            self.peer_of(between.0[other], connection.boots[other])
        };
        let up = |between: &Between| {
            between.0.contains(&node) && self.is_up(node, between.0[1 - between.side(node)])
        };
        self.connections.iter().filter(|(between, _)| up(between)).filter_map(peer).collect()
    }

    // ---- partitions -----------------------------------------------------------------------

    /// Blocks traffic between two nodes in both directions.
    pub(super) fn cut(&mut self, a: NodeId, b: NodeId, now: Instant) {
        self.lose(Between::new(a, b), [true; 2], now);
        self.note(now, a, b, TraceKind::Cut);
    }

    /// Blocks traffic from `from` to `to`.
    pub(super) fn cut_one_way(&mut self, from: NodeId, to: NodeId, now: Instant) {
        let between = Between::new(from, to);
        let mut lost = [false; 2];
        lost[between.side(from)] = true;
        self.lose(between, lost, now);
        self.note(now, from, to, TraceKind::Cut);
    }

    fn lose(&mut self, between: Between, lost: [bool; 2], now: Instant) {
        let before = self.cuts.get(&between).map(|cut| cut.lost).unwrap_or_default();
        let lost = [before[0] || lost[0], before[1] || lost[1]];
        if lost != before {
            self.last_cut += 1;
            self.cuts.insert(between, Cut { number: self.last_cut, lost });
            self.expect_silence(between, now);
        }
    }

    pub(super) fn heal(&mut self, a: NodeId, b: NodeId, now: Instant) {
        let between = Between::new(a, b);
        if self.cuts.remove(&between).is_some() {
            self.note(now, a, b, TraceKind::Healed);
            self.resume(between, now);
        }
    }

    pub(super) fn isolate(&mut self, node: NodeId, now: Instant) {
        if !self.isolated.contains_key(&node) {
            self.last_cut += 1;
            self.isolated.insert(node, Cut { number: self.last_cut, lost: [true; 2] });
            self.note(now, node, node, TraceKind::Cut);
            for (between, _) in self.connections_of(node) {
                self.expect_silence(between, now);
            }
        }
    }

    pub(super) fn rejoin(&mut self, node: NodeId, now: Instant) {
        if self.isolated.remove(&node).is_some() {
            self.note(now, node, node, TraceKind::Healed);
            for (between, _) in self.connections_of(node) {
                self.resume(between, now);
                // A partition that predates the isolation still applies.
                self.expect_silence(between, now);
            }
        }
    }

    /// Schedules the idle timeouts for a partition. A side that receives nothing times out first;
    /// the other side then stops receiving and times out as well.
    fn expect_silence(&mut self, between: Between, now: Instant) {
        let Some(connection) = self.connections.get(&between).map(|current| current.id) else {
            return;
        };
        let Some(Cut { number, lost }) = self.cut_between(between) else { return };
        for side in 0..2 {
            let mut at = now + self.config.silence + self.keep_alive();
            if !lost[1 - side] {
                at += self.config.silence + self.keep_alive();
            }
            let cause = Why::Cut { number };
            self.enter(at, Entry::Lost { between, connection, side, why: cause });
        }
    }

    /// Retransmits the stalled packets in order once no partition remains.
    fn resume(&mut self, between: Between, now: Instant) {
        if self.cut_number(between).is_some() {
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
            if self.ends.get(&from).is_some_and(|process| process.boot == boots[flight.from]) {
                self.send(flight, now);
            }
        }
        if let Some(side) = (0..2).find(|side| sides[*side] == Side::Up)
            && sides[1 - side] == Side::Down
        {
            let at = now + self.keep_alive() + self.latency();
            self.enter(at, Entry::Lost { between, connection: id, side, why: Why::Reset });
        }
    }

    // ---- sending and delivery -------------------------------------------------------------

    /// Sends all queued messages if the connection is up.
    pub(super) fn flush(&mut self, from: NodeId, to: NodeId, now: Instant) {
        let between = Between::new(from, to);
        let side = between.side(from);
        if !self.is_up(from, to) {
            return;
        }
        let Some(connection) = self.connections.get(&between).map(|current| current.id) else {
            return;
        };
        while let Some(queued) =
            self.ends.get_mut(&from).and_then(|process| process.pop(to, connection))
        {
            let mut envelope = queued.envelope;
            envelope.deadline_ms = remaining_ms(queued.deadline, now);
            let load = match queued.ask {
                None => Load::Tell(envelope),
                Some(id) => Load::Ask(id, envelope),
            };
            self.send(Flight { between, connection, from: side, lane: queued.lane, load }, now);
        }
    }

    fn send(&mut self, flight: Flight, now: Instant) {
        let mut delay = self.latency();
        let from = flight.between.0[flight.from];
        let to = flight.between.0[1 - flight.from];
        let mut losses = 0;
        while losses < LOSSES_IN_A_ROW_MAX && self.dice.hits(self.config.loss_per_mille) {
            losses += 1;
            delay += self.config.latency_max * 2;
            self.note(now, from, to, TraceKind::Retransmitted);
        }
        if self.dice.hits(self.config.duplicate_per_mille) {
            self.note(now, from, to, TraceKind::Duplicated);
        }
        let Some(connection) = self.connections.get_mut(&flight.between) else { return };
        let last = &mut connection.arrivals[flight.from][flight.lane.index()];
        *last = (now + delay).max(*last);
        let at = *last;
        self.enter(at, Entry::Arrive(flight));
    }

    fn arrive(&mut self, flight: Flight, now: Instant) -> Option<Call> {
        let from = flight.between.0[flight.from];
        let to = flight.between.0[1 - flight.from];
        let is_lost = self.cut_between(flight.between).is_some_and(|cut| cut.lost[flight.from]);
        let current = self
            .connections
            .get_mut(&flight.between)
            .filter(|connection| connection.id == flight.connection);
        let side = 1 - flight.from;
        let Some(connection) = current.filter(|connection| connection.sides[side] == Side::Up)
        else {
            self.note(now, from, to, TraceKind::Dropped);
            return None;
        };
        if is_lost {
            connection.stalled.push(flight);
            self.note(now, from, to, TraceKind::Stalled);
            return None;
        }
        let boot = connection.boots[flight.from];
        self.deliver(flight, boot, now)
    }

    fn deliver(&mut self, flight: Flight, from_boot: BootId, now: Instant) -> Option<Call> {
        let Flight { between, connection, from: from_side, lane, load } = flight;
        let from = between.0[from_side];
        let to = between.0[1 - from_side];
        let side = 1 - from_side;
        let (kind, message, bytes) = match &load {
            Load::Tell(envelope) => {
                (TraceKind::Tell, envelope.message.to_string(), envelope.body.len())
            }
            Load::Ask(_, envelope) => {
                (TraceKind::Ask, envelope.message.to_string(), envelope.body.len())
            }
            Load::Reply(_, result) => {
                (TraceKind::Reply, String::new(), result.as_ref().map_or(0, bytes::Bytes::len))
            }
            Load::Close(close_reason) => {
                let (certainty, reason) = match close_reason {
                    Farewell::Goodbye => (Certainty::Gone, "it disconnected normally"),
                    Farewell::Forgotten => (Certainty::Silent, "it forgot this node"),
                };
                self.take_down(between, connection, side, certainty, reason, now);
                return None;
            }
        };
        self.note_message(now, from, to, kind, &message, bytes);
        let peer = self.peer_of(from, from_boot);
        let process = self.ends.get_mut(&to)?;
        let inbound = process.inbound.clone();
        match load {
            Load::Tell(envelope) => Some(Call::Tell { inbound, from: peer?, envelope }),
            Load::Ask(id, envelope) => {
                let life = process.life.clone();
                let route = Back { between, connection, side, lane, id, life };
                Some(Call::Ask { inbound, from: peer?, envelope, back: route })
            }
            Load::Reply(id, result) => {
                process.complete(connection, id, result);
                None
            }
            Load::Close(_) => None,
        }
    }

    /// The [`Peer`] for a boot of a node, whether or not that boot is still alive.
    fn peer_of(&self, node: NodeId, boot: BootId) -> Option<Peer> {
        self.pictures.get(&node).map(|peer| Peer { boot, ..peer.clone() })
    }

    /// Sends a handler's reply.
    pub(super) fn reply(&mut self, route: Back, result: AskResult, now: Instant) {
        let current = self.connections.get(&route.between);
        let is_up = current.is_some_and(|connection| {
            connection.id == route.connection && connection.sides[route.side] == Side::Up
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
        let Back { between, connection, side, lane, id, .. } = route;
        let load = Load::Reply(id, result);
        self.send(Flight { between, connection, from: side, lane, load }, now);
    }
}
