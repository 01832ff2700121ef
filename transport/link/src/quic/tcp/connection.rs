//! The thread of one TCP connection, and its handshake.
//!
//! Each connection has a thread, so that several use several cores, and none delays a message.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, ServerName};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::pumps::{Pumps, connect_pumps};
use crate::bulk::{BulkStream, Carrier};
use crate::limits::{BULK_OPEN_TIMEOUT, BULK_STALL_TIMEOUT};
use crate::quic::bulk::Accepted;
use crate::quic::hub::Hub;
use crate::quic::renewal::peer_cert_chain;
use crate::quic::tls::{Tls, server_name};
use crate::quic::transfers::BulkConnection;

const THREAD_NAME: &str = "gantry-bulk";

/// How many encrypted bytes one system call reads or writes. rustls alone would read one record of
/// 16 KiB at a time. Larger buffers no longer fit into the CPU's cache.
const BUFFER_BYTES: usize = 256 * 1024;

/// How many unsent bytes the kernel accepts. A migrating guest is paused until they have arrived,
/// so a higher value lengthens its pause on a slow network. A lower one wakes the thread more
/// often.
const UNSENT_BYTES_MAX: u32 = 1024 * 1024;

/// The interval at which an idle connection is probed. Its network may fail while QUIC's works.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);

pub(super) type TlsSocket = TlsStream<BufReader<TcpStream>>;

#[derive(Clone, Copy)]
pub(super) enum Side {
    Opener,
    Receiver,
}

/// A connection whose handshake has succeeded. Dropping it closes it.
pub(in crate::quic) struct TcpConnection(oneshot::Sender<Pumps>);

impl TcpConnection {
    /// Moves the socket to a new thread, and waits for the handshake.
    pub(super) async fn start(
        socket: TcpStream,
        bulk: &BulkConnection,
        side: Side,
    ) -> io::Result<Self> {
        let socket = socket.into_std()?;
        configure(SockRef::from(&socket))?;
        let handshake = Handshake {
            side,
            tls: Arc::clone(&bulk.tls),
            peer_chain: peer_cert_chain(&bulk.connection).unwrap_or_default(),
        };
        let (outcome_tx, outcome_rx) = oneshot::channel();
        let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime.block_on(serve(socket, handshake, outcome_tx)),
            Err(error) => drop(outcome_tx.send(Err(error))),
        };
        drop(std::thread::Builder::new().name(THREAD_NAME.to_owned()).spawn(run)?);
        outcome_rx.await.map_err(|_| io::Error::other("its thread has failed"))?
    }

    /// Lets this connection carry the data of a transfer.
    pub(in crate::quic) fn into_stream(self, hub: &Hub, accepted: Accepted) -> BulkStream {
        let (sink, source, pumps) = connect_pumps(accepted);
        // If the thread has failed, both halves report that.
        drop(self.0.send(pumps));
        BulkStream::new(sink, source, Arc::clone(&hub.bulk_limiter), Carrier::Tcp)
    }
}

fn configure(socket: SockRef<'_>) -> io::Result<()> {
    let probes =
        TcpKeepalive::new().with_time(KEEP_ALIVE_INTERVAL).with_interval(KEEP_ALIVE_INTERVAL);
    socket.set_tcp_keepalive(&probes)?;
    socket.set_tcp_user_timeout(Some(BULK_STALL_TIMEOUT))?;
    socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    socket.set_tcp_nodelay(true)
}

async fn serve(
    socket: std::net::TcpStream,
    handshake: Handshake,
    outcome: oneshot::Sender<io::Result<TcpConnection>>,
) {
    let connected = timeout(BULK_OPEN_TIMEOUT, handshake.run(socket)).await;
    let socket = match connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        Ok(socket) => socket,
        Err(error) => return drop(outcome.send(Err(error))),
    };
    let (pumps_tx, pumps_rx) = oneshot::channel();
    drop(outcome.send(Ok(TcpConnection(pumps_tx))));
    if let Ok(pumps) = pumps_rx.await {
        pumps.run(socket).await;
    }
}

struct Handshake {
    side: Side,
    /// The settings of the transfer's QUIC connection, even if they have since been replaced.
    tls: Arc<Tls>,
    /// What the peer has presented on that connection.
    peer_chain: Vec<CertificateDer<'static>>,
}

impl Handshake {
    async fn run(self, socket: std::net::TcpStream) -> io::Result<TlsSocket> {
        let socket = BufReader::with_capacity(BUFFER_BYTES, TcpStream::from_std(socket)?);
        let limit = Some(BUFFER_BYTES);
        let socket: TlsSocket = match self.side {
            Side::Opener => {
                let name = ServerName::try_from(server_name(None)).map_err(io::Error::other)?;
                let connector = TlsConnector::from(Arc::clone(&self.tls.tcp_client));
                connector
                    .connect_with(name, socket, |tls| tls.set_buffer_limit(limit))
                    .await?
                    .into()
            }
            Side::Receiver => {
                let config = self.tls.tcp_server.clone().ok_or(io::ErrorKind::Unsupported)?;
                let acceptor = TlsAcceptor::from(config);
                acceptor.accept_with(socket, |tls| tls.set_buffer_limit(limit)).await?.into()
            }
        };
        let presented = socket.get_ref().1.peer_certificates().and_then(<[_]>::first);
        if presented.is_none() || presented != self.peer_chain.first() {
            return Err(io::Error::other("the certificate is not that of the transfer's peer"));
        }
        Ok(socket)
    }
}
