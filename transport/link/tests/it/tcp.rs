//! Tests of the route that the data of a bulk transfer takes.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use gantry_link::conformance::{Recorder, TransferReceiver, accept_transfers};
use gantry_link::quic::QuicLink;
use gantry_link::{BulkError, BulkOpen, BulkRoute, BulkStream, Link};
use gantry_wire::Access;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::bulk::with_relay;
use crate::fixture::{QuicFixture, TEST_TIMEOUT, loopback};

const SECRET: &[u8] = b"the memory of a guest";

/// Another address of the loopback interface.
fn loopback_ip(last: u8) -> IpAddr {
    Ipv4Addr::new(127, 0, 0, last).into()
}

struct Nodes {
    opener: Arc<QuicLink>,
    receiver: Arc<QuicLink>,
    incoming: TransferReceiver,
    _fixture: QuicFixture,
}

impl Nodes {
    fn start() -> Self {
        let fixture = QuicFixture::new();
        let [opener, receiver] = [0, 1].map(|n| fixture.start_node(n, Recorder::new()));
        opener.add_peer(receiver.this_node(), vec![receiver.local_addr()]);
        let incoming = accept_transfers(&*receiver, "volume", Access::Peer);
        Self { opener, receiver, incoming, _fixture: fixture }
    }

    async fn open(&mut self, route: BulkRoute) -> [BulkStream; 2] {
        let open = BulkOpen { route, ..BulkOpen::new("volume", "") };
        let ours = self.opener.open_bulk(self.receiver.this_node(), open).await.expect("opens");
        let theirs = timeout(TEST_TIMEOUT, self.incoming.recv()).await.expect("in time");
        [ours, theirs.expect("it came").2]
    }

    /// Sends [`SECRET`], and returns why it took another route.
    async fn transfer(&mut self, route: BulkRoute) -> Option<String> {
        let [mut ours, mut theirs] = self.open(route).await;
        ours.writer.write(Bytes::from_static(SECRET)).await.expect("it takes it");
        assert_eq!(theirs.reader.read().await, Ok(Some(Bytes::from_static(SECRET))));
        ours.writer.finish().await.expect("it has arrived");
        ours.fallback_reason
    }

    /// Lets the opener see the receiver at another IP address, where only UDP is relayed.
    async fn hide_behind(&self, ip: IpAddr) -> (UdpSocket, [SocketAddr; 2]) {
        let socket = UdpSocket::bind((ip, 0)).await.expect("binds");
        self.opener.add_peer(self.receiver.this_node(), vec![socket.local_addr().expect("bound")]);
        (socket, [self.opener.local_addr(), self.receiver.local_addr()])
    }
}

/// The local ports of this machine's established TCP connections on `ip`.
fn established_ports(ip: IpAddr) -> Vec<u16> {
    let IpAddr::V4(ip) = ip else { panic!("only IPv4") };
    let prefix = format!("{:08X}:", u32::from_ne_bytes(ip.octets()));
    let table = std::fs::read_to_string("/proc/net/tcp").expect("reads");
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.filter(|row| row[3] == "01")
        .filter_map(|row| u16::from_str_radix(row[1].strip_prefix(&prefix)?, 16).ok())
        .collect()
}

#[tokio::test]
async fn data_takes_the_preferred_address() {
    let mut nodes = Nodes::start();
    let ip = loopback_ip(21);
    let [ours, _theirs] = nodes.open(BulkRoute::TcpAt(ip)).await;
    assert_eq!(ours.fallback_reason, None);
    assert!(established_ports(ip).contains(&nodes.receiver.local_addr().port()));
}

#[tokio::test]
async fn an_address_that_the_receiver_lacks_is_named_and_the_usual_one_is_used() {
    let absent = Ipv4Addr::new(192, 0, 2, 200).into();
    let reason = Nodes::start().transfer(BulkRoute::TcpAt(absent)).await.expect("a reason");
    assert!(reason.starts_with("the receiver cannot listen on 192.0.2.200"), "{reason}");
    assert!(reason.ends_with("; TCP to 127.0.0.1 is used instead"), "{reason}");
}

#[tokio::test]
async fn quic_carries_the_data_if_the_port_is_closed() {
    let mut nodes = Nodes::start();
    let (socket, addrs) = nodes.hide_behind(loopback_ip(22)).await;
    let reason = with_relay(&socket, addrs, nodes.transfer(BulkRoute::Tcp)).await;
    let reason = reason.expect("a reason");
    assert!(reason.starts_with("TCP to 127.0.0.22:") && reason.contains("; QUIC"), "{reason}");
}

#[tokio::test]
async fn another_port_is_used_if_a_program_has_the_usual_one() {
    let mut nodes = Nodes::start();
    let ip = loopback_ip(23);
    let _other = TcpListener::bind((ip, nodes.receiver.local_addr().port())).await.expect("binds");
    assert_eq!(nodes.transfer(BulkRoute::TcpAt(ip)).await, None);
}

#[tokio::test]
async fn strangers_are_disconnected_and_keep_no_node_out() {
    let mut nodes = Nodes::start();
    let ip = loopback_ip(24);
    nodes.transfer(BulkRoute::TcpAt(ip)).await;
    let addr = SocketAddr::new(ip, nodes.receiver.local_addr().port());
    let mut silent = Vec::new();
    for _ in 0..300 {
        silent.push(TcpStream::connect(addr).await.expect("connects"));
    }
    assert_eq!(nodes.transfer(BulkRoute::TcpAt(ip)).await, None);
    let mut guessing = TcpStream::connect(addr).await.expect("connects");
    guessing.write_all(&[7; 16]).await.expect("written");
    assert_eq!(guessing.read(&mut [0; 1]).await.expect("closed"), 0);
}

/// Relays one TCP connection to `to`, and shows what the client sends. Closes it after `cut`
/// such bytes.
async fn tap(listener: TcpListener, to: SocketAddr, seen: mpsc::UnboundedSender<u8>, cut: usize) {
    let (mut client, _) = listener.accept().await.expect("a connection");
    let mut server = TcpStream::connect(to).await.expect("connects");
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let forward = async {
        for _ in 0..cut {
            let Ok(byte) = from_client.read_u8().await else { break };
            seen.send(byte).expect("the test listens");
            to_server.write_u8(byte).await.expect("written");
        }
    };
    tokio::select! {
        biased;
        () = forward => {}
        _ = tokio::io::copy(&mut from_server, &mut to_client) => {}
    }
}

/// Runs `test` while its TCP connection passes through [`tap`]. Returns what the opener has sent.
async fn with_tap(ip: IpAddr, cut: usize, test: impl AsyncFnOnce(&mut Nodes)) -> Vec<u8> {
    let mut nodes = Nodes::start();
    // The usual port may be in use, so find out which one the receiver has.
    let before = established_ports(loopback(0).ip());
    let first = nodes.open(BulkRoute::Tcp).await;
    let usual = nodes.receiver.local_addr();
    if !established_ports(usual.ip()).contains(&usual.port()) || before.contains(&usual.port()) {
        drop(first);
        return Box::pin(with_tap(ip, cut, test)).await;
    }
    let listener = TcpListener::bind((ip, usual.port())).await.expect("binds");
    let (socket, addrs) = nodes.hide_behind(ip).await;
    let (seen, mut bytes) = mpsc::unbounded_channel();
    let tapping = async {
        tap(listener, usual, seen, cut).await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = with_relay(&socket, addrs, test(&mut nodes)) => {}
        () = tapping => {}
    }
    std::iter::from_fn(|| bytes.try_recv().ok()).collect()
}

#[tokio::test]
async fn the_data_is_encrypted() {
    let test = async |nodes: &mut Nodes| assert_eq!(nodes.transfer(BulkRoute::Tcp).await, None);
    let seen = with_tap(loopback_ip(25), usize::MAX, test).await;
    assert!(seen.len() > SECRET.len() && !seen.windows(SECRET.len()).any(|part| part == SECRET));
}

#[tokio::test]
async fn a_connection_that_is_cut_does_not_look_finished() {
    let test = async |nodes: &mut Nodes| {
        let [mut ours, mut theirs] = nodes.open(BulkRoute::Tcp).await;
        ours.writer.write(vec![0; 100_000].into()).await.expect("it takes it");
        let read = async {
            while theirs.reader.read().await?.is_some() {}
            Ok(())
        };
        let (finished, read) = tokio::join!(ours.writer.finish(), read);
        for outcome in [finished, read] {
            assert!(matches!(outcome, Err(BulkError::Interrupted { .. })), "{outcome:?}");
        }
    };
    with_tap(loopback_ip(26), 50_000, test).await;
}
