//! The opener's side of a TCP connection.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use parking_lot::Mutex;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::connection::{Side, TcpConnection};
use crate::bulk::BulkRoute;
use crate::hello::TcpOffer;
use crate::limits::{TCP_CONNECT_TIMEOUT, TCP_RETRY_DELAY};
use crate::quic::handshake::remote_addr;
use crate::quic::transfers::BulkConnection;

/// Connects to the ports that receivers offer, and remembers which of them do not answer.
#[derive(Default)]
pub(in crate::quic) struct Dialer {
    timed_out_at: Mutex<BTreeMap<SocketAddr, Instant>>,
}

impl Dialer {
    /// Opens the TCP connection of a transfer, on the preferred address if possible. Adds what has
    /// failed to `failures`.
    pub(in crate::quic) async fn connect(
        &self,
        bulk: &BulkConnection,
        route: BulkRoute,
        offer: TcpOffer,
        failures: &mut Vec<String>,
    ) -> Option<TcpConnection> {
        let mut addrs = Vec::new();
        match (route, offer.preferred_port) {
            (BulkRoute::TcpAt(ip), Some(Ok(port))) => addrs.push(SocketAddr::new(ip, port)),
            (_, Some(Err(reason))) => failures.push(reason),
            _ => {}
        }
        let mut usual = remote_addr(&bulk.connection);
        usual.set_port(offer.port);
        for addr in addrs.into_iter().chain([usual]) {
            let connect = async {
                let mut socket = self.connect_socket(addr).await?;
                socket.write_all(offer.ticket.as_bytes()).await?;
                TcpConnection::start(socket, bulk, Side::Opener).await
            };
            match connect.await {
                Ok(connection) => return Some(connection),
                Err(error) => failures.push(format!("TCP to {addr} failed: {error}")),
            }
        }
        None
    }

    async fn connect_socket(&self, addr: SocketAddr) -> std::io::Result<TcpStream> {
        if !self.has_timed_out_recently(addr) {
            match timeout(TCP_CONNECT_TIMEOUT, TcpStream::connect(addr)).await {
                Ok(connected) => return connected,
                Err(_) => self.timed_out_at.lock().insert(addr, Instant::now()),
            };
        }
        Err(std::io::ErrorKind::TimedOut.into())
    }

    fn has_timed_out_recently(&self, addr: SocketAddr) -> bool {
        let mut timed_out_at = self.timed_out_at.lock();
        timed_out_at.retain(|_, time| time.elapsed() < TCP_RETRY_DELAY);
        timed_out_at.contains_key(&addr)
    }
}
