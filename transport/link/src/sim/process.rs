//! One process on the simulated network.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use gantry_wire::{AskError, BootId, Envelope, NodeId, NotDelivered, Role};
use tokio::sync::{broadcast, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::ask::{AskResult, DeadlineState};
use crate::bulk::{Acceptors, RateLimiter};
use crate::contract::{Certainty, Inbound, Peer, PeerEvent, PresentedCertificate};
use crate::frame::Lane;
use crate::hello::{FEATURES, protocol_version};
use crate::limits::{
    ASKS_PER_PEER_MAX, EVENTS_BUFFERED, SEND_QUEUE_BYTES_MAX, SEND_QUEUE_MESSAGES_MAX,
};

/// A message that waits for a connection.
pub(super) struct QueuedMessage {
    pub(super) ask: Option<u64>,
    pub(super) lane: Lane,
    pub(super) envelope: Envelope,
    pub(super) deadline: Instant,
}

/// An ask that is awaiting its reply.
pub(super) struct PendingAsk {
    pub(super) to: NodeId,
    pub(super) reply: Option<oneshot::Sender<AskResult>>,
    pub(super) deadline: Instant,
    /// The connection on which the ask was sent.
    pub(super) sent: Option<u64>,
}

/// A process's state for one peer.
#[derive(Default)]
pub(super) struct PeerState {
    pub(super) addrs: Vec<SocketAddr>,
    pub(super) queue: VecDeque<QueuedMessage>,
    pub(super) queue_bytes: usize,
    pub(super) dialing: bool,
    pub(super) dials: u32,
    pub(super) probe_until: Option<Instant>,
    pub(super) last_down: Option<(BootId, Certainty)>,
}

/// A simulated process: its identity, its link state and its inbound handler.
pub(super) struct Process {
    pub(super) node: NodeId,
    pub(super) boot: BootId,
    pub(super) role: Role,
    pub(super) addr: SocketAddr,
    pub(super) certificate: PresentedCertificate,
    pub(super) inbound: Arc<dyn Inbound>,
    pub(super) events: broadcast::Sender<PeerEvent>,
    /// Cancelled when the process dies, which stops its work.
    pub(super) killed: CancellationToken,
    pub(super) closed: bool,
    pub(super) peer_states: BTreeMap<NodeId, PeerState>,
    pub(super) asks: BTreeMap<u64, PendingAsk>,
    next_ask: u64,
    pub(super) acceptors: Acceptors,
    pub(super) bulk_limiter: Arc<RateLimiter>,
    /// Each inbound transfer holds a clone, so the reference count tracks their number.
    pub(super) bulk_permit: Arc<()>,
}

impl Process {
    pub(super) fn new(
        node: NodeId,
        boot: BootId,
        role: Role,
        addr: SocketAddr,
        inbound: Arc<dyn Inbound>,
    ) -> Self {
        Self {
            node,
            boot,
            role,
            addr,
            certificate: PresentedCertificate { subject: node.0, ..PresentedCertificate::NONE },
            inbound,
            events: broadcast::channel(EVENTS_BUFFERED).0,
            killed: CancellationToken::new(),
            closed: false,
            peer_states: BTreeMap::new(),
            asks: BTreeMap::new(),
            next_ask: 0,
            acceptors: Acceptors::default(),
            bulk_limiter: Arc::new(RateLimiter::new()),
            bulk_permit: Arc::default(),
        }
    }

    pub(super) fn as_peer(&self) -> Peer {
        let Self { node, role, boot, addr, certificate, .. } = *self;
        let features = FEATURES.iter().map(ToString::to_string).collect();
        let version = protocol_version();
        let local_user = None;
        Peer { node, role, boot, addr, version, features, certificate, local_user }
    }

    pub(super) fn is_node(&self) -> bool {
        matches!(self.role, Role::Candidate | Role::Node)
    }

    pub(super) fn announce(&self, event: PeerEvent) {
        // Having no subscribers is fine: the current peers can be queried at any time.
        drop(self.events.send(event));
    }

    /// Queues a message for `to`, with the same limits as the QUIC link.
    pub(super) fn enqueue(
        &mut self,
        to: NodeId,
        queued: QueuedMessage,
        now: Instant,
    ) -> Result<(), NotDelivered> {
        self.drop_expired(to, now);
        let peer_state = self.peer_states.entry(to).or_default();
        let cost = queued.envelope.cost_bytes();
        let is_full = peer_state.queue.len() >= SEND_QUEUE_MESSAGES_MAX
            || peer_state.queue_bytes + cost > SEND_QUEUE_BYTES_MAX;
        if is_full {
            return Err(NotDelivered::MailboxFull(format!("the link to node {to}")));
        }
        peer_state.queue_bytes += cost;
        peer_state.queue.push_back(queued);
        Ok(())
    }

    /// Registers a pending ask. Returns its id and the receiver for its outcome.
    pub(super) fn begin_ask(
        &mut self,
        to: NodeId,
        deadline: Instant,
    ) -> Result<(u64, oneshot::Receiver<AskResult>), NotDelivered> {
        let unanswered = self.asks.values().filter(|ask| ask.to == to).count();
        if unanswered >= ASKS_PER_PEER_MAX {
            let link = format!("the link to node {to} ({unanswered} asks unanswered)");
            return Err(NotDelivered::MailboxFull(link));
        }
        let id = self.next_ask;
        self.next_ask += 1;
        let (reply, outcome) = oneshot::channel();
        self.asks.insert(id, PendingAsk { to, reply: Some(reply), deadline, sent: None });
        Ok((id, outcome))
    }

    /// Takes the next message for `to`, skipping withdrawn asks, and marks it as sent.
    pub(super) fn pop(&mut self, to: NodeId, connection: u64) -> Option<QueuedMessage> {
        let peer_state = self.peer_states.get_mut(&to)?;
        loop {
            let queued = peer_state.queue.pop_front()?;
            peer_state.queue_bytes -= queued.envelope.cost_bytes();
            let Some(id) = queued.ask else { return Some(queued) };
            let Some(ask) = self.asks.get_mut(&id) else { continue };
            ask.sent = Some(connection);
            if ask.reply.is_none() {
                self.asks.remove(&id);
            }
            return Some(queued);
        }
    }

    /// Discards expired messages and abandoned asks.
    pub(super) fn drop_expired(&mut self, to: NodeId, now: Instant) {
        let Some(peer_state) = self.peer_states.get_mut(&to) else { return };
        let asks = &self.asks;
        let mut freed_bytes = 0;
        peer_state.queue.retain(|queued| {
            let withdrawn = queued.ask.is_some_and(|id| !asks.contains_key(&id));
            let keep = queued.deadline > now && !withdrawn;
            freed_bytes += if keep { 0 } else { queued.envelope.cost_bytes() };
            keep
        });
        peer_state.queue_bytes -= freed_bytes;
        self.asks.retain(|_, ask| ask.reply.is_some() || ask.deadline > now);
    }

    /// Whether a connection to `to` is needed.
    pub(super) fn needs_connection(&self, to: NodeId, now: Instant) -> bool {
        !self.closed
            && self.peer_states.get(&to).is_some_and(|peer_state| {
                !peer_state.addrs.is_empty()
                    && (!peer_state.queue.is_empty()
                        || peer_state.probe_until.is_some_and(|until| now < until))
            })
    }

    /// Completes an ask with a reply, if the ask was sent on `connection`.
    pub(super) fn complete(&mut self, connection: u64, id: u64, result: AskResult) {
        if self.asks.get(&id).is_some_and(|ask| ask.sent == Some(connection))
            && let Some(ask) = self.asks.remove(&id)
        {
            ask.answer(result);
        }
    }

    /// Fails the asks sent on a lost connection with an unknown outcome.
    pub(super) fn fail_sent(&mut self, connection: u64, reason: &str) {
        let lost: Vec<u64> = self
            .asks
            .iter()
            .filter(|(_, ask)| ask.sent == Some(connection))
            .map(|(id, _)| *id)
            .collect();
        for ask in lost.into_iter().filter_map(|id| self.asks.remove(&id)) {
            ask.answer(Err(AskError::Unknown(reason.to_owned())));
        }
    }

    /// Fails all pending asks to the peer `to`, or to every peer if `to` is `None`.
    pub(super) fn fail_asks(&mut self, to: Option<NodeId>, reason: &str) {
        let is_affected = |ask: &PendingAsk| to.is_none_or(|to| ask.to == to);
        let ids: Vec<u64> =
            self.asks.iter().filter(|(_, ask)| is_affected(ask)).map(|(id, _)| *id).collect();
        for ask in ids.into_iter().filter_map(|id| self.asks.remove(&id)) {
            let outcome = match ask.sent {
                None => NotDelivered::Stopped(reason.to_owned()).into(),
                Some(_) => AskError::Unknown(reason.to_owned()),
            };
            ask.answer(Err(outcome));
        }
    }

    pub(super) fn handle_deadline(&mut self, id: u64) -> DeadlineState {
        match self.asks.get(&id) {
            Some(ask) if ask.sent.is_none() => {
                let node = ask.to.to_string();
                self.asks.remove(&id);
                let reason = "no connection before the deadline".to_owned();
                DeadlineState::NotSent(NotDelivered::Unreachable { node, reason }.into())
            }
            _ => DeadlineState::Sent,
        }
    }

    pub(super) fn abandon(&mut self, id: u64) {
        match self.asks.get_mut(&id) {
            Some(ask) if ask.sent.is_none() => ask.reply = None,
            _ => {
                self.asks.remove(&id);
            }
        }
    }
}

impl PendingAsk {
    fn answer(self, result: AskResult) {
        if let Some(reply) = self.reply {
            // The caller may have just stopped waiting.
            drop(reply.send(result));
        }
    }
}
