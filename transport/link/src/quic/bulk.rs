//! Bulk transfers over QUIC. Each transfer has its own connection.
//!
//! ```text
//! opener    dials, opens one stream, sends a bulk hello (kind, header) ─────▶  acceptor
//!           ◀──── reply: accepted, or refused with a reason
//!           then raw bytes in both directions on that stream; each side finishes its send half
//!           the opener closes the connection when it has dropped both halves
//! ```

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_wire::NodeId;
use quinn::{ConnectionError, ReadError, RecvStream, SendStream, StoppedError, WriteError};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::close_code::CloseCode;
use super::handshake::{Rejection, identify, peer_certificate, remote_addr};
use super::hub::Hub;
use super::lane::read_frame;
use super::socket::Purpose;
use super::tls::server_name;
use super::transfers::BulkConnection;
use crate::bulk::{
    BULK_FEATURE, BulkError, BulkOpen, BulkRefusal, BulkSink, BulkSource, BulkStream, check_header,
};
use crate::contract::Peer;
use crate::frame::{Frame, FrameReader, UNAUTHENTICATED_FRAME_BYTES_MAX};
use crate::hello::{
    BulkHello, BulkReply, PROTOCOL_VERSIONS, common_features, newest_common_version,
};
use crate::limits::{BULK_LINGER, BULK_OPEN_MAX, BULK_OPEN_TIMEOUT, READ_CHUNK_BYTES};

/// A running transfer. Its connection is closed when both stream halves are dropped.
struct Transfer {
    bulk: Arc<BulkConnection>,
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

    fn close(&self) {
        let code = if self.read_all.load(Ordering::Relaxed) {
            CloseCode::BulkDone
        } else {
            CloseCode::BulkAborted
        };
        self.bulk.connection.close(code.number(), b"the transfer has ended");
    }

    /// Converts the loss of the connection into the error for the reader or writer.
    fn connection_lost_error(&self, cause: &ConnectionError) -> BulkError {
        match (cause, self.bulk.abort_reason()) {
            (ConnectionError::ApplicationClosed(close), _)
                if CloseCode::from_number(close.error_code) == Some(CloseCode::BulkAborted) =>
            {
                aborted_by_peer()
            }
            (ConnectionError::LocallyClosed, Some(reason)) => {
                BulkError::Interrupted { reason: reason.to_owned() }
            }
            (other, _) => BulkError::Interrupted { reason: other.to_string() },
        }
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
            Ok(Ok(stream)) => return Ok(stream),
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
) -> Result<BulkStream, OpenError> {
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
    Ok(make_stream(hub, &transfer, send, recv, reader.into_rest()))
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
    let open = BulkOpen { kind: hello.kind, header: hello.header };
    let admitted = hub.acceptors.admit(&peer, &open).and_then(|acceptor| {
        let permit =
            hub.try_acquire_bulk_permit().ok_or(BulkRefusal::Busy { open: BULK_OPEN_MAX })?;
        Ok((acceptor, permit))
    });
    let refusal = admitted.as_ref().err().cloned();
    let reply = Frame::BulkReply(BulkReply { version, refusal }).to_bytes();
    let lost = |_| refuse("connection lost before the reply");
    send.write_chunk(reply.expect("a reply is small")).await.map_err(lost)?;
    match admitted {
        Ok((acceptor, permit)) => {
            let transfer = Transfer::begin(hub, bulk, Some(permit));
            let stream = make_stream(hub, &transfer, send, recv, rest);
            acceptor.accept(&peer, open.header, stream);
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

// ---- stream halves ------------------------------------------------------------------------

fn make_stream(
    hub: &Hub,
    transfer: &Arc<Transfer>,
    send: SendStream,
    recv: RecvStream,
    rest: Bytes,
) -> BulkStream {
    let sink = QuicSink { send, is_finished: false, transfer: transfer.clone() };
    let source = QuicSource { recv, rest, is_at_end: false, transfer: transfer.clone() };
    BulkStream::new(sink, source, hub.bulk_limiter.clone())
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
                WriteError::ConnectionLost(cause) => self.transfer.connection_lost_error(&cause),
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
            match self.send.stopped().await {
                Ok(None) => Ok(()),
                Ok(Some(_)) => Err(aborted_by_peer()),
                // The peer read everything and closed before its acknowledgement was sent.
                Err(StoppedError::ConnectionLost(ConnectionError::ApplicationClosed(close)))
                    if CloseCode::from_number(close.error_code) == Some(CloseCode::BulkDone) =>
                {
                    Ok(())
                }
                Err(StoppedError::ConnectionLost(cause)) => {
                    Err(self.transfer.connection_lost_error(&cause))
                }
                Err(other) => Err(BulkError::Interrupted { reason: other.to_string() }),
            }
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
    /// Data that arrived together with the hello or its reply.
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
                    self.transfer.read_all.store(true, Ordering::Relaxed);
                    Ok(None)
                }
                Err(ReadError::Reset(_)) => Err(aborted_by_peer()),
                Err(ReadError::ConnectionLost(cause)) => {
                    Err(self.transfer.connection_lost_error(&cause))
                }
                Err(other) => Err(BulkError::Interrupted { reason: other.to_string() }),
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

fn aborted_by_peer() -> BulkError {
    BulkError::Interrupted { reason: "the other end aborted it".to_owned() }
}
