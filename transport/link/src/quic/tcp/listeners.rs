//! The receiver's side of a TCP connection.
//!
//! A port is opened when the first transfer asks for its address, so a node needs to know nothing
//! about its networks. A connection without a valid ticket is closed before it costs a handshake.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::abortable;
use futures_util::stream::FuturesUnordered;
use gantry_wire::Role;
use parking_lot::Mutex;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::connection::{Side, TcpConnection};
use crate::bulk::BulkRoute;
use crate::hello::TcpOffer;
use crate::limits::{BULK_OPEN_MAX, HELLO_TIMEOUT};
use crate::quic::hub::Hub;
use crate::quic::transfers::BulkConnection;

/// On how many addresses a link listens. It needs two, and more only after they have changed.
const ADDRESSES_MAX: usize = 16;

/// The delay after a failure to accept, which usually means that no descriptor is free.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

type Tickets = Arc<Mutex<BTreeMap<Uuid, oneshot::Sender<TcpStream>>>>;

/// The TCP ports of a link, and the connections that it expects on them.
#[derive(Default)]
pub(in crate::quic) struct Listeners {
    ports: Mutex<BTreeMap<IpAddr, u16>>,
    tickets: Tickets,
}

impl Listeners {
    /// Prepares for the TCP connection of a transfer. The error is for the opener.
    pub(in crate::quic) fn expect(
        &self,
        hub: &Hub,
        bulk: &Arc<BulkConnection>,
        opener: Role,
        route: BulkRoute,
    ) -> Result<Expected, String> {
        if !matches!(opener, Role::Candidate | Role::Node) {
            return Err("only the nodes of a cluster use TCP".to_owned());
        }
        let own_addr = hub.endpoint().and_then(|endpoint| endpoint.local_addr().ok());
        let own_addr = own_addr.ok_or("the link is closed")?;
        let listen = |ip: IpAddr| {
            let ip = ip.to_canonical();
            let port = self.listen(hub, SocketAddr::new(ip, own_addr.port()));
            port.map_err(|error| format!("the receiver cannot listen on {ip}: {error}"))
        };
        let preferred_port = match route {
            BulkRoute::TcpAt(ip) => Some(listen(ip)),
            BulkRoute::Quic | BulkRoute::Tcp => None,
        };
        let port = listen(bulk.connection.local_ip().unwrap_or(own_addr.ip()))?;
        let offer = TcpOffer { port, preferred_port, ticket: Uuid::new_v4() };
        let (sender, socket) = oneshot::channel();
        let mut tickets = self.tickets.lock();
        tickets.retain(|_, sender| !sender.is_closed());
        tickets.insert(offer.ticket, sender);
        Ok(Expected { offer, socket, bulk: Arc::clone(bulk) })
    }

    /// Returns the port on this address. It is another one than `wanted` if that is in use, as it
    /// is while Ganeti's node daemon runs.
    fn listen(&self, hub: &Hub, wanted: SocketAddr) -> io::Result<u16> {
        let mut ports = self.ports.lock();
        if let Some(port) = ports.get(&wanted.ip()) {
            return Ok(*port);
        }
        if ports.len() == ADDRESSES_MAX {
            return Err(io::Error::other("it listens on too many addresses; restart its daemon"));
        }
        let listener = match bind(wanted) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                tracing::info!(%wanted, "the TCP port for bulk data is in use; taking another one");
                bind(SocketAddr::new(wanted.ip(), 0))
            }
            bound => bound,
        }?;
        let port = listener.local_addr()?.port();
        let listener = Arc::new(listener);
        let tickets = Arc::clone(&self.tickets);
        let accept = move || accept_loop(Arc::clone(&listener), Arc::clone(&tickets));
        hub.tasks.supervise("accept-tcp", accept);
        ports.insert(wanted.ip(), port);
        Ok(port)
    }
}

fn bind(addr: SocketAddr) -> io::Result<TcpListener> {
    let listener = std::net::TcpListener::bind(addr)?;
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// A connection that has been offered to the opener of a transfer.
pub(in crate::quic) struct Expected {
    offer: TcpOffer,
    socket: oneshot::Receiver<TcpStream>,
    bulk: Arc<BulkConnection>,
}

impl Expected {
    pub(in crate::quic) fn offer(&self) -> TcpOffer {
        self.offer.clone()
    }

    /// Waits for the connection, and for its handshake.
    pub(in crate::quic) async fn accept(self) -> Result<TcpConnection, String> {
        let socket = self.socket.await.map_err(|_| "the link is closed")?;
        let started = TcpConnection::start(socket, &self.bulk, Side::Receiver).await;
        started.map_err(|error| format!("TCP failed: {error}"))
    }
}

/// Reads the tickets of new connections. If too many are silent, the oldest is closed, so that
/// they cannot keep a node from connecting.
async fn accept_loop(listener: Arc<TcpListener>, tickets: Tickets) {
    let mut reading = FuturesUnordered::new();
    let mut newest = VecDeque::new();
    loop {
        let accepted = tokio::select! {
            biased;
            Some(_) = reading.next() => continue,
            accepted = listener.accept() => accepted,
        };
        let Ok((socket, _)) = accepted else {
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let (read, handle) = abortable(timeout(HELLO_TIMEOUT, redeem_ticket(socket, &tickets)));
        reading.push(read);
        newest.push_back(handle);
        if newest.len() > BULK_OPEN_MAX
            && let Some(oldest) = newest.pop_front()
        {
            oldest.abort();
        }
    }
}

async fn redeem_ticket(mut socket: TcpStream, tickets: &Tickets) {
    let Ok(ticket) = socket.read_u128().await else { return };
    if let Some(transfer) = tickets.lock().remove(&Uuid::from_u128(ticket)) {
        let _has_ended = transfer.send(socket);
    }
}
