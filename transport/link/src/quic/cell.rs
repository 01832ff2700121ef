//! Per-peer state: send queues, pending asks, the current connection and liveness.
//!
//! A [`PeerCell`] outlives its connections, so queued messages wait for the next one. A single
//! mutex protects the state and is never held across an await. Senders on any thread use the cell,
//! but only the network thread opens and closes connections.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use gantry_wire::{AskError, BootId, Envelope, NodeId, NotDelivered, Role};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{broadcast, oneshot};
use tokio::time::Instant;

use super::session::Session;
use super::tie_break::{TieBreak, Verdict};
use crate::ask::{AskResult, AskTracker, DeadlineState, remaining_ms};
use crate::contract::{Certainty, PeerEvent};
use crate::frame::Lane;
use crate::hello::{AcceptedDial, Hello};
use crate::limits::{
    ASKS_PER_PEER_MAX, PEER_IDLE_TIMEOUT, SEND_QUEUE_BYTES_MAX, SEND_QUEUE_MESSAGES_MAX,
    WRITE_BATCH_BYTES,
};

/// A message that has not been written to a stream yet.
pub(super) struct QueuedMessage {
    pub(super) ask: Option<u64>,
    pub(super) envelope: Envelope,
    deadline: Instant,
}

/// An ask that is awaiting its reply, or is still queued after its caller stopped waiting.
struct PendingAsk {
    /// `None` when the caller stopped waiting before the deadline: the message is still sent.
    reply: Option<oneshot::Sender<AskResult>>,
    deadline: Instant,
    /// The session and lane on which the ask was sent.
    sent: Option<(u64, Lane)>,
}

struct PeerState {
    addrs: Vec<SocketAddr>,
    queues: [VecDeque<QueuedMessage>; 2],
    queue_bytes: usize,
    asks: BTreeMap<u64, PendingAsk>,
    next_ask: u64,
    session: Option<Arc<Session>>,
    tie_break: TieBreak,
    /// The last boot whose connection ended, and the highest certainty reported for it.
    last_down: Option<(BootId, Certainty)>,
    dialing: bool,
    /// The time until which dialing continues even if nothing is queued, to learn whether a lost
    /// peer is alive.
    probe_until: Option<Instant>,
    last_failure: Option<String>,
    /// If set, no more messages are accepted for sending.
    closing: bool,
}

/// The queues and the connection state of one peer.
pub(super) struct PeerCell {
    pub(super) node: NodeId,
    state: Mutex<PeerState>,
    events: broadcast::Sender<PeerEvent>,
}

/// The result of offering a new connection as the peer's current one.
pub(super) enum Admission {
    /// The connection is now current. The caller must close the previous one, if any.
    Admitted {
        /// The previous connection.
        replaced: Option<Arc<Session>>,
    },
    /// The connection was rejected.
    Refused(Verdict),
}

impl PeerCell {
    pub(super) fn new(
        node: NodeId,
        our_node: NodeId,
        our_boot: BootId,
        events: broadcast::Sender<PeerEvent>,
    ) -> Self {
        let state = PeerState {
            addrs: Vec::new(),
            queues: [VecDeque::new(), VecDeque::new()],
            queue_bytes: 0,
            asks: BTreeMap::new(),
            next_ask: 0,
            session: None,
            tie_break: TieBreak::new(our_node, our_boot, node),
            last_down: None,
            dialing: false,
            probe_until: None,
            last_failure: None,
            closing: false,
        };
        Self { node, state: Mutex::new(state), events }
    }

    fn lock(&self) -> MutexGuard<'_, PeerState> {
        self.state.lock()
    }

    pub(super) fn set_addrs(&self, addrs: Vec<SocketAddr>) {
        self.lock().addrs = addrs;
    }

    pub(super) fn addrs(&self) -> Vec<SocketAddr> {
        self.lock().addrs.clone()
    }

    /// Whether the peer has neither an address nor a connection.
    pub(super) fn is_unused(&self) -> bool {
        let state = self.lock();
        state.addrs.is_empty() && state.session.is_none()
    }

    pub(super) fn session(&self) -> Option<Arc<Session>> {
        self.lock().session.clone()
    }

    // ---- sending --------------------------------------------------------------------------

    /// Queues a tell. Returns `Ok(true)` if the caller must start dialing.
    pub(super) fn enqueue_tell(
        &self,
        lane: Lane,
        envelope: Envelope,
        deadline: Instant,
    ) -> Result<bool, NotDelivered> {
        self.lock().enqueue(self.node, lane, QueuedMessage { ask: None, envelope, deadline })
    }

    /// Queues an ask. Returns its id, the receiver for its outcome, and whether to start dialing.
    pub(super) fn enqueue_ask(
        &self,
        lane: Lane,
        envelope: Envelope,
        deadline: Instant,
    ) -> Result<(u64, oneshot::Receiver<AskResult>, bool), NotDelivered> {
        let mut state = self.lock();
        if state.asks.len() >= ASKS_PER_PEER_MAX {
            let link =
                format!("the link to node {} ({} asks unanswered)", self.node, state.asks.len());
            return Err(NotDelivered::MailboxFull(link));
        }
        let id = state.next_ask;
        state.next_ask += 1;
        let needs_dial =
            state.enqueue(self.node, lane, QueuedMessage { ask: Some(id), envelope, deadline })?;
        let (reply, outcome) = oneshot::channel();
        state.asks.insert(id, PendingAsk { reply: Some(reply), deadline, sent: None });
        Ok((id, outcome, needs_dial))
    }

    /// Appends the next messages for a lane of `session` to `out`. Asks in the batch count as sent
    /// from now on. Returns `false` if the session is no longer current.
    pub(super) fn append_next_batch(
        &self,
        session: u64,
        lane: Lane,
        out: &mut Vec<QueuedMessage>,
    ) -> bool {
        let mut state = self.lock();
        if state.session.as_ref().is_none_or(|current| current.id != session) {
            return false;
        }
        if state.queues[lane.index()].is_empty() {
            return true;
        }
        let now = Instant::now();
        let mut bytes = 0;
        while bytes < WRITE_BATCH_BYTES {
            let Some(mut queued) = state.pop(lane) else { break };
            bytes += queued.envelope.cost_bytes();
            queued.envelope.deadline_ms = remaining_ms(queued.deadline, now);
            if let Some(id) = queued.ask {
                let Some(ask) = state.asks.get_mut(&id) else { continue };
                ask.sent = Some((session, lane));
                let is_abandoned = ask.reply.is_none();
                if is_abandoned {
                    state.asks.remove(&id);
                }
            }
            out.push(queued);
        }
        true
    }

    /// Whether the cell has stopped accepting messages.
    pub(super) fn is_closing(&self) -> bool {
        self.lock().closing
    }

    /// Whether the cell is closing and the lane's queue is empty.
    pub(super) fn is_drained(&self, lane: Lane) -> bool {
        let state = self.lock();
        state.closing && state.queues[lane.index()].is_empty()
    }

    // ---- asks -----------------------------------------------------------------------------

    /// Completes an ask with a reply, if the ask was sent on `session`.
    pub(super) fn complete(&self, session: u64, id: u64, result: AskResult) {
        let mut state = self.lock();
        let was_sent_on_session = state
            .asks
            .get(&id)
            .is_some_and(|ask| matches!(ask.sent, Some((sent_on, _)) if sent_on == session));
        if was_sent_on_session && let Some(ask) = state.asks.remove(&id) {
            ask.answer(result);
        }
    }

    /// Fails the asks sent on a lane with an unknown outcome, because its stream broke.
    pub(super) fn fail_asks_on_lane(&self, session: u64, lane: Lane, reason: &str) {
        self.lock().fail_sent(reason, |sent| sent == (session, lane));
    }

    /// Discards expired messages and abandoned asks.
    pub(super) fn sweep(&self, now: Instant) {
        let mut state = self.lock();
        if state.session.is_none() {
            let dropped = state.drop_expired(now);
            if dropped > 0 {
                tracing::warn!(peer = %self.node, dropped, "messages expired before a connection");
            }
        }
        state.asks.retain(|_, ask| ask.reply.is_some() || ask.deadline > now);
    }

    // ---- dialing --------------------------------------------------------------------------

    /// Claims the right to dial this peer. Only one task may dial at a time.
    pub(super) fn claim_dialing(&self) -> bool {
        let mut state = self.lock();
        let may_dial = !state.dialing && state.session.is_none() && !state.closing;
        state.dialing |= may_dial;
        may_dial
    }

    /// Returns the addresses to dial next. Returns `None` and releases the claim if the peer is
    /// connected, the cell is closing, or there is no reason or no address to dial.
    pub(super) fn next_dial_targets(&self, now: Instant) -> Option<Vec<SocketAddr>> {
        let mut state = self.lock();
        state.drop_expired(now);
        let needs_connection = state.queues.iter().any(|queue| !queue.is_empty())
            || state.probe_until.is_some_and(|until| now < until);
        if state.session.is_none() && !state.closing && needs_connection && !state.addrs.is_empty()
        {
            return Some(state.addrs.clone());
        }
        state.dialing = false;
        None
    }

    pub(super) fn begin_dial(&self, dial: u64) -> Result<Option<AcceptedDial>, Verdict> {
        self.lock().tie_break.begin_dial(dial)
    }

    pub(super) fn clear_failed_dial(&self, dial: u64) {
        self.lock().tie_break.clear_failed_dial(dial);
    }

    pub(super) fn record_failure(&self, reason: String) {
        self.lock().last_failure = Some(reason);
    }

    // ---- liveness -------------------------------------------------------------------------

    /// Decides whether to admit an incoming `session`, whose hello has arrived.
    pub(super) fn admit_accepted(&self, hello: &Hello, session: &Arc<Session>) -> Admission {
        let mut state = self.lock();
        if state.closing {
            return Admission::Refused(Verdict::Stale);
        }
        let verdict = state.tie_break.on_hello(session.peer.boot, hello.dial, hello.accepted);
        self.admit(&mut state, verdict, session)
    }

    /// Decides whether to admit a dialed `session`, whose hello reply has arrived.
    pub(super) fn admit_dialed(&self, dial: u64, session: &Arc<Session>) -> Admission {
        let mut state = self.lock();
        if state.closing {
            return Admission::Refused(Verdict::Stale);
        }
        let verdict = state.tie_break.on_reply(dial, session.peer.boot);
        self.admit(&mut state, verdict, session)
    }

    fn admit(&self, state: &mut PeerState, verdict: Verdict, session: &Arc<Session>) -> Admission {
        if verdict != Verdict::Accept {
            return Admission::Refused(verdict);
        }
        let boot = session.peer.boot;
        let replaced = state.session.take();
        if let Some(old) = &replaced {
            let certainty = if old.peer.boot == boot { Certainty::Silent } else { Certainty::Gone };
            self.mark_down(state, old, certainty, "a newer connection replaced it");
        } else if let Some((last_boot, reported)) = state.last_down
            && last_boot != boot
            && reported < Certainty::Gone
        {
            state.tie_break.record_boot_end(last_boot);
            self.announce_down(last_boot, Certainty::Gone, "it has restarted".to_owned());
        }
        state.last_down = None;
        state.last_failure = None;
        state.probe_until = None;
        state.session = Some(session.clone());
        if session.peer.role == Role::RenewalOnly {
            let dropped = state.refuse_queued(self.node);
            if dropped > 0 {
                tracing::warn!(peer = %self.node, dropped,
                    "dropped messages to a renewal-only node");
            }
        }
        match session.peer.role {
            // Joiners are short-lived and can be numerous, so log them at debug level only.
            Role::Joiner => tracing::debug!(peer = %self.node, "a peer without certificate is up"),
            role => tracing::info!(peer = %self.node, %boot, %role, "peer is up"),
        }
        self.announce(PeerEvent::Up(session.peer.clone()));
        Admission::Admitted { replaced }
    }

    /// Records the end of a session. Returns `true` if the caller should start dialing, to probe
    /// the peer or to send queued messages.
    pub(super) fn record_session_end(
        &self,
        session: &Session,
        certainty: Certainty,
        reason: &str,
    ) -> bool {
        let mut state = self.lock();
        if state.session.as_ref().is_none_or(|current| current.id != session.id) {
            return false;
        }
        state.session = None;
        state.tie_break.on_closed();
        self.mark_down(&mut state, session, certainty, reason);
        if certainty >= Certainty::Gone {
            state.tie_break.record_boot_end(session.peer.boot);
        } else {
            state.probe_until = Some(Instant::now() + PEER_IDLE_TIMEOUT);
        }
        !state.addrs.is_empty() && !state.closing
    }

    fn mark_down(
        &self,
        state: &mut PeerState,
        session: &Session,
        certainty: Certainty,
        reason: &str,
    ) {
        state.fail_sent(reason, |(sent_on, _)| sent_on == session.id);
        let boot = session.peer.boot;
        state.last_down = Some((boot, certainty));
        if session.peer.role != Role::Joiner {
            tracing::info!(peer = %self.node, %boot, ?certainty, reason, "peer is down");
        }
        self.announce_down(boot, certainty, reason.to_owned());
    }

    fn announce_down(&self, boot: BootId, certainty: Certainty, reason: String) {
        self.announce(PeerEvent::Down { node: self.node, boot, certainty, reason });
    }

    fn announce(&self, event: PeerEvent) {
        // Having no subscribers is fine: the current peers can be queried at any time.
        drop(self.events.send(event));
    }

    /// Drops the session when the link shuts down.
    pub(super) fn drop_session(&self) {
        drop(self.lock().session.take());
    }

    /// Stops accepting messages and fails all pending asks. Queued tells are still sent if there is
    /// a connection, unless `drop_queued` is set. Returns the current session.
    pub(super) fn close(&self, drop_queued: bool, reason: &str) -> Option<Arc<Session>> {
        let mut state = self.lock();
        state.closing = true;
        for (_, ask) in std::mem::take(&mut state.asks) {
            let outcome = match ask.sent {
                None => NotDelivered::Stopped(reason.to_owned()).into(),
                Some(_) => AskError::Unknown(reason.to_owned()),
            };
            ask.answer(Err(outcome));
        }
        if drop_queued || state.session.is_none() {
            let dropped: usize = state.queues.iter().map(VecDeque::len).sum();
            state.queues = [VecDeque::new(), VecDeque::new()];
            state.queue_bytes = 0;
            if dropped > 0 {
                tracing::warn!(peer = %self.node, dropped, reason, "queued messages dropped");
            }
        }
        state.session.clone()
    }
}

impl AskTracker for PeerCell {
    fn handle_deadline(&self, id: u64) -> DeadlineState {
        let mut state = self.lock();
        match state.asks.get(&id) {
            Some(PendingAsk { sent: None, .. }) => {
                state.asks.remove(&id);
                let reason = match (&state.session, &state.last_failure) {
                    (Some(_), _) => "it is not reading the data sent to it".to_owned(),
                    (None, Some(failure)) => failure.clone(),
                    (None, None) => "no connection before the deadline".to_owned(),
                };
                DeadlineState::NotSent(unreachable_error(self.node, reason).into())
            }
            _ => DeadlineState::Sent,
        }
    }

    fn abandon(&self, id: u64) {
        let mut state = self.lock();
        match state.asks.get_mut(&id) {
            Some(ask) if ask.sent.is_none() => ask.reply = None,
            _ => {
                state.asks.remove(&id);
            }
        }
    }
}

impl PeerState {
    fn enqueue(
        &mut self,
        node: NodeId,
        lane: Lane,
        queued: QueuedMessage,
    ) -> Result<bool, NotDelivered> {
        if self.closing {
            return Err(NotDelivered::Stopped(format!("the link to node {node}")));
        }
        if self.session.is_none() && self.addrs.is_empty() {
            return Err(unreachable_error(node, "it is not known and not connected".to_owned()));
        }
        if self.session.as_ref().is_some_and(|session| session.peer.role == Role::RenewalOnly) {
            return Err(renewal_only_error(node));
        }
        let cost = queued.envelope.cost_bytes();
        if self.is_full(cost) && self.session.is_none() {
            self.drop_expired(Instant::now());
        }
        if self.is_full(cost) {
            return Err(NotDelivered::MailboxFull(format!("the link to node {node}")));
        }
        self.queue_bytes += cost;
        self.queues[lane.index()].push_back(queued);
        match &self.session {
            Some(session) => {
                session.wake(lane);
                Ok(false)
            }
            None => Ok(!self.dialing),
        }
    }

    fn is_full(&self, cost: usize) -> bool {
        self.queue_bytes + cost > SEND_QUEUE_BYTES_MAX
            || self.queues.iter().map(VecDeque::len).sum::<usize>() >= SEND_QUEUE_MESSAGES_MAX
    }

    /// Drops all queued messages and fails the asks among them. Returns the number of tells.
    fn refuse_queued(&mut self, node: NodeId) -> usize {
        let queues = std::mem::take(&mut self.queues);
        self.queue_bytes = 0;
        let mut n_tells = 0;
        for queued in queues.into_iter().flatten() {
            match queued.ask {
                None => n_tells += 1,
                Some(id) => {
                    if let Some(ask) = self.asks.remove(&id) {
                        ask.answer(Err(renewal_only_error(node).into()));
                    }
                }
            }
        }
        n_tells
    }

    fn pop(&mut self, lane: Lane) -> Option<QueuedMessage> {
        let queued = self.queues[lane.index()].pop_front()?;
        self.queue_bytes -= queued.envelope.cost_bytes();
        Some(queued)
    }

    /// Drops queued messages whose deadline has passed and returns the number of tells among them.
    /// The future that waits for an ask reports the ask's outcome itself.
    fn drop_expired(&mut self, now: Instant) -> usize {
        let asks = &self.asks;
        let mut freed_bytes = 0;
        let mut n_tells = 0;
        for queue in &mut self.queues {
            queue.retain(|queued| {
                let withdrawn = queued.ask.is_some_and(|id| !asks.contains_key(&id));
                let keep = queued.deadline > now && !withdrawn;
                if !keep {
                    freed_bytes += queued.envelope.cost_bytes();
                    n_tells += usize::from(queued.ask.is_none());
                }
                keep
            });
        }
        self.queue_bytes -= freed_bytes;
        n_tells
    }

    fn fail_sent(&mut self, reason: &str, is_lost: impl Fn((u64, Lane)) -> bool) {
        let lost: Vec<u64> = self
            .asks
            .iter()
            .filter(|(_, ask)| ask.sent.is_some_and(&is_lost))
            .map(|(id, _)| *id)
            .collect();
        for ask in lost.into_iter().filter_map(|id| self.asks.remove(&id)) {
            ask.answer(Err(AskError::Unknown(reason.to_owned())));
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

/// The error for messages to a renewal-only peer. Its certificate is from a retiring CA whose key
/// may have leaked, so we answer its asks to let it renew, but send it nothing else.
fn renewal_only_error(node: NodeId) -> NotDelivered {
    let reason = "its certificate is of the CA that was replaced; it has to renew it first";
    unreachable_error(node, reason.to_owned())
}

pub(super) fn unreachable_error(node: NodeId, reason: String) -> NotDelivered {
    NotDelivered::Unreachable { node: node.to_string(), reason }
}
