//! Tests that greedy peers cannot lock others out.

use std::collections::BTreeMap;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use gantry_link::conformance::{Recorder, await_event, envelope};
use gantry_link::identity::Credentials;
use gantry_link::quic::{DialError, LinkIdentity, PeerLimits, QuicConfig, QuicLink};
use gantry_link::{Link, PeerEvent};
use gantry_wire::{NodeId, Role};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use crate::fixture::{ASK_DEADLINE_MS, QuicFixture, TEST_TIMEOUT, new_boot, raw};

/// Starts node 0 with the given limits.
fn start_with_limits(fixture: &QuicFixture, limits: PeerLimits) -> QuicLink {
    let credentials = fixture.issue(Role::Node, QuicFixture::node_id(0));
    let config = QuicConfig { limits, ..fixture.config(credentials, Recorder::new()) };
    QuicLink::start(config).expect("starts")
}

fn issue_operator(fixture: &QuicFixture, role: Role, id: u128) -> Credentials {
    fixture.issue(role, NodeId(Uuid::from_u128(id)))
}

/// Connects a new client, as a joiner if `credentials` is `None`. Fails with the peer's reason.
async fn connect_client(
    fixture: &QuicFixture,
    to: &QuicLink,
    credentials: Option<&Credentials>,
) -> Result<QuicLink, String> {
    let identity = match credentials {
        Some(credentials) => LinkIdentity::certified(credentials.clone()),
        None => LinkIdentity::Joiner { authority: fixture.authority.fingerprint() },
    };
    let link = QuicLink::client(identity, new_boot(), Recorder::new()).expect("starts");
    loop {
        match link.connect(vec![to.local_addr()]).await {
            Ok(_) => return Ok(link),
            Err(DialError::Hello { reason, .. }) => return Err(reason),
            // A busy machine may exceed the dial timeout.
            Err(error) => assert!(matches!(error, DialError::Timeout { .. }), "{error}"),
        }
    }
}

#[tokio::test]
async fn half_open_connections_do_not_lock_out_a_node() {
    let endpoint = raw::client_endpoint(None);
    let start = Instant::now();
    loop {
        let fixture = QuicFixture::new();
        let ours =
            start_with_limits(&fixture, PeerLimits { handshakes: 12, ..PeerLimits::default() });
        let node = fixture.start_node(1, Recorder::new());
        ours.add_peer(node.this_node(), vec![node.local_addr()]);
        node.add_peer(ours.this_node(), vec![ours.local_addr()]);
        // These connections never send a hello. Those beyond this machine's share wait for a slot.
        let dial = |_| raw::connect(&endpoint, ours.local_addr());
        let mut waiting: FuturesUnordered<_> = (0..12).map(dial).collect();
        let crowd: Vec<_> = waiting.by_ref().take(4).collect().await;
        let echo = node.ask(ours.this_node(), envelope("/echo", "x", ASK_DEADLINE_MS));
        echo.await.expect("a node gets in");
        if crowd.iter().all(|connection| connection.close_reason().is_none()) {
            return;
        }
        // On a busy machine, the half-open connections may have timed out first. Try again.
        assert!(start.elapsed() < TEST_TIMEOUT, "it always has to wait for them");
    }
}

#[tokio::test]
async fn waiting_peer_gets_the_next_free_slot_without_redialing() {
    let fixture = QuicFixture::new();
    let ours = start_with_limits(&fixture, PeerLimits { handshakes: 3, ..PeerLimits::default() });
    let endpoint = raw::client_endpoint(None);
    let first = raw::connect(&endpoint, ours.local_addr()).await;
    let second = raw::connect(&endpoint, ours.local_addr());
    first.close(0_u32.into(), b"it was enough");
    timeout(TEST_TIMEOUT, second).await.expect("it gets in");
}

#[tokio::test]
async fn one_reader_cannot_lock_out_other_readers_or_administrators() {
    let fixture = QuicFixture::new();
    let ours = start_with_limits(&fixture, PeerLimits { viewers: 4, ..PeerLimits::default() });
    let greedy = issue_operator(&fixture, Role::Reader, 1);
    let mut held = Vec::new();
    let refused = loop {
        match connect_client(&fixture, &ours, Some(&greedy)).await {
            Ok(link) => held.push(link),
            Err(reason) => break reason,
        }
    };
    assert_eq!((held.len(), refused.contains("too many")), (2, true), "{refused}");
    for (role, id) in [(Role::Reader, 2), (Role::Admin, 3)] {
        let other =
            connect_client(&fixture, &ours, Some(&issue_operator(&fixture, role, id))).await;
        held.push(other.unwrap_or_else(|reason| panic!("{role}: {reason}")));
    }
}

#[tokio::test]
async fn joiners_cannot_lock_out_operators() {
    let fixture = QuicFixture::new();
    let ours = start_with_limits(&fixture, PeerLimits { joiners: 6, ..PeerLimits::default() });
    let mut held = Vec::new();
    while let Ok(link) = connect_client(&fixture, &ours, None).await {
        held.push(link);
    }
    assert_eq!(held.len(), 2, "the share of one address");
    connect_client(&fixture, &ours, Some(&issue_operator(&fixture, Role::Reader, 1)))
        .await
        .expect("gets in");
}

#[tokio::test]
async fn revoked_certificate_is_disconnected_and_frees_its_slot() {
    let mut fixture = QuicFixture::new();
    let ours = start_with_limits(&fixture, PeerLimits { viewers: 2, ..PeerLimits::default() });
    let stolen = issue_operator(&fixture, Role::Reader, 1);
    let admin = issue_operator(&fixture, Role::Admin, 2);
    let thief = connect_client(&fixture, &ours, Some(&stolen)).await.expect("gets in");
    let _admin = connect_client(&fixture, &ours, Some(&admin)).await.expect("gets in");
    let mut events = ours.events();
    ours.refuse_revoked(BTreeMap::from([(Uuid::from_u128(1), 7)]));
    let id = thief.this_node();
    let ended = |event: &PeerEvent| matches!(event, PeerEvent::Down { node, .. } if *node == id);
    await_event(&mut events, "its end", ended).await;
    let refused = connect_client(&fixture, &ours, Some(&stolen)).await.map(drop);
    assert!(refused.as_ref().is_err_and(|reason| reason.contains("revoked")), "{refused:?}");
    let roles: Vec<Role> = ours.peers().iter().map(|peer| peer.role).collect();
    assert_eq!(roles, [Role::Admin], "others stay");

    fixture.authority = fixture.authority.with_revision(7);
    let replacement = issue_operator(&fixture, Role::Reader, 1);
    let start = Instant::now();
    while let Err(reason) = connect_client(&fixture, &ours, Some(&replacement)).await {
        // The slot is released only when the session's last task has ended.
        assert!(reason.contains("too many") && start.elapsed() < TEST_TIMEOUT, "{reason}");
    }
}

#[tokio::test]
async fn unauthenticated_peer_is_disconnected_after_a_few_messages() {
    let fixture = QuicFixture::new();
    let recorder = Recorder::new();
    let credentials = fixture.issue(Role::Node, QuicFixture::node_id(0));
    let ours = QuicLink::start(fixture.config(credentials, recorder.clone())).expect("starts");
    let joiner = connect_client(&fixture, &ours, None).await.expect("connects");
    let mut events = joiner.events();
    for _ in 0..100 {
        // This fails once the connection is closed.
        drop(joiner.tell(ours.this_node(), envelope("/echo", "let me in", ASK_DEADLINE_MS)));
    }
    await_event(&mut events, "it is disconnected", |event| matches!(event, PeerEvent::Down { .. }))
        .await;
    assert_eq!(recorder.tells().len(), 16);
}
