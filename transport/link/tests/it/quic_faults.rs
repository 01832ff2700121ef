//! Tests of the QUIC link with misconfigured, broken, hostile and dead peers.

use std::sync::Arc;

use bytes::Bytes;
use gantry_link::conformance::{LinkFixture, Recorder, await_event, envelope};
use gantry_link::identity::{CertificateAuthority, ClusterUuid};
use gantry_link::quic::QuicLink;
use gantry_link::{Certainty, Inbound, Link, Peer, PeerEvent, Responder};
use gantry_wire::{AskError, BootId, Envelope, NodeId, NotDelivered, Role};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use crate::fixture::raw::{self, Greeting, RawFrame, RawLane};
use crate::fixture::{ASK_DEADLINE_MS, QuicFixture, TEST_TIMEOUT, new_boot, now_unix_s};

const HELLO_TIMEOUT_CODE: u64 = 5;
const HELLO_REFUSED_CODE: u64 = 6;
const BAD_FRAME_CODE: u64 = 7;

fn another_cluster() -> CertificateAuthority {
    let cluster = ClusterUuid(Uuid::from_u128(0xc2));
    CertificateAuthority::create(cluster, now_unix_s()).expect("authority")
}

fn admin_id() -> NodeId {
    NodeId(Uuid::from_u128(0xad))
}

/// Asks until `node` is unreachable with a reason that contains all of `words`. Retrying is needed
/// because on a busy machine the first dial may outlast an ask.
async fn assert_unreachable(link: &QuicLink, node: NodeId, words: &[&str]) {
    let mut last_reason = String::new();
    let retry = async {
        while !words.iter().all(|word| last_reason.contains(word)) {
            last_reason = match link.ask(node, envelope("/echo", "x", 300)).await {
                Err(AskError::NotDelivered(NotDelivered::Unreachable { reason, .. })) => reason,
                other => panic!("must not be delivered: {other:?}"),
            };
        }
    };
    let in_time = timeout(TEST_TIMEOUT, retry).await.is_ok();
    assert!(in_time, "another reason: {last_reason}");
}

#[tokio::test]
async fn a_server_of_another_cluster_is_refused_with_the_reason() {
    let fixture = QuicFixture::new();
    let ours = fixture.start_node(0, Recorder::new());
    let theirs = another_cluster().issue_new(Role::Node, QuicFixture::node_id(1).0, now_unix_s());
    let their_inbound = Recorder::new();
    let foreign_node =
        QuicLink::start(fixture.config(theirs.expect("issues"), their_inbound.clone()));
    let foreign_node = foreign_node.expect("starts");
    ours.add_peer(QuicFixture::node_id(1), vec![foreign_node.local_addr()]);
    assert_unreachable(&ours, QuicFixture::node_id(1), &["belongs to cluster"]).await;
    assert!(their_inbound.asks().is_empty());
}

#[tokio::test]
async fn a_client_of_another_cluster_is_refused() {
    let fixture = QuicFixture::new();
    let ours = fixture.start_node(0, Recorder::new());
    let theirs = another_cluster().issue_new(Role::Node, QuicFixture::node_id(1).0, now_unix_s());
    let endpoint = raw::client_endpoint(Some(&theirs.expect("issues")));
    // In TLS 1.3 the client finishes the handshake first and learns of the rejection afterwards.
    let connection = raw::connect(&endpoint, ours.local_addr()).await;
    let end = timeout(TEST_TIMEOUT, connection.closed()).await.expect("it is closed");
    assert!(matches!(end, quinn::ConnectionError::ConnectionClosed(_)), "by TLS: {end}");
    assert!(ours.peers().is_empty());
}

#[tokio::test]
async fn a_forged_certificate_of_our_cluster_is_refused() {
    let fixture = QuicFixture::new();
    let ours = fixture.start_node(0, Recorder::new());
    let forger = CertificateAuthority::create(fixture.authority.cluster(), now_unix_s());
    let forged = forger.expect("authority").issue_new(Role::Candidate, Uuid::nil(), now_unix_s());
    let endpoint = raw::client_endpoint(Some(&forged.expect("issues")));
    let connection = raw::connect(&endpoint, ours.local_addr()).await;
    let end = timeout(TEST_TIMEOUT, connection.closed()).await.expect("it is closed");
    assert!(matches!(end, quinn::ConnectionError::ConnectionClosed(_)), "by TLS: {end}");
}

#[tokio::test]
async fn an_admin_cannot_pose_as_a_server() {
    let fixture = QuicFixture::new();
    let ours = fixture.start_node(0, Recorder::new());
    let endpoint = raw::server_endpoint(&fixture.issue(Role::Admin, QuicFixture::node_id(1)));
    let addr = endpoint.local_addr().expect("bound");
    drop(gantry_tasks::spawn_once(async move {
        while let Some(incoming) = endpoint.accept().await {
            drop(incoming.await);
        }
    }));
    ours.add_peer(QuicFixture::node_id(1), vec![addr]);
    assert_unreachable(&ours, QuicFixture::node_id(1), &["role admin"]).await;
}

#[tokio::test]
async fn another_node_at_the_address_is_refused_with_both_names() {
    let fixture = QuicFixture::new();
    let ours = fixture.start_node(0, Recorder::new());
    let other_inbound = Recorder::new();
    let other = fixture.start_node(1, other_inbound.clone());
    let expected = QuicFixture::node_id(7);
    ours.add_peer(expected, vec![other.local_addr()]);
    let both = [QuicFixture::node_id(1), expected].map(|node| node.to_string());
    assert_unreachable(&ours, expected, &both.each_ref().map(String::as_str)).await;
    assert!(other_inbound.asks().is_empty());
}

#[tokio::test]
async fn a_node_id_that_is_not_in_the_certificate_is_refused() {
    let fixture = QuicFixture::new();
    let ours = fixture.start_node(0, Recorder::new());
    for credentials in
        [fixture.issue(Role::Node, QuicFixture::node_id(1)), fixture.issue(Role::Admin, admin_id())]
    {
        let endpoint = raw::client_endpoint(Some(&credentials));
        let connection = raw::connect(&endpoint, ours.local_addr()).await;
        let hello = RawFrame::hello(QuicFixture::node_id(5), new_boot());
        let _answer = raw::send_hello(&connection, &hello).await;
        let (code, reason) =
            timeout(TEST_TIMEOUT, raw::wait_for_close(&connection)).await.expect("closed");
        assert_eq!(code, HELLO_REFUSED_CODE);
        assert!(reason.contains("node id"), "{reason}");
    }
    assert!(ours.peers().is_empty());
}

#[tokio::test]
async fn a_hello_without_a_common_version_is_refused_with_both_lists() {
    let fixture = QuicFixture::new();
    let ours = fixture.start_node(0, Recorder::new());
    let endpoint = raw::client_endpoint(Some(&fixture.issue(Role::Node, QuicFixture::node_id(1))));
    let connection = raw::connect(&endpoint, ours.local_addr()).await;
    let mut hello = RawFrame::hello(QuicFixture::node_id(1), new_boot());
    if let RawFrame::Greeting(Greeting::Hello { versions, .. }) = &mut hello {
        *versions = vec![77];
    }
    let _answer = raw::send_hello(&connection, &hello).await;
    let (code, reason) =
        timeout(TEST_TIMEOUT, raw::wait_for_close(&connection)).await.expect("closed");
    assert_eq!(code, HELLO_REFUSED_CODE);
    assert!(reason.contains("77") && reason.contains("[2]"), "{reason}");
}

#[tokio::test]
async fn a_peer_that_never_says_hello_is_closed_and_never_up() {
    let fixture = QuicFixture::new();
    let ours = fixture.start_node(0, Recorder::new());
    let mut events = ours.events();
    let endpoint = raw::client_endpoint(Some(&fixture.issue(Role::Node, QuicFixture::node_id(1))));
    let connection = raw::connect(&endpoint, ours.local_addr()).await;
    let (code, _) = timeout(TEST_TIMEOUT, raw::wait_for_close(&connection)).await.expect("closed");
    assert_eq!(code, HELLO_TIMEOUT_CODE);
    assert!(events.try_recv().is_err(), "it was never a peer");
}

/// Connects a hostile node with a genuine certificate to `ours`.
async fn connect_hostile_node(
    fixture: &QuicFixture,
    ours: &QuicLink,
) -> (quinn::Endpoint, quinn::Connection) {
    let endpoint = raw::client_endpoint(Some(&fixture.issue(Role::Node, QuicFixture::node_id(1))));
    let connection = raw::connect(&endpoint, ours.local_addr()).await;
    let hello = RawFrame::hello(QuicFixture::node_id(1), new_boot());
    let mut answer = raw::send_hello(&connection, &hello).await;
    assert!(matches!(raw::read_greeting(&mut answer).await, Greeting::HelloReply { .. }));
    (endpoint, connection)
}

/// Sends `bytes` on a lane and checks that only that stream is closed: a new one must work.
async fn assert_only_stream_is_closed(bytes: &[u8]) {
    let fixture = QuicFixture::new();
    let ours = fixture.start_node(0, Recorder::new());
    let (_endpoint, connection) = connect_hostile_node(&fixture, &ours).await;
    let (mut send, mut recv) = raw::open_lane(&connection, RawLane::User).await;
    // The write may fail if the first bytes already caused the stream to be closed.
    drop(send.write_all(bytes).await);
    let stopped = timeout(TEST_TIMEOUT, send.stopped()).await.expect("in time").expect("connected");
    assert_eq!(stopped.map(quinn::VarInt::into_inner), Some(BAD_FRAME_CODE));
    let read = timeout(TEST_TIMEOUT, recv.read_chunk(1, true)).await.expect("in time");
    assert!(matches!(read, Err(quinn::ReadError::Reset(_))), "{read:?}");

    let (mut send, mut recv) = raw::open_lane(&connection, RawLane::User).await;
    let ask = RawFrame::Ask { id: 5, path: "/echo", name: "any", body: "still here" };
    send.write_all(&ask.to_bytes()).await.expect("writes");
    let reply = timeout(TEST_TIMEOUT, raw::read_bytes(&mut recv)).await.expect("in time");
    assert_eq!(reply, [&[4, 5], "still here".as_bytes()].concat());
    assert_eq!(ours.peers().len(), 1, "the peer itself is still connected");
}

#[tokio::test]
async fn garbage_closes_only_its_stream() {
    assert_only_stream_is_closed(&[0, 0, 0, 4, 0xc1, 0xc1, 0xc1, 0xc1]).await;
}

#[tokio::test]
async fn an_oversized_length_closes_only_its_stream() {
    assert_only_stream_is_closed(&[0xff, 0xff, 0xff, 0xff]).await;
}

#[tokio::test]
async fn a_frame_in_the_wrong_place_closes_only_its_stream() {
    let hello = RawFrame::hello(QuicFixture::node_id(1), new_boot());
    assert_only_stream_is_closed(&hello.to_bytes()).await;
}

#[tokio::test]
async fn a_megabyte_of_empty_maps_closes_only_its_stream() {
    let mut bytes = (1024_u32 * 1024).to_be_bytes().to_vec();
    // An error reply to ask 5, followed by a huge MessagePack array.
    bytes.extend([5, 5, 0xdd, 0x00, 0x0f, 0xff, 0xf9]);
    bytes.resize(4 + 1024 * 1024, 0x80);
    assert_only_stream_is_closed(&bytes).await;
}

#[tokio::test]
async fn a_megabyte_of_nested_arrays_closes_only_its_stream() {
    let mut bytes = (1024_u32 * 1024).to_be_bytes().to_vec();
    bytes.extend([5, 5]);
    bytes.resize(4 + 1024 * 1024, 0x91);
    assert_only_stream_is_closed(&bytes).await;
}

#[tokio::test]
async fn a_path_in_a_slot_that_was_never_filled_closes_only_its_stream() {
    assert_only_stream_is_closed(&[0, 0, 0, 5, 3, 9, 0, 77, 0]).await;
}

/// Lets `ours` dial a raw peer, and completes the hello exchange.
async fn connect_to_raw_node(
    fixture: &QuicFixture,
    ours: &QuicLink,
) -> (quinn::Endpoint, quinn::Connection) {
    let endpoint = raw::server_endpoint(&fixture.issue(Role::Node, QuicFixture::node_id(1)));
    ours.add_peer(QuicFixture::node_id(1), vec![endpoint.local_addr().expect("bound")]);
    // Dialing is on demand.
    ours.tell(QuicFixture::node_id(1), envelope("/echo", "first", ASK_DEADLINE_MS))
        .expect("accepted");
    let connection = accept_and_answer_hello(fixture, &endpoint).await;
    (endpoint, connection)
}

/// Accepts the next connection and answers its hello with a new boot id.
async fn accept_and_answer_hello(
    fixture: &QuicFixture,
    endpoint: &quinn::Endpoint,
) -> quinn::Connection {
    let connection = endpoint.accept().await.expect("dialed").await.expect("connects");
    let (mut send, mut recv) = connection.accept_bi().await.expect("hello stream");
    assert!(matches!(raw::read_greeting(&mut recv).await, Greeting::Hello { .. }));
    let reply = RawFrame::Greeting(Greeting::HelloReply {
        version: 2,
        cluster: fixture.authority.cluster(),
        node: QuicFixture::node_id(1),
        boot: new_boot(),
        features: Vec::new(),
    });
    send.write_all(&reply.to_bytes()).await.expect("writes");
    connection
}

/// Accepts the next lane that the dialer opens.
async fn accept_next_lane(
    connection: &quinn::Connection,
) -> (RawLane, quinn::SendStream, quinn::RecvStream) {
    let accepted = timeout(TEST_TIMEOUT, connection.accept_bi()).await.expect("in time");
    let (send, mut recv) = accepted.expect("a stream");
    (raw::read_lane(&mut recv).await, send, recv)
}

#[tokio::test]
async fn a_bad_answer_makes_sent_asks_unknown_and_the_lane_is_opened_again() {
    let fixture = QuicFixture::new();
    let ours = fixture.start_node(0, Recorder::new());
    let (_endpoint, connection) = connect_to_raw_node(&fixture, &ours).await;
    let mut lanes = [accept_next_lane(&connection).await, accept_next_lane(&connection).await];
    let ask = ours.ask(QuicFixture::node_id(1), envelope("/locks", "x", ASK_DEADLINE_MS));
    let (_, send, recv) =
        lanes.iter_mut().find(|(lane, ..)| matches!(lane, RawLane::Control)).expect("one of two");
    let _id = raw::read_ask(recv).await;
    send.write_all(&[0, 0, 0, 1, 0xc1]).await.expect("writes");
    let outcome = timeout(TEST_TIMEOUT, ask).await.expect("in time");
    assert!(matches!(outcome, Err(AskError::Unknown(_))), "{outcome:?}");
    let (again, ..) = accept_next_lane(&connection).await;
    assert!(matches!(again, RawLane::Control), "the same lane, on a new stream");
}

#[tokio::test]
async fn a_control_message_does_not_wait_behind_a_stalled_user_lane() {
    let fixture = QuicFixture::new();
    let ours = fixture.start_node(0, Recorder::new());
    let (_endpoint, connection) = connect_to_raw_node(&fixture, &ours).await;
    let mut lanes = [accept_next_lane(&connection).await, accept_next_lane(&connection).await];
    // The user lane is never read, so flow control stops it.
    for _ in 0..20 {
        let bulk = envelope("/echo", vec![0; 1024 * 1024], ASK_DEADLINE_MS);
        ours.tell(QuicFixture::node_id(1), bulk).expect("accepted");
    }
    let ask = ours.ask(QuicFixture::node_id(1), envelope("/locks", "now", ASK_DEADLINE_MS));
    let (_, send, recv) =
        lanes.iter_mut().find(|(lane, ..)| matches!(lane, RawLane::Control)).expect("one of two");
    let id = timeout(TEST_TIMEOUT, raw::read_ask(recv)).await.expect("it overtakes");
    let reply = RawFrame::Reply { id, body: b"granted".to_vec() };
    send.write_all(&reply.to_bytes()).await.expect("writes");
    assert_eq!(timeout(TEST_TIMEOUT, ask).await.expect("in time"), Ok(Bytes::from("granted")));
}

#[tokio::test]
async fn a_peer_that_does_not_read_fills_its_queue_and_then_is_refused() {
    let fixture = QuicFixture::new();
    let ours = fixture.start_node(0, Recorder::new());
    let (_endpoint, connection) = connect_to_raw_node(&fixture, &ours).await;
    let _lanes = [accept_next_lane(&connection).await, accept_next_lane(&connection).await];
    let refused = (0..100).find_map(|_| {
        let bulk = envelope("/echo", vec![0; 1024 * 1024], ASK_DEADLINE_MS);
        ours.tell(QuicFixture::node_id(1), bulk).err()
    });
    assert!(matches!(refused, Some(NotDelivered::MailboxFull(_))), "{refused:?}");
}

/// Accepts lanes until the dialer opens a user lane.
async fn accept_user_lane(
    connection: &quinn::Connection,
) -> (quinn::SendStream, quinn::RecvStream) {
    loop {
        if let (RawLane::User, send, recv) = accept_next_lane(connection).await {
            return (send, recv);
        }
    }
}

/// Skips tells and returns the id of the next ask.
async fn read_next_ask(recv: &mut quinn::RecvStream) -> u8 {
    loop {
        if let [3, id, ..] =
            timeout(TEST_TIMEOUT, raw::read_bytes(recv)).await.expect("it comes")[..]
        {
            return id;
        }
    }
}

#[tokio::test]
async fn lost_connection_fails_sent_asks_and_queued_asks_use_the_next_one() {
    let fixture = QuicFixture::new();
    let ours = fixture.start_node(0, Recorder::new());
    let (endpoint, connection) = connect_to_raw_node(&fixture, &ours).await;
    let (_send, mut recv) = accept_user_lane(&connection).await;
    let ask = || ours.ask(QuicFixture::node_id(1), envelope("/echo", "x", ASK_DEADLINE_MS));
    let sent_ask = ask();
    read_next_ask(&mut recv).await;
    // Stop reading the lane, so that flow control blocks it and the last ask stays queued.
    for _ in 0..8 {
        let bulk = envelope("/echo", vec![0; 1024 * 1024], ASK_DEADLINE_MS);
        ours.tell(QuicFixture::node_id(1), bulk).expect("accepted");
    }
    let queued_ask = ask();
    connection.close(0_u32.into(), b"as if it had died");
    let outcome = timeout(TEST_TIMEOUT, sent_ask).await.expect("resolved");
    assert!(matches!(outcome, Err(AskError::Unknown(_))), "{outcome:?}");

    let connection = accept_and_answer_hello(&fixture, &endpoint).await;
    let (mut send, mut recv) = accept_user_lane(&connection).await;
    let id = read_next_ask(&mut recv).await;
    let reply = RawFrame::Reply { id, body: b"here".to_vec() };
    send.write_all(&reply.to_bytes()).await.expect("writes");
    assert_eq!(timeout(TEST_TIMEOUT, queued_ask).await.expect("resolved"), Ok(Bytes::from("here")));
}

#[tokio::test]
async fn restart_on_the_same_port_is_noticed_before_the_idle_timeout() {
    let fixture = QuicFixture::new();
    let a = fixture.start_node(0, Recorder::new());
    let mut b = fixture.start_node(1, Recorder::new());
    a.add_peer(QuicFixture::node_id(1), vec![b.local_addr()]);
    a.ask(QuicFixture::node_id(1), envelope("/echo", "x", ASK_DEADLINE_MS))
        .await
        .expect("connects");
    let start = Instant::now();
    loop {
        let mut events = a.events();
        let old = b.boot();
        fixture.crash(1).await;
        // The new process knows no peers, so it does not dial.
        b = fixture.start_node(1, Recorder::new());
        let up = |event: &PeerEvent| matches!(event, PeerEvent::Up(peer) if peer.boot == b.boot());
        let seen = await_event(&mut events, "the new boot", up).await;
        let downs: Vec<_> = seen.iter().filter_map(|event| down_event_for(event, old)).collect();
        assert!(downs.iter().any(|(certainty, _)| *certainty == Certainty::Gone), "{seen:?}");
        if downs[0].1.contains("does not know the connection") {
            return;
        }
        // On a busy machine, the idle timeout may have come first. Try again.
        assert!(start.elapsed() < TEST_TIMEOUT, "always by silence: {seen:?}");
    }
}

/// The certainty and the reason, if `event` reports `wanted_boot` as down.
fn down_event_for(event: &PeerEvent, wanted_boot: BootId) -> Option<(Certainty, &str)> {
    match event {
        PeerEvent::Down { boot, certainty, reason, .. } if *boot == wanted_boot => {
            Some((*certainty, reason.as_str()))
        }
        _ => None,
    }
}

#[tokio::test]
async fn older_boot_cannot_replace_a_newer_one() {
    let fixture = QuicFixture::new();
    let ours = fixture.start_node(0, Recorder::new());
    let credentials = fixture.issue(Role::Node, QuicFixture::node_id(1));
    let hello_of = |boot| RawFrame::hello(QuicFixture::node_id(1), boot);
    let old = new_boot();
    let new = new_boot();
    let endpoint = raw::client_endpoint(Some(&credentials));
    let mut held = Vec::new();
    for boot in [old, new] {
        let connection = raw::connect(&endpoint, ours.local_addr()).await;
        held.push(connection.clone());
        let mut answer = raw::send_hello(&connection, &hello_of(boot)).await;
        assert!(matches!(raw::read_greeting(&mut answer).await, Greeting::HelloReply { .. }));
        assert_eq!(ours.peers()[0].boot, boot);
    }
    let late = raw::connect(&endpoint, ours.local_addr()).await;
    let _answer = raw::send_hello(&late, &hello_of(old)).await;
    let (_, reason) = timeout(TEST_TIMEOUT, raw::wait_for_close(&late)).await.expect("closed");
    assert!(reason.contains("newer"), "{reason}");
    assert_eq!(ours.peers()[0].boot, new);
}

/// Panics on tells and passes asks to a recorder.
struct PanicOnTell(Arc<Recorder>);

impl Inbound for PanicOnTell {
    fn tell(&self, _from: &Peer, envelope: Envelope) -> Result<(), NotDelivered> {
        panic!("cannot take {}", envelope.message);
    }

    fn ask(&self, from: &Peer, envelope: Envelope, answer: Responder) {
        self.0.ask(from, envelope, answer);
    }
}

#[tokio::test]
async fn panicking_receiver_closes_only_its_connection() {
    let fixture = QuicFixture::new();
    let a = fixture.start_node(0, Recorder::new());
    let b = fixture.start_node(1, Arc::new(PanicOnTell(Recorder::new())));
    a.add_peer(QuicFixture::node_id(1), vec![b.local_addr()]);
    let echo = || a.ask(QuicFixture::node_id(1), envelope("/echo", "x", ASK_DEADLINE_MS));
    echo().await.expect("connects");
    let mut events = a.events();
    a.tell(QuicFixture::node_id(1), envelope("/any", "boom", ASK_DEADLINE_MS)).expect("accepted");
    let silent =
        |event: &PeerEvent| matches!(event, PeerEvent::Down { certainty: Certainty::Silent, .. });
    await_event(&mut events, "the end of the connection", silent).await;
    assert!(echo().await.is_ok(), "the next connection works");
}

#[tokio::test]
async fn bind_error_names_the_address() {
    let fixture = QuicFixture::new();
    let ours = fixture.start_node(0, Recorder::new());
    let mut config =
        fixture.config(fixture.issue(Role::Node, QuicFixture::node_id(1)), Recorder::new());
    config.bind = ours.local_addr();
    let refused = QuicLink::start(config).map(|_| ()).expect_err("taken");
    assert!(refused.to_string().contains(&ours.local_addr().to_string()), "{refused}");
    drop(Arc::clone(&ours));
}
