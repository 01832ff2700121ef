//! [`QuicLink`]: startup, shutdown and its implementation of [`Link`].

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_wire::{BootId, Envelope, NodeId, NotDelivered};
use tokio::runtime::Handle;
use tokio::sync::{broadcast, oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};

use super::admission::accept_loop;
use super::bulk;
use super::close_code::CloseCode;
use super::handshake::DialError;
use super::hub::{Hub, HubParts, dial_any, server_config, sweep};
use super::renewal::peer_cert_chain;
use super::session::Session;
use super::socket::{bind, endpoint_config};
use super::tasks::{LinkRuntime, Tasks};
use super::tls::{Tls, TlsError};
use crate::ask::{AskResult, WaitingAsk, deadline_of};
use crate::bulk::{BulkAcceptor, BulkError, BulkOpen, BulkRate, BulkStream};
use crate::contract::{Inbound, Link, Peer, PeerEvent, PeerTraffic};
use crate::frame::Lane;
use crate::hello::derive_node_id;
use crate::identity::{
    ClusterUuid, Credentials, EndpointKeys, Fingerprint, IdentityError, JoinToken, Trust,
};
use crate::limits::{EVENTS_BUFFERED, PeerLimits};
use crate::responder::Responder;

const THREAD_NAME: &str = "gantry-net";

/// How long to wait for the `CONNECTION_CLOSE` packets to be sent after the goodbye has arrived.
/// QUIC would linger for three probe timeouts (90 to 450 ms) in case they are lost, which would
/// delay the exit of every command. With a lower value, a busy machine does not send them at all.
const CLOSE_LINGER: Duration = Duration::from_millis(20);

/// The identity of this end of a link, and the CAs that it trusts.
#[derive(Clone, Debug)]
pub enum LinkIdentity {
    /// A node, an admin or a reader of a cluster.
    Certified {
        /// The private key and certificate chain.
        credentials: Credentials,
        /// The trusted CAs.
        trust: Trust,
    },
    /// A machine without a certificate, which may only present a join token.
    Joiner {
        /// The fingerprint of the CA that the token names.
        authority: Fingerprint,
    },
}

impl LinkIdentity {
    /// Creates an identity that trusts the CA in its own chain.
    #[must_use]
    pub fn certified(credentials: Credentials) -> Self {
        let trust = Trust::from_credentials(&credentials);
        Self::Certified { credentials, trust }
    }

    /// Creates the identity for joining a cluster with `token`.
    #[must_use]
    pub fn joiner(token: &JoinToken) -> Self {
        Self::Joiner { authority: token.authority }
    }

    /// The id under which peers will know this end.
    pub(super) fn node_id(&self, boot: BootId) -> NodeId {
        match self {
            Self::Certified { credentials, .. } if credentials.name().is_node() => {
                credentials.name().node()
            }
            Self::Certified { credentials, .. } => {
                derive_node_id(credentials.chain().first().map(AsRef::as_ref), boot)
            }
            Self::Joiner { .. } => derive_node_id(None, boot),
        }
    }

    fn cluster(&self) -> Option<ClusterUuid> {
        match self {
            Self::Certified { trust, .. } => Some(trust.cluster),
            Self::Joiner { .. } => None,
        }
    }
}

/// Configuration of a [`QuicLink`].
pub struct QuicConfig {
    /// The address to bind. Port 0 picks a free port.
    pub bind: SocketAddr,
    /// The identity of this end. Only nodes accept connections.
    pub identity: LinkIdentity,
    /// The boot id of this process.
    pub boot: BootId,
    /// The QUIC endpoint's keys, which a node keeps across restarts.
    pub keys: EndpointKeys,
    /// Kinds of actors (first segment of the path) whose messages take the control lane.
    pub control_kinds: Vec<String>,
    /// The handler for incoming messages.
    pub inbound: Arc<dyn Inbound>,
    /// A single-threaded runtime that is never blocked. Messages for actors on the same runtime
    /// need no thread switch. With `None`, the link starts its own thread.
    pub runtime: Option<Handle>,
    /// Limits on concurrent handshakes and clients.
    pub limits: PeerLimits,
}

/// Why a link could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The address cannot be bound.
    #[error("cannot bind {addr}")]
    Bind {
        /// The requested address.
        addr: SocketAddr,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The network thread cannot be started.
    #[error("cannot start the network thread")]
    Thread(#[source] std::io::Error),
    /// The identity cannot be used.
    #[error("cannot use the identity")]
    Tls(#[from] TlsError),
    /// The keys for a client's endpoint cannot be generated.
    #[error("cannot make keys for the endpoint")]
    Keys(#[source] IdentityError),
}

/// An [`Inbound`] that refuses every message, for clients that only send.
#[derive(Clone, Copy, Debug, Default)]
pub struct RefuseInbound;

impl Inbound for RefuseInbound {
    fn tell(&self, _from: &Peer, envelope: Envelope) -> Result<(), NotDelivered> {
        Err(NotDelivered::NoSuchActor(envelope.to.to_string()))
    }

    fn ask(&self, _from: &Peer, envelope: Envelope, answer: Responder) {
        answer.refuse(NotDelivered::NoSuchActor(envelope.to.to_string()));
    }
}

/// A link over QUIC. Dropping it without [`Link::close`] aborts it without a goodbye.
pub struct QuicLink {
    hub: Arc<Hub>,
    local_addr: SocketAddr,
    /// Becomes `true` when all tasks have ended and the port is free.
    ended: watch::Receiver<bool>,
}

impl QuicLink {
    /// Binds the socket and starts the link, on its own thread unless `config` names a runtime.
    ///
    /// # Errors
    /// [`StartError::Bind`] if the address cannot be bound, [`StartError::Tls`] if the identity is
    /// unusable, and [`StartError::Thread`] if the network thread cannot be started.
    pub fn start(config: QuicConfig) -> Result<Self, StartError> {
        let tls = Tls::new(&config.identity)?;
        let bind_error = |source| StartError::Bind { addr: config.bind, source };
        let socket = bind(config.bind).map_err(bind_error)?;
        let local_addr = socket.local_addr().map_err(bind_error)?;
        let (ended_tx, ended) = watch::channel(false);
        let hub = match config.runtime.clone() {
            Some(handle) => {
                let hub = {
                    let _entered = handle.enter();
                    make_hub(config, tls, socket, handle.clone())?
                };
                drop(handle.spawn(run_until_stopped(hub.clone(), ended_tx)));
                hub
            }
            None => start_thread(config, tls, socket, ended_tx)?,
        };
        Ok(Self { hub, local_addr, ended })
    }

    /// Starts a link for a command or a joiner. It uses a free port and fresh endpoint keys, and
    /// accepts no connections.
    ///
    /// # Errors
    /// [`StartError::Keys`] if key generation fails; otherwise as for [`QuicLink::start`].
    pub fn client(
        identity: LinkIdentity,
        boot: BootId,
        inbound: Arc<dyn Inbound>,
    ) -> Result<Self, StartError> {
        let keys = EndpointKeys::generate().map_err(StartError::Keys)?;
        let start = |ip| {
            Self::start(QuicConfig {
                bind: SocketAddr::new(ip, 0),
                identity: identity.clone(),
                boot,
                keys: keys.clone(),
                control_kinds: Vec::new(),
                inbound: inbound.clone(),
                runtime: None,
                limits: PeerLimits::default(),
            })
        };
        match start(Ipv6Addr::UNSPECIFIED.into()) {
            // Fall back on machines without IPv6.
            Err(StartError::Bind { .. }) => start(Ipv4Addr::UNSPECIFIED.into()),
            other => other,
        }
    }

    /// The address to which the socket is bound.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Tries the addresses in order, connects to the first cluster node that answers, and records
    /// that node's address. For callers that know addresses but no node ids.
    ///
    /// # Errors
    /// The [`DialError`] of the last address if no node of the cluster answers.
    pub fn connect(&self, addrs: Vec<SocketAddr>) -> BoxFuture<'static, Result<Peer, DialError>> {
        self.connect_as(None, addrs)
    }

    /// Like [`QuicLink::connect`], but accepts only `node`.
    ///
    /// # Errors
    /// The [`DialError`] of the last address if `node` answers at none of them.
    pub fn connect_to(
        &self,
        node: NodeId,
        addrs: Vec<SocketAddr>,
    ) -> BoxFuture<'static, Result<Peer, DialError>> {
        self.connect_as(Some(node), addrs)
    }

    fn connect_as(
        &self,
        expected: Option<NodeId>,
        addrs: Vec<SocketAddr>,
    ) -> BoxFuture<'static, Result<Peer, DialError>> {
        let hub = self.hub.clone();
        let dialing = self.hub.tasks.handle().spawn(async move {
            let session = dial_any(&hub, &addrs, expected).await?;
            hub.set_addrs(session.peer.node, vec![session.peer.addr]);
            Ok(session.peer.clone())
        });
        async move { dialing.await.unwrap_or(Err(DialError::Closed)) }.boxed()
    }

    /// The certificate chain (DER, leaf first) that a node presented. Empty if the node is not
    /// connected.
    #[must_use]
    pub fn peer_chain(&self, node: NodeId) -> Vec<Vec<u8>> {
        let session = self.hub.cell(node).and_then(|cell| cell.session());
        let chain =
            session.and_then(|session| peer_cert_chain(&session.connection)).unwrap_or_default();
        chain.iter().map(|der| der.to_vec()).collect()
    }

    /// Stops immediately without a goodbye, as if the process had been killed. Peers notice through
    /// the idle timeout or the next boot. The future completes when the port is free.
    pub fn abort(&self) -> BoxFuture<'static, ()> {
        self.hub.set_closed();
        for cell in self.hub.all_cells() {
            drop(cell.close(true, "the link was aborted"));
        }
        self.hub.stop.cancel();
        wait_until_ended(self.ended.clone()).boxed()
    }

    pub(super) fn hub(&self) -> &Arc<Hub> {
        &self.hub
    }
}

/// Starts a dedicated thread for the link.
fn start_thread(
    config: QuicConfig,
    tls: Tls,
    socket: std::net::UdpSocket,
    ended_tx: watch::Sender<bool>,
) -> Result<Arc<Hub>, StartError> {
    let (started_tx, started_rx) = mpsc::sync_channel(1);
    let run = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = match runtime {
            Ok(runtime) => runtime,
            Err(error) => return drop(started_tx.send(Err(StartError::Thread(error)))),
        };
        let hub = {
            let _entered = runtime.enter();
            make_hub(config, tls, socket, runtime.handle().clone())
        };
        match hub {
            Ok(hub) => {
                drop(started_tx.send(Ok(hub.clone())));
                runtime.block_on(run_until_stopped(hub, ended_tx));
            }
            Err(error) => drop(started_tx.send(Err(error))),
        }
    };
    let thread = std::thread::Builder::new().name(THREAD_NAME.to_owned());
    drop(thread.spawn(run).map_err(StartError::Thread)?);
    let gone = |_| StartError::Thread(std::io::Error::other("it ended at once"));
    started_rx.recv().map_err(gone)?
}

/// Waits for the stop signal, shuts the link down and reports when the port is free.
async fn run_until_stopped(hub: Arc<Hub>, ended_tx: watch::Sender<bool>) {
    hub.stop.cancelled().await;
    hub.release_socket();
    hub.tasks.shutdown().await;
    ended_tx.send_replace(true);
}

fn make_hub(
    config: QuicConfig,
    tls: Tls,
    socket: std::net::UdpSocket,
    handle: Handle,
) -> Result<Arc<Hub>, StartError> {
    let tasks = Tasks::new(handle);
    let server = tls.server.clone().map(server_config);
    let listens = server.is_some();
    let endpoint = quinn::Endpoint::new(
        endpoint_config(&config.keys),
        server,
        socket,
        Arc::new(LinkRuntime(tasks.clone())),
    )
    .map_err(|source| StartError::Bind { addr: config.bind, source })?;
    let (events, _) = broadcast::channel(EVENTS_BUFFERED);
    let hub = Arc::new(Hub::new(HubParts {
        node: config.identity.node_id(config.boot),
        boot: config.boot,
        cluster: config.identity.cluster(),
        inbound: config.inbound,
        events,
        control_kinds: config.control_kinds,
        tasks,
        endpoint: endpoint.clone(),
        tls,
        limits: config.limits,
    }));
    if listens {
        let own_hub = hub.clone();
        hub.tasks.supervise("accept", move || accept_loop(own_hub.clone(), endpoint.clone()));
    }
    let own_hub = hub.clone();
    hub.tasks.supervise("sweep", move || sweep(own_hub.clone()));
    Ok(hub)
}

async fn wait_until_ended(mut ended: watch::Receiver<bool>) {
    // An error means that the thread has exited, which is just as good.
    drop(ended.wait_for(|ended| *ended).await);
}

impl Link for QuicLink {
    fn this_node(&self) -> NodeId {
        self.hub.node
    }

    fn boot(&self) -> BootId {
        self.hub.boot
    }

    fn add_peer(&self, node: NodeId, addrs: Vec<SocketAddr>) {
        if node != self.hub.node {
            self.hub.set_addrs(node, addrs);
        }
    }

    fn remove_peer(&self, node: NodeId) {
        let Some(cell) = self.hub.forget(node) else { return };
        if let Some(session) = cell.close(true, "the peer was forgotten") {
            session.connection.close(CloseCode::Forgotten.number(), b"you were forgotten");
        }
    }

    fn set_preferred_peers(&self, nodes: BTreeSet<NodeId>) {
        self.hub.admission.set_preferred(nodes);
    }

    fn tell(&self, to: NodeId, envelope: Envelope) -> Result<(), NotDelivered> {
        let deadline = deadline_of(&envelope, Instant::now());
        let (cell, lane) = self.hub.route(to, &envelope)?;
        if cell.enqueue_tell(lane, envelope, deadline)? {
            self.hub.ensure_dialing(&cell);
        }
        Ok(())
    }

    fn ask(&self, to: NodeId, envelope: Envelope) -> BoxFuture<'static, AskResult> {
        // Queue now rather than at the first poll, so that messages are sent in call order.
        match self.begin_ask(to, envelope) {
            Ok(waiting) => waiting.wait_for_outcome().boxed(),
            Err(error) => std::future::ready(Err(error.into())).boxed(),
        }
    }

    fn events(&self) -> broadcast::Receiver<PeerEvent> {
        self.hub.events.subscribe()
    }

    fn peers(&self) -> Vec<Peer> {
        self.hub.peers()
    }

    fn is_connected(&self, to: NodeId) -> bool {
        self.hub.cell(to).is_some_and(|cell| cell.session().is_some())
    }

    fn traffic(&self) -> Vec<PeerTraffic> {
        self.hub.sessions().iter().map(|session| session.traffic()).collect()
    }

    fn open_bulk(
        &self,
        to: NodeId,
        open: BulkOpen,
    ) -> BoxFuture<'static, Result<BulkStream, BulkError>> {
        let (result_tx, result_rx) = oneshot::channel();
        let hub = self.hub.clone();
        self.hub.tasks.spawn(async move {
            // If the caller has gone, the stream is dropped, which aborts the transfer.
            drop(result_tx.send(bulk::open(hub, to, open).await));
        });
        let node = to.to_string();
        let link_closed =
            move |_| Err(BulkError::Unreachable { node, reason: "the link is closed".to_owned() });
        async move { result_rx.await.unwrap_or_else(link_closed) }.boxed()
    }

    fn accept_bulk(&self, kind: &str, acceptor: Arc<dyn BulkAcceptor>) {
        self.hub.acceptors.set(kind, acceptor);
    }

    fn set_bulk_rate(&self, rate: Option<BulkRate>) {
        self.hub.bulk_limiter.set(rate);
    }

    fn close(&self, grace: Duration) -> BoxFuture<'static, ()> {
        let hub = self.hub.clone();
        let ended = self.ended.clone();
        if hub.set_closed() {
            let goodbye = close_gracefully(hub.clone(), grace);
            let stop = hub.stop.clone();
            hub.tasks.spawn(async move {
                goodbye.await;
                stop.cancel();
            });
        }
        wait_until_ended(ended).boxed()
    }
}

impl QuicLink {
    fn begin_ask(&self, to: NodeId, envelope: Envelope) -> Result<WaitingAsk, NotDelivered> {
        let deadline = deadline_of(&envelope, Instant::now());
        let (cell, lane) = self.hub.route(to, &envelope)?;
        let (id, wait_for_outcome, needs_dial) = cell.enqueue_ask(lane, envelope, deadline)?;
        if needs_dial {
            self.hub.ensure_dialing(&cell);
        }
        Ok(WaitingAsk { tracker: cell, id, wait_for_outcome, deadline })
    }
}

impl Drop for QuicLink {
    fn drop(&mut self) {
        drop(self.abort());
    }
}

/// Flushes queued messages, sends a goodbye to each peer and waits up to `grace` for it to arrive.
async fn close_gracefully(hub: Arc<Hub>, grace: Duration) {
    let until = Instant::now() + grace;
    let mut sessions: Vec<Arc<Session>> = Vec::new();
    for cell in hub.all_cells() {
        if let Some(session) = cell.close(false, "the link is closing") {
            for lane in Lane::ALL {
                session.wake(lane);
            }
            sessions.push(session);
        }
    }
    let n_lanes = u32::try_from(Lane::ALL.len()).expect("two");
    for session in &sessions {
        let arrived = async {
            tokio::select! {
                biased;
                permits = session.goodbyes_sent.acquire_many(n_lanes) => drop(permits),
                cause = session.connection.closed() => drop(cause),
            }
        };
        if timeout_at(until, arrived).await.is_err() {
            tracing::warn!(peer = %session.peer.node, "goodbye was not acknowledged in time");
        }
    }
    hub.transfers.close("the link is closing");
    let Some(endpoint) = hub.endpoint() else { return };
    endpoint.close(CloseCode::Goodbye.number(), b"goodbye");
    let linger = until.saturating_duration_since(Instant::now()).min(CLOSE_LINGER);
    // A peer that misses the close packet still has the goodbye frame and will time out.
    let closed = async {
        if endpoint.open_connections() > sessions.len() {
            endpoint.wait_idle().await;
        } else {
            wait_for_close_packets(&sessions).await;
        }
    };
    drop(timeout(linger, closed).await);
}

/// Waits until each session has sent its `CONNECTION_CLOSE`. The connection drivers are tasks on
/// this thread that are already woken, so yielding is enough.
async fn wait_for_close_packets(sessions: &[Arc<Session>]) {
    for Session { connection, .. } in sessions.iter().map(Arc::as_ref) {
        // Nothing is sent to a peer that closed the connection first.
        let closed_locally =
            || connection.close_reason() == Some(quinn::ConnectionError::LocallyClosed);
        while closed_locally() && connection.stats().frame_tx.connection_close == 0 {
            tokio::task::yield_now().await;
        }
    }
    // A packet is sent in the poll that builds it, or in the next one if the socket was full.
    tokio::task::yield_now().await;
}
