//! Tests of bulk transfers that the conformance suite cannot run on both links.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use gantry_link::conformance::{
    Recorder, TransferReceiver, accept_transfers, await_event, envelope,
};
use gantry_link::sim::{SimConfig, SimLink, SimNetwork};
use gantry_link::{BulkError, BulkOpen, BulkRefusal, BulkRoute, BulkStream, Link, PeerEvent};
use gantry_wire::{Access, BootId, NodeId, Role};
use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::fixture::raw::{self, Greeting, RawFrame};
use crate::fixture::{ASK_DEADLINE_MS, QuicFixture, TEST_TIMEOUT, loopback, new_boot};

const BULK_DONE_CODE: u64 = 11;

/// The stall timeout. It is duplicated here so that changing the original is deliberate.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// More bytes than a transfer can have in flight.
const FLOOD_BYTES: usize = 32 * 1024 * 1024;

fn idle_error() -> BulkError {
    BulkError::Idle { ms: 30_000 }
}

/// Starts two simulated nodes and opens a transfer between them.
async fn open_simulated_transfer() -> ([SimLink; 2], [BulkStream; 2]) {
    let network = SimNetwork::new(1, SimConfig::default());
    let ids = [1, 2].map(|n| NodeId(Uuid::from_u128(n)));
    let start = |node: NodeId| network.start(node, Role::Node, BootId(node.0), Recorder::new());
    let links = ids.map(start);
    links[0].add_peer(ids[1], vec![network.addr(ids[1])]);
    let mut incoming: TransferReceiver = accept_transfers(&links[1], "volume", Access::Peer);
    let open = BulkOpen::new("volume", Bytes::new());
    let ours = links[0].open_bulk(ids[1], open).await.expect("it is taken");
    let (.., theirs) = incoming.recv().await.expect("it came");
    (links, [ours, theirs])
}

#[tokio::test(start_paused = true)]
async fn reader_times_out_without_data() {
    let (_links, [mut ours, mut theirs]) = open_simulated_transfer().await;
    let start = Instant::now();
    assert_eq!(theirs.reader.read().await, Err(idle_error()));
    assert_eq!(start.elapsed(), STALL_TIMEOUT);
    // The timeout affects only that read: later data still arrives intact.
    ours.writer.write(Bytes::from_static(b"late")).await.expect("it takes it");
    assert_eq!(theirs.reader.read().await, Ok(Some(Bytes::from_static(b"late"))));
}

#[tokio::test(start_paused = true)]
async fn writer_times_out_if_the_peer_does_not_read() {
    let (_links, [mut ours, theirs]) = open_simulated_transfer().await;
    let start = Instant::now();
    let written = ours.writer.write(vec![0; FLOOD_BYTES].into()).await;
    assert_eq!(written, Err(idle_error()));
    assert!(start.elapsed() >= STALL_TIMEOUT, "{:?}", start.elapsed());
    assert_eq!(ours.writer.finish().await, Err(idle_error()), "finishing times out as well");
    drop(theirs);
}

#[tokio::test(start_paused = true)]
async fn slow_transfer_does_not_time_out() {
    let (_links, [mut ours, mut theirs]) = open_simulated_transfer().await;
    let send = async {
        for n in 0..5 {
            sleep(STALL_TIMEOUT - Duration::from_secs(1)).await;
            ours.writer.write(vec![n].into()).await?;
        }
        ours.writer.finish().await
    };
    let receive = async {
        let mut received = Vec::new();
        while let Some(bytes) = theirs.reader.read().await? {
            received.extend_from_slice(&bytes);
        }
        Ok::<_, BulkError>(received)
    };
    let (sent, received) = tokio::join!(send, receive);
    assert_eq!((sent, received), (Ok(()), Ok(vec![0, 1, 2, 3, 4])));
}

#[tokio::test]
async fn refused_opener_is_disconnected_once_it_has_read_the_refusal() {
    let fixture = QuicFixture::new();
    let ours = fixture.start_node(0, Recorder::new());
    let endpoint = raw::client_endpoint(Some(&fixture.issue(Role::Node, QuicFixture::node_id(1))));
    // How long the link waits for an opener that does not read the refusal. A busy machine can be
    // that slow anyway, so the test retries.
    let linger = Duration::from_secs(5);
    let test_start = Instant::now();
    loop {
        let start = Instant::now();
        assert_refused_and_closed(&endpoint, ours.local_addr()).await;
        if start.elapsed() < linger {
            return;
        }
        assert!(
            test_start.elapsed() < TEST_TIMEOUT,
            "its slot is always held for {:?}",
            start.elapsed()
        );
    }
}

/// Requests an unknown kind of transfer and, unlike a real opener, leaves the connection open.
async fn assert_refused_and_closed(endpoint: &quinn::Endpoint, addr: SocketAddr) {
    let connection = raw::connect(endpoint, addr).await;
    let bulk = RawFrame::bulk(QuicFixture::node_id(1), new_boot(), "picture");
    let mut answer = raw::send_hello(&connection, &bulk).await;
    let Greeting::BulkReply { refusal, .. } = raw::read_greeting(&mut answer).await else {
        panic!("no reply to a bulk hello");
    };
    assert_eq!(refusal, Some(BulkRefusal::UnknownKind { kind: "picture".to_owned() }));
    let (code, _) = timeout(TEST_TIMEOUT, raw::wait_for_close(&connection)).await.expect("closed");
    assert_eq!(code, BULK_DONE_CODE);
}

/// Runs `work` while `socket` relays packets between two addresses.
pub(crate) async fn with_relay<T>(
    socket: &UdpSocket,
    addrs: [SocketAddr; 2],
    work: impl Future<Output = T>,
) -> T {
    let [a, b] = addrs;
    let relay = async {
        let mut packet = vec![0; 64 * 1024];
        loop {
            let (n_bytes, from) = socket.recv_from(&mut packet).await.expect("receives");
            let to = if from == a { b } else { a };
            socket.send_to(&packet[..n_bytes], to).await.expect("sends");
        }
    };
    tokio::select! {
        biased;
        done = timeout(TEST_TIMEOUT, work) => done.expect("in time"),
        () = relay => unreachable!(),
    }
}

#[tokio::test]
async fn transfer_survives_a_pause_that_marks_its_peer_silent() {
    let fixture = QuicFixture::new();
    let peer = QuicFixture::node_id(1);
    let [a, b] = [0, 1].map(|n| fixture.start_node(n, Recorder::new()));
    let socket = UdpSocket::bind(loopback(0)).await.expect("binds");
    let addrs = [a.local_addr(), b.local_addr()];
    a.add_peer(peer, vec![socket.local_addr().expect("bound")]);
    let mut incoming = accept_transfers(&*b, "volume", Access::Peer);
    let open = async {
        a.ask(peer, envelope("/echo", "x", ASK_DEADLINE_MS)).await.expect("connects");
        a.open_bulk(peer, BulkOpen { route: BulkRoute::Quic, ..BulkOpen::new("volume", "") }).await
    };
    let mut ours = with_relay(&socket, addrs, open).await.expect("it is accepted");
    let (.., mut theirs) = incoming.recv().await.expect("it came");

    await_event(&mut a.events(), "silence", |event| matches!(event, PeerEvent::Down { .. })).await;
    a.ask(peer, envelope("/echo", "x", 2000)).await.expect_err("the pause goes on");

    ours.writer.write(Bytes::from_static(b"later")).await.expect("it takes it");
    let read = with_relay(&socket, addrs, theirs.reader.read()).await;
    assert_eq!(read, Ok(Some(Bytes::from_static(b"later"))));
}
