//! The hello exchange, which turns a TLS connection into a session.

use std::net::SocketAddr;
use std::sync::Arc;

use gantry_wire::{BootId, NodeId, Role};
use quinn::{Connection, ConnectionError, RecvStream, SendStream};
use rustls::pki_types::CertificateDer;
use tokio::time::timeout;

use super::bulk;
use super::cell::{Admission, PeerCell};
use super::close_code::CloseCode;
use super::hub::Hub;
use super::lane::{LaneEnd, read_frame};
use super::renewal::REVOKED_MESSAGE;
use super::session::Session;
use super::socket::Purpose;
use super::tie_break::Verdict;
use super::tls::{Tls, server_name};
use super::transfers::BulkConnection;
use crate::contract::{Peer, PresentedCertificate};
use crate::frame::{Frame, FrameReader, UNAUTHENTICATED_FRAME_BYTES_MAX};
use crate::hello::{
    FEATURES, Hello, HelloReply, PROTOCOL_VERSIONS, common_features, derive_node_id,
    newest_common_version,
};
use crate::identity::{PeerName, parse_revision, read_peer_name};
use crate::limits::{DIAL_TIMEOUT, HELLO_TIMEOUT};

/// Why a peer could not be reached at one address.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The link is closed.
    #[error("the link is closed")]
    Closed,
    /// There is no address to try.
    #[error("no address to dial")]
    NoAddress,
    /// The address cannot be dialed from this socket.
    #[error("cannot dial {addr}")]
    Address {
        /// The dialed address.
        addr: SocketAddr,
        /// Why the address is unusable.
        #[source]
        source: quinn::ConnectError,
    },
    /// The peer did not answer in time.
    #[error("no answer from {addr} within {} ms", DIAL_TIMEOUT.as_millis())]
    Timeout {
        /// The dialed address.
        addr: SocketAddr,
    },
    /// The connection failed, or one side refused the other's certificate.
    #[error("connection to {addr} failed")]
    Connection {
        /// The dialed address.
        addr: SocketAddr,
        /// The QUIC or TLS error.
        #[source]
        source: ConnectionError,
    },
    /// The peer answered, but the hello exchange failed.
    #[error("hello with {addr} failed: {reason}")]
    Hello {
        /// The dialed address.
        addr: SocketAddr,
        /// The peer's close reason, or what was wrong with its reply.
        reason: String,
    },
    /// Another connection to the same peer is used instead.
    #[error("the connection to {addr} was interrupted")]
    Duplicate {
        /// The dialed address.
        addr: SocketAddr,
    },
}

impl DialError {
    /// Whether the peer answered, and TLS failed on either side.
    #[must_use]
    pub fn is_tls(&self) -> bool {
        let code = match self {
            Self::Connection { source: ConnectionError::TransportError(error), .. } => error.code,
            Self::Connection { source: ConnectionError::ConnectionClosed(close), .. } => {
                close.error_code
            }
            _ => return false,
        };
        // RFC 9001, section 4.8.
        (0x100..0x200).contains(&u64::from(code))
    }
}

impl DialError {
    /// Formats the error and its cause on one line.
    pub(super) fn format_with_cause(&self) -> String {
        match std::error::Error::source(self) {
            Some(cause) => format!("{self}: {cause}"),
            None => self.to_string(),
        }
    }
}

/// Returns the peer's name and certificate chain, or `None` if it presented no certificate.
pub(super) fn peer_certificate(
    connection: &Connection,
) -> Option<(PeerName, Vec<CertificateDer<'static>>)> {
    let chain = connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
    // The verifier has already parsed the name, so this is not expected to fail.
    let name = read_peer_name(chain.first()?).ok()?;
    Some((name, *chain))
}

// ---- the dialing side ---------------------------------------------------------------------

/// Dials one address. If `expected` is set, only that node is accepted.
pub(super) async fn dial(
    hub: &Arc<Hub>,
    addr: SocketAddr,
    expected: Option<NodeId>,
) -> Result<Arc<Session>, DialError> {
    match timeout(DIAL_TIMEOUT, dial_without_timeout(hub, addr, expected)).await {
        Ok(outcome) => outcome,
        Err(_) => Err(DialError::Timeout { addr }),
    }
}

async fn dial_without_timeout(
    hub: &Arc<Hub>,
    addr: SocketAddr,
    expected: Option<NodeId>,
) -> Result<Arc<Session>, DialError> {
    let endpoint = hub.endpoint().ok_or(DialError::Closed)?;
    let (config, tls) = hub.client_config(Purpose::Messages);
    let connection = endpoint
        .connect_with(config, addr, &server_name(expected))
        .map_err(|source| DialError::Address { addr, source })?
        .await
        .map_err(|source| DialError::Connection { addr, source })?;
    let refuse = |reason: &str| {
        connection.close(CloseCode::HelloRefused.number(), reason.as_bytes());
        DialError::Hello { addr, reason: reason.to_owned() }
    };
    let (name, chain) = peer_certificate(&connection).ok_or_else(|| refuse("no certificate"))?;
    let node = name.node();
    if node == hub.node {
        return Err(refuse("that is this node itself"));
    }
    let cell = hub.get_or_create_cell(node);
    let attempt = DialGuard { cell: &cell, dial: hub.next_dial() };
    let accepted = cell.begin_dial(attempt.dial).map_err(|verdict| {
        let (code, reason) = close_code_and_message(verdict);
        connection.close(code.number(), reason.as_bytes());
        DialError::Duplicate { addr }
    })?;
    let hello = Hello {
        versions: PROTOCOL_VERSIONS.to_vec(),
        cluster: hub.cluster,
        node: hub.node,
        boot: hub.boot,
        features: FEATURES.iter().map(ToString::to_string).collect(),
        dial: attempt.dial,
        accepted,
    };
    let reply = exchange_hello(&connection, hello)
        .await
        .map_err(|end| hello_failure(hub, addr, &connection, &end))?;
    if reply.node != node || reply.cluster != name.cluster {
        return Err(refuse("the hello does not match the certificate"));
    }
    if !PROTOCOL_VERSIONS.contains(&reply.version) {
        return Err(refuse("the answer names a version that was not offered"));
    }
    let peer = Peer {
        node,
        role: name.role,
        boot: reply.boot,
        addr: remote_addr(&connection),
        version: reply.version,
        features: common_features(&reply.features),
        certificate: certificate_info(&name, &chain),
        local_user: None,
    };
    let session = Arc::new(Session::new(hub.next_session(), peer, connection.clone(), tls, None));
    match cell.admit_dialed(attempt.dial, &session) {
        Admission::Admitted { replaced } => {
            hub.begin_session(&cell, &session, replaced.as_deref(), true);
            Ok(session)
        }
        Admission::Refused(verdict) => {
            let (code, reason) = close_code_and_message(verdict);
            connection.close(code.number(), reason.as_bytes());
            Err(DialError::Duplicate { addr })
        }
    }
}

/// A guard that clears the pending dial when dropped, however the dial ends.
struct DialGuard<'a> {
    cell: &'a PeerCell,
    dial: u64,
}

impl Drop for DialGuard<'_> {
    fn drop(&mut self) {
        self.cell.clear_failed_dial(self.dial);
    }
}

async fn exchange_hello(connection: &Connection, hello: Hello) -> Result<HelloReply, LaneEnd> {
    let (mut send, mut recv) =
        connection.open_bi().await.map_err(quinn::WriteError::ConnectionLost)?;
    let bytes = Frame::Hello(hello).to_bytes().expect("a hello is small");
    send.write_chunk(bytes).await?;
    let mut reader = FrameReader::new(UNAUTHENTICATED_FRAME_BYTES_MAX);
    match read_frame(&mut recv, &mut reader).await? {
        Frame::HelloReply(reply) => Ok(reply),
        other => Err(crate::frame::FrameError::Unexpected { frame: other.kind() }.into()),
    }
}

/// Builds the error for a failed hello, preferring the reason with which the peer closed.
fn hello_failure(hub: &Hub, addr: SocketAddr, connection: &Connection, end: &LaneEnd) -> DialError {
    let cause = connection.close_reason();
    if let Some(cause) = &cause {
        hub.record_close(cause);
    }
    match cause {
        Some(ConnectionError::ApplicationClosed(close)) => {
            let reason = String::from_utf8_lossy(&close.reason).into_owned();
            match CloseCode::from_number(close.error_code) {
                Some(CloseCode::Duplicate) => DialError::Duplicate { addr },
                _ => DialError::Hello { addr, reason },
            }
        }
        Some(source) => DialError::Connection { addr, source },
        None => {
            connection.close(CloseCode::HelloRefused.number(), b"not a hello reply");
            DialError::Hello { addr, reason: end.to_string() }
        }
    }
}

// ---- the accepting side -------------------------------------------------------------------

/// Performs the handshake and the hello exchange for an incoming connection. Returns whether a peer
/// with a certificate was admitted.
pub(super) async fn accept(hub: Arc<Hub>, incoming: quinn::Incoming) -> bool {
    let addr = incoming.remote_address();
    let tls = hub.tls();
    let connecting = match incoming.accept() {
        Ok(connecting) => connecting,
        Err(error) => {
            tracing::debug!(%addr, %error, "connection refused");
            return false;
        }
    };
    let connection = match timeout(HELLO_TIMEOUT, connecting).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => {
            tracing::warn!(%addr, %error, "handshake failed");
            return false;
        }
        Err(_) => {
            tracing::warn!(%addr, "handshake took too long");
            return false;
        }
    };
    let result = if hub.is_revoked(&connection) {
        Err(Rejection(CloseCode::Revoked, REVOKED_MESSAGE.to_owned()))
    } else {
        dispatch_first_frame(&hub, &connection, tls).await
    };
    let Err(rejection) = result else { return connection.peer_identity().is_some() };
    tracing::warn!(%addr, reason = rejection.1, "peer refused");
    connection.close(rejection.0.number(), rejection.1.as_bytes());
    false
}

/// Reads the first frame and starts either a session or a bulk transfer.
async fn dispatch_first_frame(
    hub: &Arc<Hub>,
    connection: &Connection,
    tls: Arc<Tls>,
) -> Result<(), Rejection> {
    match timeout(HELLO_TIMEOUT, read_first_frame(connection)).await {
        Ok(Ok((Frame::Hello(hello), _, (send, _)))) => {
            accept_hello(hub, connection, tls, send, hello).await
        }
        Ok(Ok((Frame::Bulk(hello), reader, (send, recv)))) => {
            let bulk_connection = BulkConnection::new(connection.clone(), tls);
            bulk::accept(hub, bulk_connection, send, recv, hello, reader.into_rest()).await
        }
        Ok(Ok((other, ..))) => {
            let reason = format!("{} frame instead of a hello", other.kind());
            Err(Rejection(CloseCode::HelloRefused, reason))
        }
        Ok(Err(rejection)) => Err(rejection),
        Err(_) => Err(Rejection(CloseCode::HelloTimeout, "no hello in time".to_owned())),
    }
}

/// The code and the message with which a rejected connection is closed.
pub(super) struct Rejection(pub(super) CloseCode, pub(super) String);

/// Reads the dialer's first frame, which states the purpose of the connection.
async fn read_first_frame(
    connection: &Connection,
) -> Result<(Frame, FrameReader, (SendStream, RecvStream)), Rejection> {
    let lost =
        |_| Rejection(CloseCode::HelloRefused, "connection lost before the hello".to_owned());
    let (send, mut recv) = connection.accept_bi().await.map_err(lost)?;
    let mut reader = FrameReader::new(UNAUTHENTICATED_FRAME_BYTES_MAX);
    match read_frame(&mut recv, &mut reader).await {
        Ok(frame) => Ok((frame, reader, (send, recv))),
        Err(end) => Err(Rejection(CloseCode::BadFrame, format!("not a hello: {end}"))),
    }
}

async fn accept_hello(
    hub: &Arc<Hub>,
    connection: &Connection,
    tls: Arc<Tls>,
    mut send: SendStream,
    hello: Hello,
) -> Result<(), Rejection> {
    let refuse = |reason: String| Rejection(CloseCode::HelloRefused, reason);
    let version = newest_common_version(PROTOCOL_VERSIONS, &hello.versions).ok_or_else(|| {
        refuse(format!("no common protocol version: {PROTOCOL_VERSIONS:?}, {:?}", hello.versions))
    })?;
    let cluster =
        hub.cluster.ok_or_else(|| refuse("this end accepts no connections".to_owned()))?;
    if hello.cluster.is_some_and(|theirs| theirs != cluster) {
        return Err(refuse(format!("this is cluster {cluster}")));
    }
    let (role, node, certificate) = identify(hub, connection, hello.boot);
    if node != hello.node || node == hub.node {
        return Err(refuse("the node id does not match the certificate".to_owned()));
    }
    let features = common_features(&hello.features);
    let agreed = features.names().map(str::to_owned).collect();
    let addr = remote_addr(connection);
    let boot = hello.boot;
    let local_user = None;
    let peer = Peer { node, role, boot, addr, version, features, certificate, local_user };
    let slot = hub.acquire_slot(&peer)?;
    let id = hub.next_session();
    let session = Arc::new(Session::new(id, peer, connection.clone(), tls, slot));
    let cell = hub.get_or_create_cell(node);
    let replaced = match cell.admit_accepted(&hello, &session) {
        Admission::Admitted { replaced } => replaced,
        Admission::Refused(verdict) => {
            hub.remove_if_temporary(&cell, role);
            let (code, reason) = close_code_and_message(verdict);
            return Err(Rejection(code, reason.to_owned()));
        }
    };
    let node = hub.node;
    let boot = hub.boot;
    let reply = HelloReply { version, cluster, node, boot, features: agreed };
    hub.begin_session(&cell, &session, replaced.as_deref(), false);
    let bytes = Frame::HelloReply(reply).to_bytes().expect("a reply is small");
    // If this fails, the connection is lost, which also ends the session.
    drop(send.write_chunk(bytes).await);
    drop(send.finish());
    Ok(())
}

pub(super) fn identify(
    hub: &Hub,
    connection: &Connection,
    boot: BootId,
) -> (Role, NodeId, PresentedCertificate) {
    match peer_certificate(connection) {
        Some((name, chain)) if name.is_node() => {
            (hub.tls().effective_role(&name, &chain), name.node(), certificate_info(&name, &chain))
        }
        Some((name, chain)) => {
            let leaf = chain.first().map(AsRef::as_ref);
            (name.role, derive_node_id(leaf, boot), certificate_info(&name, &chain))
        }
        None => (Role::Joiner, derive_node_id(None, boot), PresentedCertificate::NONE),
    }
}

pub(super) fn certificate_info(
    name: &PeerName,
    chain: &[CertificateDer<'static>],
) -> PresentedCertificate {
    let revision = chain.first().map_or(0, |leaf| parse_revision(leaf));
    PresentedCertificate { subject: name.id, revision }
}

fn close_code_and_message(verdict: Verdict) -> (CloseCode, &'static str) {
    match verdict {
        Verdict::Stale => {
            (CloseCode::Superseded, "a newer process or connection has this identity")
        }
        Verdict::Duplicate | Verdict::Accept => {
            (CloseCode::Duplicate, "another connection is used instead")
        }
    }
}

/// The peer's address, with IPv4-mapped addresses from a dual-stack socket converted to IPv4.
pub(super) fn remote_addr(connection: &Connection) -> SocketAddr {
    let addr = connection.remote_address();
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}
