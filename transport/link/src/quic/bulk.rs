//! Bulk transfers. Each has its own QUIC connection, which carries its data unless [`tcp`] does.
//!
//! ```text
//! opener    dials, opens one stream, sends a bulk hello (kind, header) ─────▶  acceptor
//!           ◀──── reply: accepted, or refused with a reason
//!           if the reply offers TCP: connects, and sends one byte that says whether that worked
//!           then raw bytes in both directions, on TCP or else on that stream
//!           the opener closes the connection when it has dropped both halves
//! ```

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, maybe_done};
use gantry_wire::NodeId;
use quinn::{ConnectionError, RecvStream, SendStream, WriteError};
use tokio::io::AsyncReadExt as _;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::close_code::CloseCode;
use super::handshake::{Rejection, identify, peer_certificate, remote_addr};
use super::hub::Hub;
use super::lane::read_frame;
use super::socket::Purpose;
use super::tcp;
use super::tls::server_name;
use super::transfers::{BulkConnection, aborted_by_peer};
use crate::bulk::{
    BULK_FEATURE, BulkError, BulkOpen, BulkRefusal, BulkRoute, BulkSink, BulkSource, BulkStream,
    Carrier, check_header,
};
use crate::contract::Peer;
use crate::frame::{Frame, FrameReader, UNAUTHENTICATED_FRAME_BYTES_MAX};
use crate::hello::{
    BulkHello, BulkReply, PROTOCOL_VERSIONS, TcpOffer, common_features, newest_common_version,
};
use crate::limits::{BULK_LINGER, BULK_OPEN_MAX, BULK_OPEN_TIMEOUT, READ_CHUNK_BYTES};

/// A running transfer. Its connection is closed when both stream halves are dropped.
pub(super) struct Transfer {
    pub(super) bulk: Arc<BulkConnection>,
    hub: Weak<Hub>,
    id: u64,
    is_opener: bool,
    /// Whether the peer's data has been read to the end.
    read_all: AtomicBool,
    /// Counts an inbound transfer against the limit. `None` on the opener's side.
    _permit: Option<OwnedSemaphorePermit>,
}

impl Transfer {
    fn begin(
        hub: &Arc<Hub>,
        bulk: Arc<BulkConnection>,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Arc<Self> {
        let id = hub.transfers.register(bulk.clone());
        if let Some((code, message)) = hub.recheck_credentials(&bulk.connection, &bulk.tls) {
            bulk.abort(code, message, "certificates changed while it was opened");
        }
        Arc::new(Self {
            bulk,
            hub: Arc::downgrade(hub),
            id,
            is_opener: permit.is_none(),
            read_all: AtomicBool::new(false),
            _permit: permit,
        })
    }

    /// Records that the peer's data has been read to the end.
    pub(super) fn mark_read(&self) {
        self.read_all.store(true, Ordering::Relaxed);
    }

    fn close(&self) {
        let code = if self.read_all.load(Ordering::Relaxed) {
            CloseCode::BulkDone
        } else {
            CloseCode::BulkAborted
        };
        self.bulk.connection.close(code.number(), b"the transfer has ended");
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        let Some(hub) = self.hub.upgrade() else { return self.close() };
        hub.transfers.unregister(self.id);
        if self.is_opener {
            return self.close();
        }
        // Let the opener close the connection, so that our final bytes are not lost.
        let connection = self.bulk.connection.clone();
        hub.tasks.spawn(async move {
            drop(timeout(BULK_LINGER, connection.closed()).await);
            connection.close(CloseCode::BulkDone.number(), b"the transfer has ended");
        });
    }
}

/// A transfer that its receiver has accepted, with its QUIC stream.
pub(super) struct Accepted {
    pub(super) transfer: Arc<Transfer>,
    pub(super) send: SendStream,
    pub(super) recv: RecvStream,
    /// Data that arrived together with the hello or its reply.
    rest: Bytes,
}

/// The opener's answers to an offer of TCP.
const USES_QUIC: u8 = 0;
const USES_TCP: u8 = 1;

// ---- opening ------------------------------------------------------------------------------

/// Opens a transfer to a known peer. Must run on the network thread.
pub(super) async fn open(
    hub: Arc<Hub>,
    node: NodeId,
    open: BulkOpen,
) -> Result<BulkStream, BulkError> {
    check_header(&open)?;
    let unreachable = |reason: String| BulkError::Unreachable { node: node.to_string(), reason };
    let cell = hub.cell(node).ok_or_else(|| unreachable("it is not known".to_owned()))?;
    let session = cell.session();
    if session.as_ref().is_some_and(|session| !session.peer.features.has(BULK_FEATURE)) {
        return Err(unreachable("it does not support bulk data".to_owned()));
    }
    // Try the address of the current session first, because it is known to work.
    let addrs = session.map(|session| session.peer.addr).into_iter().chain(cell.addrs());
    let mut failure = "it has no address".to_owned();
    for addr in addrs {
        match timeout(BULK_OPEN_TIMEOUT, open_at(&hub, addr, node, &open)).await {
            Ok(Ok((accepted, offer))) => {
                let opened = choose_carrier(&hub, accepted, open.route, offer).await;
                return opened.map_err(|error| unreachable(format!("{addr}: {error}")));
            }
            Ok(Err(OpenError::Refused(reason))) => {
                return Err(BulkError::Refused { node: node.to_string(), reason });
            }
            Ok(Err(OpenError::Unreachable(reason))) => failure = format!("{addr}: {reason}"),
            Err(_) => failure = format!("{addr}: no answer in time"),
        }
    }
    Err(unreachable(failure))
}

enum OpenError {
    Unreachable(String),
    Refused(BulkRefusal),
}

impl<E: std::error::Error> From<E> for OpenError {
    fn from(error: E) -> Self {
        Self::Unreachable(error.to_string())
    }
}

async fn open_at(
    hub: &Arc<Hub>,
    addr: SocketAddr,
    node: NodeId,
    open: &BulkOpen,
) -> Result<(Accepted, Option<Result<TcpOffer, String>>), OpenError> {
    let unreachable = |reason: &str| OpenError::Unreachable(reason.to_owned());
    let endpoint = hub.endpoint().ok_or_else(|| unreachable("the link is closed"))?;
    let (config, tls) = hub.client_config(Purpose::Transfer);
    let connecting = endpoint.connect_with(config, addr, &server_name(Some(node)))?;
    let connection = connecting.await?;
    if peer_certificate(&connection).is_none_or(|(name, _)| name.node() != node) {
        connection.close(CloseCode::HelloRefused.number(), b"another node was meant");
        return Err(unreachable("another node answers there"));
    }
    let (mut send, mut recv) = connection.open_bi().await?;
    let hello = BulkHello {
        versions: PROTOCOL_VERSIONS.to_vec(),
        cluster: hub.cluster,
        node: hub.node,
        boot: hub.boot,
        features: vec![BULK_FEATURE.to_owned()],
        kind: open.kind.clone(),
        header: open.header.clone(),
        route: Some(open.route),
    };
    send.write_chunk(Frame::Bulk(hello).to_bytes()?).await?;
    let mut reader = FrameReader::new(UNAUTHENTICATED_FRAME_BYTES_MAX);
    let reply = match read_frame(&mut recv, &mut reader).await {
        Ok(Frame::BulkReply(reply)) => reply,
        Ok(other) => {
            return Err(unreachable(&format!("{} frame instead of a reply", other.kind())));
        }
        Err(end) => match connection.close_reason() {
            Some(ConnectionError::ApplicationClosed(close)) => {
                return Err(unreachable(&String::from_utf8_lossy(&close.reason)));
            }
            _ => return Err(end.into()),
        },
    };
    if let Some(reason) = reply.refusal {
        connection.close(CloseCode::BulkDone.number(), b"refused");
        return Err(OpenError::Refused(reason));
    }
    let transfer = Transfer::begin(hub, BulkConnection::new(connection, tls), None);
    Ok((Accepted { transfer, send, recv, rest: reader.into_rest() }, reply.tcp))
}

/// Tries the TCP port that the receiver offers, and tells it what carries the data.
async fn choose_carrier(
    hub: &Hub,
    mut accepted: Accepted,
    route: BulkRoute,
    offer: Option<Result<TcpOffer, String>>,
) -> Result<BulkStream, WriteError> {
    let mut failures = Vec::new();
    let mut connection = None;
    match offer {
        None => {}
        Some(Err(reason)) => failures.push(reason),
        Some(Ok(offer)) => {
            let bulk = &accepted.transfer.bulk;
            connection = hub.tcp_dialer.connect(bulk, route, offer, &mut failures).await;
            let answer = if connection.is_some() { USES_TCP } else { USES_QUIC };
            accepted.send.write_all(&[answer]).await?;
        }
    }
    let ip = remote_addr(&accepted.transfer.bulk.connection).ip();
    let (stream, carrier) = match connection {
        Some(connection) => (connection.into_stream(hub, accepted), "TCP"),
        None => (make_quic_stream(hub, accepted), "QUIC, which is slower,"),
    };
    let describe = || format!("{}; {carrier} to {ip} is used instead", failures.join("; "));
    Ok(BulkStream { fallback_reason: (!failures.is_empty()).then(describe), ..stream })
}

// ---- accepting ----------------------------------------------------------------------------

/// Accepts a connection whose first frame was a bulk hello. `rest` holds the bytes after the hello.
pub(super) async fn accept(
    hub: &Arc<Hub>,
    bulk: Arc<BulkConnection>,
    mut send: SendStream,
    recv: RecvStream,
    hello: BulkHello,
    rest: Bytes,
) -> Result<(), Rejection> {
    let connection = &bulk.connection;
    let refuse = |reason: &str| Rejection(CloseCode::HelloRefused, reason.to_owned());
    let version = newest_common_version(PROTOCOL_VERSIONS, &hello.versions)
        .ok_or_else(|| refuse("no common protocol version"))?;
    if hello.cluster.is_some() && hello.cluster != hub.cluster {
        return Err(refuse("this is another cluster"));
    }
    let (role, node, certificate) = identify(hub, connection, hello.boot);
    if node != hello.node || node == hub.node {
        return Err(refuse("the node id does not match the certificate"));
    }
    let features = common_features(&hello.features);
    let addr = remote_addr(connection);
    let boot = hello.boot;
    let local_user = None;
    let peer = Peer { node, role, boot, addr, version, features, certificate, local_user };
    let route = hello.route.unwrap_or(BulkRoute::Quic);
    let open = BulkOpen { kind: hello.kind, header: hello.header, route };
    let admitted = hub.acceptors.admit(&peer, &open).and_then(|acceptor| {
        let permit =
            hub.try_acquire_bulk_permit().ok_or(BulkRefusal::Busy { open: BULK_OPEN_MAX })?;
        Ok((acceptor, permit))
    });
    let refusal = admitted.as_ref().err().cloned();
    let wants_tcp = admitted.is_ok() && route != BulkRoute::Quic;
    let expected = wants_tcp.then(|| hub.tcp_listeners.expect(hub, &bulk, role, route));
    let tcp = expected
        .as_ref()
        .map(|expected| expected.as_ref().map(tcp::Expected::offer).map_err(String::clone));
    let reply = Frame::BulkReply(BulkReply { version, refusal, tcp }).to_bytes();
    let lost = |_| refuse("connection lost before the reply");
    send.write_chunk(reply.expect("a reply is small")).await.map_err(lost)?;
    match admitted {
        Ok((acceptor, permit)) => {
            let transfer = Transfer::begin(hub, bulk, Some(permit));
            let accepted = Accepted { transfer, send, recv, rest };
            let stream = match expected {
                Some(Ok(expected)) => await_carrier(hub, accepted, expected).await,
                None | Some(Err(_)) => Some(make_quic_stream(hub, accepted)),
            };
            if let Some(stream) = stream {
                acceptor.accept(&peer, open.header, stream);
            }
        }
        Err(reason) => {
            tracing::warn!(peer = %node, %role, kind = %open.kind, %reason, "bulk data refused");
            drop(send.finish());
            // The opener closes the connection after reading the refusal. If it does not, it keeps
            // its handshake slot only until the refusal is acknowledged.
            let acknowledged = async {
                tokio::select! {
                    biased;
                    acknowledged = send.stopped() => drop(acknowledged),
                    cause = connection.closed() => drop(cause),
                }
            };
            drop(timeout(BULK_LINGER, acknowledged).await);
            connection.close(CloseCode::BulkDone.number(), b"refused");
        }
    }
    Ok(())
}

/// Waits until the opener has said what carries the data, and for its TCP connection if that does.
/// Returns `None` if the transfer has ended meanwhile.
async fn await_carrier(
    hub: &Hub,
    mut accepted: Accepted,
    expected: tcp::Expected,
) -> Option<BulkStream> {
    let connection = async {
        let mut answered = std::pin::pin!(accepted.recv.read_u8());
        // The opener answers only after the handshake, which needs this end.
        let mut connecting = std::pin::pin!(maybe_done(expected.accept()));
        let answered = tokio::select! {
            biased;
            answered = &mut answered => answered,
            () = &mut connecting => answered.await,
        };
        if answered.map_err(|error| error.to_string())? != USES_TCP {
            return Ok(None);
        }
        connecting.as_mut().await;
        connecting.take_output().transpose()
    };
    let connection = timeout(2 * BULK_OPEN_TIMEOUT, connection).await;
    match connection.unwrap_or_else(|_| Err("the opener did not connect in time".to_owned())) {
        Ok(Some(connection)) => Some(connection.into_stream(hub, accepted)),
        Ok(None) => Some(make_quic_stream(hub, accepted)),
        Err(reason) => {
            tracing::debug!(reason, "a transfer has ended before its first byte");
            accepted.transfer.bulk.abort(CloseCode::BulkAborted, &reason, &reason);
            None
        }
    }
}

// ---- stream halves ------------------------------------------------------------------------

fn make_quic_stream(hub: &Hub, Accepted { transfer, send, recv, rest }: Accepted) -> BulkStream {
    let sink = QuicSink { send, is_finished: false, transfer: transfer.clone() };
    let source = QuicSource { recv, rest, is_at_end: false, transfer };
    BulkStream::new(sink, source, hub.bulk_limiter.clone(), Carrier::Quic)
}

struct QuicSink {
    send: SendStream,
    is_finished: bool,
    transfer: Arc<Transfer>,
}

impl BulkSink for QuicSink {
    fn write(&mut self, chunk: Bytes) -> BoxFuture<'_, Result<(), BulkError>> {
        async move {
            self.send.write_chunk(chunk).await.map_err(|error| match error {
                WriteError::Stopped(_) => aborted_by_peer(),
                WriteError::ConnectionLost(cause) => self.transfer.bulk.lost_error(&cause),
                WriteError::ClosedStream => BulkError::Finished,
                other => BulkError::Interrupted { reason: other.to_string() },
            })
        }
        .boxed()
    }

    fn finish(&mut self) -> BoxFuture<'_, Result<(), BulkError>> {
        async move {
            self.send.finish().map_err(|_| BulkError::Finished)?;
            self.is_finished = true;
            self.transfer.bulk.check_delivered(self.send.stopped().await)
        }
        .boxed()
    }
}

impl Drop for QuicSink {
    fn drop(&mut self) {
        if !self.is_finished {
            // Otherwise quinn would finish the stream, and a truncated file would look complete.
            drop(self.send.reset(CloseCode::BulkAborted.number()));
        }
    }
}

struct QuicSource {
    recv: RecvStream,
    rest: Bytes,
    is_at_end: bool,
    transfer: Arc<Transfer>,
}

impl BulkSource for QuicSource {
    fn read(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, BulkError>> {
        async move {
            if !self.rest.is_empty() {
                return Ok(Some(std::mem::take(&mut self.rest)));
            }
            match self.recv.read_chunk(READ_CHUNK_BYTES, true).await {
                Ok(Some(chunk)) => Ok(Some(chunk.bytes)),
                Ok(None) => {
                    self.is_at_end = true;
                    self.transfer.mark_read();
                    Ok(None)
                }
                Err(error) => Err(self.transfer.bulk.read_error(error)),
            }
        }
        .boxed()
    }
}

impl Drop for QuicSource {
    fn drop(&mut self) {
        if !self.is_at_end {
            drop(self.recv.stop(CloseCode::BulkAborted.number()));
        }
    }
}
