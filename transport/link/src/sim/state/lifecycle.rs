//! Opening and closing of simulated connections.

use gantry_wire::{BootId, NodeId, Role};
use tokio::time::Instant;

use super::{
    CloseReason, Connection, Event, LossCause, NetworkState, NodePair, Packet, Payload, SideState,
};
use crate::contract::{Certainty, PeerEvent};
use crate::frame::Lane;
use crate::limits::{BACKOFF_INITIAL, BACKOFF_MAX};
use crate::sim::process::Process;
use crate::sim::trace::TraceKind;

impl NetworkState {
    // ---- connecting -----------------------------------------------------------------------

    /// Starts dialing unless a dial is already in progress.
    pub(in crate::sim) fn ensure_dialing(&mut self, from: NodeId, to: NodeId, now: Instant) {
        let Some(process) = self.processes.get_mut(&from) else { return };
        let boot = process.boot;
        let peer_state = process.peer_states.entry(to).or_default();
        if !peer_state.dialing && !peer_state.addrs.is_empty() {
            peer_state.dialing = true;
            peer_state.dials = 0;
            self.schedule(now, Event::Dial { from, boot, to });
        }
    }

    pub(super) fn dial(&mut self, from: NodeId, boot: BootId, to: NodeId, now: Instant) {
        let is_up = self.is_up(from, to);
        let Some(process) = self.processes.get_mut(&from).filter(|process| process.boot == boot)
        else {
            return;
        };
        process.drop_expired(to, now);
        let needs_connection = process.needs_connection(to, now);
        let peer_state = process.peer_states.entry(to).or_default();
        if is_up || !needs_connection {
            peer_state.dialing = false;
            return;
        }
        peer_state.dials += 1;
        let addrs = peer_state.addrs.clone();
        let backoff =
            BACKOFF_INITIAL.saturating_mul(1 << peer_state.dials.min(10)).min(BACKOFF_MAX);
        let reachable = self.partition_id(NodePair::new(from, to)).is_none();
        let answers =
            |process: &&Process| reachable && process.is_node() && addrs.contains(&process.addr);
        let to_boot = self.processes.get(&to).filter(answers).map(|process| process.boot);
        let mut retry_at = now + backoff;
        if let Some(to_boot) = to_boot {
            // The handshake's round trip, then the hello.
            let at = now + self.draw_latency() + self.draw_latency() + self.draw_latency();
            self.schedule(at, Event::Accept { from, from_boot: boot, to, to_boot });
            // Wait longer than the hello can take, to avoid dialing twice.
            retry_at = retry_at.max(at + self.config.latency_max * 2);
        }
        self.schedule(retry_at, Event::Dial { from, boot, to });
    }

    pub(super) fn accept(
        &mut self,
        from: NodeId,
        from_boot: BootId,
        to: NodeId,
        to_boot: BootId,
        now: Instant,
    ) {
        let between = NodePair::new(from, to);
        let alive = |node, boot| {
            self.processes
                .get(&node)
                .is_some_and(|process: &Process| process.boot == boot && !process.closed)
        };
        let both_alive = alive(from, from_boot) && alive(to, to_boot);
        if !both_alive || self.partition_id(between).is_some() {
            return;
        }
        let dialer = between.side(from);
        let acceptor = between.side(to);
        if let Some(previous) = self.connections.get(&between) {
            let same_boots =
                previous.boots[dialer] == from_boot && previous.boots[acceptor] == to_boot;
            if same_boots && previous.sides[dialer] != SideState::Down {
                return;
            }
            let certainty = if previous.boots[dialer] == from_boot {
                Certainty::Silent
            } else {
                Certainty::Gone
            };
            let id = previous.id;
            let reason = "a newer connection replaced it";
            self.mark_down(between, id, acceptor, certainty, reason, now);
        }
        self.last_connection += 1;
        let id = self.last_connection;
        let mut boots = [from_boot; 2];
        boots[acceptor] = to_boot;
        let mut sides = [SideState::Connecting; 2];
        sides[acceptor] = SideState::Up;
        let reply_at = now + self.draw_latency();
        // Messages that the acceptor sends immediately must not overtake its hello reply.
        let arrivals = [[reply_at; 2]; 2];
        let stalled = Vec::new();
        let connection = Connection { id, boots, sides, arrivals, stalled };
        self.connections.insert(between, connection);
        self.schedule(reply_at, Event::Connected { between, connection: id, side: dialer });
        self.mark_up(between, acceptor, now);
    }

    pub(super) fn on_connected(
        &mut self,
        between: NodePair,
        connection: u64,
        side: usize,
        now: Instant,
    ) {
        let is_partitioned = self.partition_id(between).is_some();
        let Some(current) = self.connections.get_mut(&between) else { return };
        let node = between.0[side];
        let alive =
            self.processes.get(&node).is_some_and(|process| process.boot == current.boots[side]);
        if current.id != connection || current.sides[side] != SideState::Connecting || !alive {
            return;
        }
        if is_partitioned {
            // The hello reply is lost too; the other side will time out.
            current.sides[side] = SideState::Down;
            return;
        }
        current.sides[side] = SideState::Up;
        self.mark_up(between, side, now);
    }

    /// Reports the peer as up on one side and sends that side's queued messages.
    pub(super) fn mark_up(&mut self, between: NodePair, side: usize, now: Instant) {
        let node = between.0[side];
        let other = between.0[1 - side];
        let Some(peer) = self.processes.get(&other).map(Process::as_peer) else { return };
        let Some(process) = self.processes.get_mut(&node) else { return };
        let peer_state = process.peer_states.entry(other).or_default();
        peer_state.probe_until = None;
        let last_down = peer_state.last_down.take();
        let ended_boot =
            last_down.filter(|(boot, reported)| *boot != peer.boot && *reported < Certainty::Gone);
        if let Some((boot, _)) = ended_boot {
            let reason = "it has restarted".to_owned();
            let certainty = Certainty::Gone;
            process.announce(PeerEvent::Down { node: other, boot, certainty, reason });
        }
        process.announce(PeerEvent::Up(peer));
        if ended_boot.is_some() {
            self.record(now, other, node, TraceKind::DownGone);
        }
        self.record(now, other, node, TraceKind::Up);
        self.flush(node, other, now);
    }

    // ---- losing ---------------------------------------------------------------------------

    pub(super) fn set_side_down(
        &mut self,
        between: NodePair,
        connection: u64,
        side: usize,
    ) -> bool {
        let Some(current) = self.connections.get_mut(&between) else { return false };
        if current.id != connection {
            return false;
        }
        let was_up = std::mem::replace(&mut current.sides[side], SideState::Down) == SideState::Up;
        if current.sides == [SideState::Down; 2] {
            self.connections.remove(&between);
        }
        was_up
    }

    pub(super) fn on_lost(
        &mut self,
        between: NodePair,
        connection: u64,
        side: usize,
        cause: LossCause,
        now: Instant,
    ) {
        let reason = match cause {
            LossCause::Cut { id } if self.partition_id(between) != Some(id) => return,
            LossCause::Cut { .. } | LossCause::Dead => "nothing came from it for too long",
            LossCause::Reset => "it does not know the connection any more",
        };
        self.mark_down(between, connection, side, Certainty::Silent, reason, now);
    }

    /// Marks one side as down, fails its sent asks and redials if needed.
    pub(super) fn mark_down(
        &mut self,
        between: NodePair,
        connection: u64,
        side: usize,
        certainty: Certainty,
        reason: &str,
        now: Instant,
    ) {
        let boot = self.connections.get(&between).map(|current| current.boots[1 - side]);
        let node = between.0[side];
        let other = between.0[1 - side];
        let (true, Some(boot)) = (self.set_side_down(between, connection, side), boot) else {
            return;
        };
        let Some(process) = self.processes.get_mut(&node) else { return };
        process.fail_sent(connection, reason);
        let down = PeerEvent::Down { node: other, boot, certainty, reason: reason.to_owned() };
        process.announce(down);
        let peer_state = process.peer_states.entry(other).or_default();
        peer_state.last_down = Some((boot, certainty));
        let probe = certainty < Certainty::Gone && !peer_state.addrs.is_empty();
        peer_state.probe_until = probe.then(|| now + self.config.idle_timeout);
        let gone = certainty >= Certainty::Gone;
        self.record(
            now,
            other,
            node,
            if gone { TraceKind::DownGone } else { TraceKind::DownSilent },
        );
        if probe
            || self.processes.get(&node).is_some_and(|process| process.needs_connection(other, now))
        {
            self.ensure_dialing(node, other, now);
        }
    }

    /// Closes a connection gracefully. Returns when the close will arrive, barring a partition.
    pub(in crate::sim) fn close(
        &mut self,
        from: NodeId,
        to: NodeId,
        reason: CloseReason,
        now: Instant,
    ) -> Option<Instant> {
        let between = NodePair::new(from, to);
        let side = between.side(from);
        let current = self.connections.get(&between)?;
        if current.sides[side] != SideState::Up {
            return None;
        }
        let connection = current.id;
        // The close must arrive after everything sent before it, on any lane.
        let last = current.arrivals[side].into_iter().max()?;
        self.connections.get_mut(&between)?.arrivals[side] = [last; 2];
        let payload = Payload::Close(reason);
        let lane = Lane::Control;
        self.send(Packet { between, connection, from: side, lane, payload }, now);
        self.connections.get(&between).map(|current| current.arrivals[side][lane.index()])
    }

    pub(in crate::sim) fn change_role(&mut self, node: NodeId, role: Role, now: Instant) {
        let Some(process) = self.processes.get_mut(&node) else { return };
        process.role = role;
        self.identities.insert(node, process.as_peer());
        for peer in self.peers(node) {
            if !matches!(peer.role, Role::Candidate | Role::Node) {
                continue;
            }
            let between = NodePair::new(node, peer.node);
            let Some(id) = self.connections.get(&between).map(|current| current.id) else {
                continue;
            };
            self.close(node, peer.node, CloseReason::RoleChanged, now);
            let reason = "the role of this node has changed";
            self.mark_down(between, id, between.side(node), Certainty::Silent, reason, now);
        }
    }

    pub(in crate::sim) fn forget(&mut self, from: NodeId, to: NodeId, now: Instant) {
        let between = NodePair::new(from, to);
        let connection = self.connections.get(&between).map(|current| current.id);
        self.close(from, to, CloseReason::Forgotten, now);
        let Some(process) = self.processes.get_mut(&from) else { return };
        process.fail_asks(Some(to), "the peer was forgotten");
        process.peer_states.remove(&to);
        if let Some(id) = connection {
            let side = between.side(from);
            let reason = "it was forgotten";
            self.mark_down(between, id, side, Certainty::Silent, reason, now);
        }
        if let Some(process) = self.processes.get_mut(&from) {
            process.peer_states.remove(&to);
        }
    }
}
