//! State shared by all tasks of a link, and the background tasks that are not tied to a lane.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use gantry_wire::{BootId, Envelope, NodeId, NotDelivered, Role};
use parking_lot::{Mutex, RwLock};
use quinn::{ConnectionError, Endpoint};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, broadcast};
use tokio::time::{Instant, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::admission::AdmissionControl;
use super::cell::{PeerCell, unreachable_error};
use super::close_code::CloseCode;
use super::handshake::{DialError, Rejection, dial};
use super::inbound_asks::InboundAsks;
use super::lane::{accept_lanes, dial_lane};
use super::pacing::with_jitter;
use super::session::Session;
use super::slots::{Claim, Slot, SlotPool, claims_for_addr};
use super::socket::{Purpose, transport_config};
use super::tasks::Tasks;
use super::tcp::{Dialer, Listeners};
use super::tls::Tls;
use super::transfers::Transfers;
use crate::bulk::{Acceptors, RateLimiter};
use crate::contract::{Certainty, Inbound, Peer, PeerEvent};
use crate::frame::{FRAME_BYTES_MAX, Lane, UNAUTHENTICATED_FRAME_BYTES_MAX};
use crate::identity::ClusterUuid;
use crate::limits::{
    BACKOFF_INITIAL, BACKOFF_MAX, BULK_OPEN_MAX, FRAME_OVERHEAD_BYTES_MAX, JOINER_SESSION_TIMEOUT,
    PEER_IDLE_TIMEOUT, PeerLimits, SWEEP_INTERVAL,
};

/// Timeout for reading the data that arrived before a connection was lost.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// The shared part of a link.
pub(super) struct Hub {
    pub(super) node: NodeId,
    pub(super) boot: BootId,
    /// `None` for a joiner.
    pub(super) cluster: Option<ClusterUuid>,
    pub(super) inbound: Arc<dyn Inbound>,
    pub(super) events: broadcast::Sender<PeerEvent>,
    pub(super) stop: CancellationToken,
    control_kinds: Vec<String>,
    frame_bytes_max: usize,
    /// Spawns and tracks all tasks of this link.
    pub(super) tasks: Arc<Tasks>,
    endpoint: Mutex<Option<Endpoint>>,
    tls: Mutex<Arc<Tls>>,
    cells: RwLock<BTreeMap<NodeId, Arc<PeerCell>>>,
    closed: AtomicBool,
    last_session: AtomicU64,
    last_dial: AtomicU64,
    pub(super) admission: AdmissionControl,
    admins: SlotPool,
    viewers: SlotPool,
    joiners: SlotPool,
    /// See [`QuicLink::refuse_revoked`](super::QuicLink::refuse_revoked).
    pub(super) revoked: Mutex<BTreeMap<Uuid, u64>>,
    pub(super) is_refused_as_revoked: AtomicBool,
    pub(super) acceptors: Acceptors,
    pub(super) bulk_limiter: Arc<RateLimiter>,
    bulk_permits: Arc<Semaphore>,
    pub(super) transfers: Transfers,
    pub(super) tcp_listeners: Listeners,
    pub(super) tcp_dialer: Dialer,
}

/// The arguments of [`Hub::new`].
pub(super) struct HubParts {
    pub(super) node: NodeId,
    pub(super) boot: BootId,
    pub(super) cluster: Option<ClusterUuid>,
    pub(super) inbound: Arc<dyn Inbound>,
    pub(super) events: broadcast::Sender<PeerEvent>,
    pub(super) control_kinds: Vec<String>,
    pub(super) tasks: Arc<Tasks>,
    pub(super) endpoint: Endpoint,
    pub(super) tls: Tls,
    pub(super) limits: PeerLimits,
}

impl Hub {
    pub(super) fn new(parts: HubParts) -> Self {
        // Nodes close the stream of an unauthenticated peer that sends a larger frame.
        let frame_bytes_max = match parts.cluster {
            Some(_) => FRAME_BYTES_MAX,
            None => UNAUTHENTICATED_FRAME_BYTES_MAX,
        };
        Self {
            node: parts.node,
            boot: parts.boot,
            cluster: parts.cluster,
            inbound: parts.inbound,
            events: parts.events,
            stop: CancellationToken::new(),
            control_kinds: parts.control_kinds,
            frame_bytes_max,
            tasks: parts.tasks,
            endpoint: Mutex::new(Some(parts.endpoint)),
            tls: Mutex::new(Arc::new(parts.tls)),
            cells: RwLock::new(BTreeMap::new()),
            closed: AtomicBool::new(false),
            last_session: AtomicU64::new(0),
            last_dial: AtomicU64::new(0),
            admission: AdmissionControl::new(parts.limits.handshakes),
            admins: SlotPool::new(parts.limits.admins),
            viewers: SlotPool::new(parts.limits.viewers),
            joiners: SlotPool::new(parts.limits.joiners),
            revoked: Mutex::default(),
            is_refused_as_revoked: AtomicBool::new(false),
            acceptors: Acceptors::default(),
            bulk_limiter: Arc::new(RateLimiter::new()),
            bulk_permits: Arc::new(Semaphore::new(BULK_OPEN_MAX)),
            transfers: Transfers::default(),
            tcp_listeners: Listeners::default(),
            tcp_dialer: Dialer::default(),
        }
    }

    // ---- parts ----------------------------------------------------------------------------

    pub(super) fn endpoint(&self) -> Option<Endpoint> {
        self.endpoint.lock().clone()
    }

    /// Releases the socket during shutdown, so that remaining references to the link do not keep
    /// the port bound.
    pub(super) fn release_socket(&self) {
        drop(self.endpoint.lock().take());
        for cell in self.all_cells() {
            cell.drop_session();
        }
        self.transfers.close("the link has ended");
    }

    /// Returns the configuration for a new dial and the TLS settings that it is based on.
    pub(super) fn client_config(&self, purpose: Purpose) -> (quinn::ClientConfig, Arc<Tls>) {
        let tls = self.tls();
        let mut config = quinn::ClientConfig::new(tls.client.clone());
        config.transport_config(transport_config(purpose));
        (config, tls)
    }

    /// The current TLS settings.
    pub(super) fn tls(&self) -> Arc<Tls> {
        self.tls.lock().clone()
    }

    /// Replaces the TLS settings for future handshakes.
    pub(super) fn replace_tls(&self, tls: Arc<Tls>) {
        if let (Some(endpoint), Some(server)) = (self.endpoint(), &tls.server) {
            endpoint.set_server_config(Some(server_config(server.clone())));
        }
        *self.tls.lock() = tls;
    }

    pub(super) fn next_session(&self) -> u64 {
        self.last_session.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(super) fn next_dial(&self) -> u64 {
        self.last_dial.fetch_add(1, Ordering::Relaxed) + 1
    }

    // ---- cells ----------------------------------------------------------------------------

    pub(super) fn cell(&self, node: NodeId) -> Option<Arc<PeerCell>> {
        self.cells.read().get(&node).cloned()
    }

    pub(super) fn get_or_create_cell(&self, node: NodeId) -> Arc<PeerCell> {
        if let Some(cell) = self.cell(node) {
            return cell;
        }
        let mut cells = self.cells.write();
        let make = || PeerCell::new(node, self.node, self.boot, self.events.clone());
        cells.entry(node).or_insert_with(|| Arc::new(make())).clone()
    }

    /// Sets the addresses of a node.
    pub(super) fn set_addrs(&self, node: NodeId, addrs: Vec<SocketAddr>) {
        self.admission.set_node_addrs(node, &addrs);
        self.get_or_create_cell(node).set_addrs(addrs);
    }

    pub(super) fn all_cells(&self) -> Vec<Arc<PeerCell>> {
        let cells = self.cells.read();
        cells.values().cloned().collect()
    }

    pub(super) fn forget(&self, node: NodeId) -> Option<Arc<PeerCell>> {
        self.admission.set_node_addrs(node, &[]);
        self.cells.write().remove(&node)
    }

    /// Removes the unused cell of a peer whose id is temporary. A node's cell is kept, because the
    /// node's next boot proves that the previous one is gone.
    pub(super) fn remove_if_temporary(&self, cell: &PeerCell, role: Role) {
        let is_node = matches!(role, Role::Candidate | Role::Node | Role::RenewalOnly);
        let mut cells = self.cells.write();
        if !is_node && cell.is_unused() {
            cells.remove(&cell.node);
        }
    }

    pub(super) fn peers(&self) -> Vec<Peer> {
        self.sessions().iter().map(|session| session.peer.clone()).collect()
    }

    pub(super) fn sessions(&self) -> Vec<Arc<Session>> {
        self.all_cells().into_iter().filter_map(|cell| cell.session()).collect()
    }

    // ---- sending --------------------------------------------------------------------------

    /// Selects the cell and the lane for a message.
    pub(super) fn route(
        &self,
        to: NodeId,
        envelope: &Envelope,
    ) -> Result<(Arc<PeerCell>, Lane), NotDelivered> {
        if self.closed.load(Ordering::Acquire) {
            return Err(NotDelivered::Stopped("the link is closed".to_owned()));
        }
        let bytes = envelope.body.len() + FRAME_OVERHEAD_BYTES_MAX;
        if bytes > self.frame_bytes_max {
            return Err(NotDelivered::TooLarge { bytes, bytes_max: self.frame_bytes_max });
        }
        let unknown = || unreachable_error(to, "it is not known and not connected".to_owned());
        let cell = self.cell(to).ok_or_else(unknown)?;
        Ok((cell, Lane::for_envelope(envelope, &self.control_kinds)))
    }

    /// Starts a task that dials a peer until it is connected or no connection is needed any more.
    pub(super) fn ensure_dialing(self: &Arc<Self>, cell: &Arc<PeerCell>) {
        if cell.claim_dialing() {
            let hub = self.clone();
            let cell = cell.clone();
            self.tasks.supervise("dial", move || keep_dialing(hub.clone(), cell.clone()));
        }
    }

    // ---- sessions -------------------------------------------------------------------------

    /// Starts the tasks of a newly admitted session. Must run on the network thread.
    pub(super) fn begin_session(
        self: &Arc<Self>,
        cell: &Arc<PeerCell>,
        session: &Arc<Session>,
        replaced: Option<&Session>,
        dialed: bool,
    ) {
        if let Some(old) = replaced {
            // Stop the old session before reading from the new one, to preserve message order.
            old.stop.cancel();
            old.connection.close(CloseCode::Superseded.number(), b"a newer connection is used");
        }
        let hub = self.clone();
        let cell = cell.clone();
        let session = session.clone();
        if dialed {
            for lane in Lane::ALL {
                let task = dial_lane(hub.clone(), cell.clone(), session.clone(), lane);
                self.tasks.spawn(session.tasks.track_future(task));
            }
        } else {
            let task = accept_lanes(hub.clone(), cell.clone(), session.clone());
            self.tasks.spawn(session.tasks.track_future(task));
        }
        if let Some((code, message)) = self.recheck_credentials(&session.connection, &session.tls) {
            session.connection.close(code.number(), message.as_bytes());
        } else if matches!(session.peer.role, Role::Candidate | Role::Node) {
            // A handshake can outlast a renewal. The peer would then grant only the rights of the
            // old certificate, which may be revoked, for as long as the connection lives.
            self.close_if_certificate_is_old(&session);
        }
        self.tasks.spawn(watch_session(hub, cell, session));
    }

    /// Acquires a slot from the pool for the peer's role. Nodes need no slot, because the number of
    /// issued certificates bounds them.
    pub(super) fn acquire_slot(&self, peer: &Peer) -> Result<Option<Slot>, Rejection> {
        let claims = [Claim::Certificate(peer.certificate.subject)];
        let slot = match peer.role {
            Role::Candidate | Role::Node | Role::RenewalOnly => return Ok(None),
            Role::Admin => self.admins.try_acquire(&claims),
            Role::Reader | Role::Console => self.viewers.try_acquire(&claims),
            Role::Joiner => self.joiners.try_acquire(&claims_for_addr(peer.addr.ip())),
        };
        let reason = || format!("too many peers of role {} are connected", peer.role);
        slot.map(Some).ok_or_else(|| Rejection(CloseCode::TooBusy, reason()))
    }

    /// Acquires a permit for an inbound transfer.
    pub(super) fn try_acquire_bulk_permit(&self) -> Option<OwnedSemaphorePermit> {
        self.bulk_permits.clone().try_acquire_owned().ok()
    }

    pub(super) fn set_closed(&self) -> bool {
        !self.closed.swap(true, Ordering::AcqRel)
    }
}

pub(super) fn server_config(
    tls: Arc<quinn::crypto::rustls::QuicServerConfig>,
) -> quinn::ServerConfig {
    let mut config = quinn::ServerConfig::with_crypto(tls);
    config.transport_config(transport_config(Purpose::Transfer));
    config
}

async fn keep_dialing(hub: Arc<Hub>, cell: Arc<PeerCell>) {
    let mut backoff = BACKOFF_INITIAL;
    while cell.next_dial_targets(Instant::now()).is_some() {
        hub.admission.wait_to_dial(cell.node).await;
        // The peer may have connected meanwhile.
        let Some(addrs) = cell.next_dial_targets(Instant::now()) else { return };
        if let Err(error) = dial_any(&hub, &addrs, Some(cell.node)).await {
            let reason = error.format_with_cause();
            tracing::debug!(peer = %cell.node, reason, "dial failed");
            cell.record_failure(reason);
            sleep(with_jitter(backoff, hub.boot, cell.node)).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }
}

/// Dials each address until one answers.
pub(super) async fn dial_any(
    hub: &Arc<Hub>,
    addrs: &[SocketAddr],
    expected: Option<NodeId>,
) -> Result<Arc<Session>, DialError> {
    let mut failure = DialError::NoAddress;
    for addr in addrs {
        match dial(hub, *addr, expected).await {
            Ok(session) => return Ok(session),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Waits for a session to end and reports the peer as down.
async fn watch_session(hub: Arc<Hub>, cell: Arc<PeerCell>, session: Arc<Session>) {
    let cause = tokio::select! {
        biased;
        cause = session.connection.closed() => cause,
        () = InboundAsks::watch_deadlines(session.clone()) => ConnectionError::LocallyClosed,
        () = wait_for_joiner_timeout(session.peer.role) => {
            session.connection.close(CloseCode::TooBusy.number(), b"joining took too long");
            ConnectionError::LocallyClosed
        }
    };
    hub.record_close(&cause);
    session.tasks.close();
    // Process the replies that arrived before the connection ended.
    drop(timeout(DRAIN_TIMEOUT, session.tasks.wait()).await);
    session.stop.cancel();
    let (certainty, reason) =
        classify_disconnect(&cause, session.goodbye_seen.load(Ordering::Relaxed));
    if cell.record_session_end(&session, certainty, &reason) {
        hub.ensure_dialing(&cell);
    }
    hub.remove_if_temporary(&cell, session.peer.role);
}

/// Completes when a joiner has been connected for too long. Never completes for other roles.
async fn wait_for_joiner_timeout(role: Role) {
    match role {
        Role::Joiner => sleep(JOINER_SESSION_TIMEOUT).await,
        _ => std::future::pending().await,
    }
}

/// Derives from a connection's end how certain it is that the peer's process is gone, and why.
fn classify_disconnect(cause: &ConnectionError, goodbye_seen: bool) -> (Certainty, String) {
    let close_message =
        |close: &quinn::ApplicationClose| String::from_utf8_lossy(&close.reason).into_owned();
    match cause {
        ConnectionError::ApplicationClosed(close)
            if CloseCode::from_number(close.error_code) == Some(CloseCode::Goodbye) =>
        {
            (Certainty::Gone, "it disconnected normally".to_owned())
        }
        _ if goodbye_seen => (Certainty::Gone, "it disconnected normally".to_owned()),
        ConnectionError::ApplicationClosed(close) => {
            (Certainty::Silent, describe_close(&close_message(close)))
        }
        ConnectionError::TimedOut => (
            Certainty::Silent,
            format!("nothing was received from it for {} ms", PEER_IDLE_TIMEOUT.as_millis()),
        ),
        // A live process that has dropped the connection also answers with a reset, so this proves
        // nothing. The next hello shows whether the peer restarted.
        ConnectionError::Reset => {
            (Certainty::Silent, "it does not know the connection any more".to_owned())
        }
        other => (Certainty::Silent, other.to_string()),
    }
}

fn describe_close(reason: &str) -> String {
    if reason.is_empty() {
        "it closed the connection".to_owned()
    } else {
        format!("it closed the connection: {reason}")
    }
}

/// Periodically discards expired messages and abandoned asks.
pub(super) async fn sweep(hub: Arc<Hub>) {
    let mut ticks = interval(SWEEP_INTERVAL);
    loop {
        ticks.tick().await;
        let now = Instant::now();
        for cell in hub.all_cells() {
            cell.sweep(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_goodbye_proves_that_a_process_is_gone() {
        let timed_out = ConnectionError::TimedOut;
        assert_eq!(classify_disconnect(&timed_out, false).0, Certainty::Silent);
        assert_eq!(classify_disconnect(&ConnectionError::Reset, false).0, Certainty::Silent);
        assert_eq!(classify_disconnect(&timed_out, true).0, Certainty::Gone);
    }
}
