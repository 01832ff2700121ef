//! Tests of commands, joiners and certificate renewal over the QUIC link.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gantry_link::conformance::{Recorder, await_event, envelope};
use gantry_link::identity::{
    CertificateAuthority, Fingerprint, JoinEndpoint, JoinToken, NodeKey, Trust,
};
use gantry_link::quic::{LinkIdentity, QuicLink, RefuseInbound};
use gantry_link::{Link, PeerEvent};
use gantry_wire::{AskError, NodeId, NotDelivered, Role};
use uuid::Uuid;

use crate::fixture::{ASK_DEADLINE_MS, QuicFixture, new_boot, now_unix_s};

fn client(identity: LinkIdentity, inbound: Arc<Recorder>) -> QuicLink {
    QuicLink::client(identity, new_boot(), inbound).expect("starts")
}

fn admin_identity(fixture: &QuicFixture) -> LinkIdentity {
    LinkIdentity::certified(fixture.issue(Role::Admin, NodeId(Uuid::from_u128(0xad))))
}

#[tokio::test]
async fn a_command_asks_a_node_it_knows_only_by_address() {
    let fixture = QuicFixture::new();
    let node = fixture.start_node(0, Recorder::new());
    for (role, identity) in [
        (Role::Admin, admin_identity(&fixture)),
        (
            Role::Reader,
            LinkIdentity::certified(fixture.issue(Role::Reader, QuicFixture::node_id(9))),
        ),
    ] {
        let command =
            QuicLink::client(identity, new_boot(), Arc::new(RefuseInbound)).expect("starts");
        let peer = command.connect(vec![node.local_addr()]).await.expect("connects");
        assert_eq!((peer.node, peer.boot), (QuicFixture::node_id(0), node.boot()));
        let reply = command.ask(peer.node, envelope("/echo", "hi", ASK_DEADLINE_MS)).await;
        assert_eq!(reply, Ok(Bytes::from("hi")));
        let seen = node.peers().into_iter().find(|peer| peer.boot == command.boot());
        assert_eq!(seen.map(|peer| (peer.role, peer.node)), Some((role, command.this_node())));
    }
}

#[tokio::test]
async fn commands_with_one_certificate_do_not_disturb_each_other() {
    let fixture = QuicFixture::new();
    let node = fixture.start_node(0, Recorder::new());
    let commands: Vec<_> =
        (0..3).map(|_| client(admin_identity(&fixture), Recorder::new())).collect();
    for command in &commands {
        command.connect(vec![node.local_addr()]).await.expect("connects");
    }
    assert_eq!(node.peers().len(), 3);
    for command in &commands {
        let reply =
            command.ask(QuicFixture::node_id(0), envelope("/echo", "hi", ASK_DEADLINE_MS)).await;
        assert_eq!(reply, Ok(Bytes::from("hi")));
    }
}

#[tokio::test]
async fn a_node_tells_a_command_over_the_connection_that_the_command_made() {
    let fixture = QuicFixture::new();
    let node = fixture.start_node(0, Recorder::new());
    let command_inbound = Recorder::new();
    let command = client(admin_identity(&fixture), command_inbound.clone());
    command.connect(vec![node.local_addr()]).await.expect("connects");
    node.tell(command.this_node(), envelope("/progress", "42 %", ASK_DEADLINE_MS))
        .expect("accepted");
    command_inbound.wait_for_tells(1).await;
    let reply = node.ask(command.this_node(), envelope("/echo", "?", ASK_DEADLINE_MS)).await;
    assert_eq!(reply, Ok(Bytes::from("?")));
}

#[tokio::test]
async fn a_command_that_ended_is_unknown_again() {
    let fixture = QuicFixture::new();
    let node = fixture.start_node(0, Recorder::new());
    let mut events = node.events();
    let command = client(admin_identity(&fixture), Recorder::new());
    command.connect(vec![node.local_addr()]).await.expect("connects");
    command.close(Duration::from_secs(5)).await;
    await_event(&mut events, "its end", |event| matches!(event, PeerEvent::Down { .. })).await;
    let result = node.tell(command.this_node(), envelope("/progress", "", ASK_DEADLINE_MS));
    assert!(matches!(result, Err(NotDelivered::Unreachable { .. })), "{result:?}");
}

#[tokio::test]
async fn joiner_connects_with_its_token_and_reconnects_as_a_node() {
    let fixture = QuicFixture::new();
    let node = fixture.start_node(0, Recorder::new());
    let endpoints = vec![JoinEndpoint { node: QuicFixture::node_id(0), addr: node.local_addr() }];
    let token = JoinToken::new(fixture.authority.fingerprint(), [7; 32], endpoints).expect("token");
    let token: JoinToken = token.to_string().parse().expect("parses");
    let endpoint = token.endpoints[0];

    let joiner = client(LinkIdentity::joiner(&token), Recorder::new());
    let peer = joiner.connect_to(endpoint.node, vec![endpoint.addr]).await.expect("connects");
    assert_eq!(peer.node, QuicFixture::node_id(0));
    let reply =
        joiner.ask(peer.node, envelope("/echo", token.secret().to_vec(), ASK_DEADLINE_MS)).await;
    assert_eq!(reply, Ok(Bytes::from(token.secret().to_vec())));
    assert_eq!(node.peers()[0].role, Role::Joiner);
    let large = joiner.tell(peer.node, envelope("/echo", vec![0; 70_000], ASK_DEADLINE_MS));
    assert!(matches!(large, Err(NotDelivered::TooLarge { .. })), "{large:?}");

    let key = NodeKey::generate().expect("key");
    let request = key.certificate_request().expect("request");
    let id = QuicFixture::node_id(1);
    let chain = fixture.authority.issue(&request, Role::Node, id.0, now_unix_s()).expect("issues");
    let credentials = key.with_chain(chain).expect("fits");
    let member = QuicLink::start(fixture.config(credentials, Recorder::new())).expect("starts");
    member.add_peer(peer.node, vec![endpoint.addr]);
    member.ask(peer.node, envelope("/echo", "hi", ASK_DEADLINE_MS)).await.expect("is a node now");
    assert!(node.peers().iter().any(|peer| peer.node == id && peer.role == Role::Node));
}

#[tokio::test]
async fn a_joiner_refuses_a_server_with_another_authority() {
    let fixture = QuicFixture::new();
    let node = fixture.start_node(0, Recorder::new());
    let authority = Fingerprint([0; 32]);
    let joiner = client(LinkIdentity::Joiner { authority }, Recorder::new());
    let refused = joiner.connect(vec![node.local_addr()]).await.expect_err("not that CA");
    let source = std::error::Error::source(&refused).map(ToString::to_string).unwrap_or_default();
    assert!(source.contains(&authority.to_string()), "{refused}: {source}");
}

#[tokio::test]
async fn connect_to_rejects_another_node_of_the_cluster() {
    let fixture = QuicFixture::new();
    let expected = QuicFixture::node_id(0);
    let other = fixture.start_node(1, Recorder::new());
    let authority = fixture.authority.fingerprint();
    let joiner = client(LinkIdentity::Joiner { authority }, Recorder::new());
    let refused = joiner.connect_to(expected, vec![other.local_addr()]).await.expect_err("another");
    let source = std::error::Error::source(&refused).map(ToString::to_string).unwrap_or_default();
    assert!(source.contains(&format!("expected node {expected}")), "{refused}: {source}");
}

#[tokio::test]
async fn connect_falls_back_to_the_next_address() {
    let fixture = QuicFixture::new();
    let node = fixture.start_node(0, Recorder::new());
    let command = client(admin_identity(&fixture), Recorder::new());
    let addrs = vec![crate::fixture::loopback(9), node.local_addr()];
    assert_eq!(command.connect(addrs).await.expect("the second").node, QuicFixture::node_id(0));
    assert!(command.connect(Vec::new()).await.is_err());
}

#[tokio::test]
async fn a_command_accepts_no_connections() {
    let fixture = QuicFixture::new();
    let node = fixture.start_node(0, Recorder::new());
    let command_inbound = Recorder::new();
    let command = client(admin_identity(&fixture), command_inbound.clone());
    let addr = crate::fixture::loopback(command.local_addr().port());
    node.add_peer(command.this_node(), vec![addr]);
    let outcome = node.ask(command.this_node(), envelope("/echo", "", 700)).await;
    let unreachable =
        matches!(outcome, Err(AskError::NotDelivered(NotDelivered::Unreachable { .. })));
    assert!(unreachable, "{outcome:?}");
    assert!(command_inbound.asks().is_empty());
}

#[tokio::test]
async fn ca_rotation_keeps_trusted_connections_and_closes_the_others() {
    let fixture = QuicFixture::new();
    let a = fixture.start_node(0, Recorder::new());
    let b = fixture.start_node(1, Recorder::new());
    a.add_peer(QuicFixture::node_id(1), vec![b.local_addr()]);
    let echo = || a.ask(QuicFixture::node_id(1), envelope("/echo", "x", ASK_DEADLINE_MS));
    echo().await.expect("connects");

    let cluster = fixture.authority.cluster();
    let next = CertificateAuthority::create(cluster, now_unix_s()).expect("authority");
    let both = Trust {
        cluster,
        authorities: vec![fixture.authority.certificate().clone(), next.certificate().clone()],
        retiring: None,
    };
    let certified = |issuer: &CertificateAuthority, n, trust: &Trust| LinkIdentity::Certified {
        credentials: issuer
            .issue_new(Role::Node, QuicFixture::node_id(n).0, now_unix_s())
            .expect("issues"),
        trust: trust.clone(),
    };
    let mut events = a.events();
    a.renew(&certified(&next, 0, &both), now_unix_s()).expect("renews");
    echo().await.expect("the connection stays open");
    assert!(events.try_recv().is_err(), "nobody was disconnected");

    a.renew(&certified(&next, 0, &next.trust()), now_unix_s()).expect("renews");
    await_event(&mut events, "the old certificate's end", |event| {
        matches!(event, PeerEvent::Down { .. })
    })
    .await;
    let outcome = a.ask(QuicFixture::node_id(1), envelope("/echo", "x", 700)).await;
    assert!(outcome.is_err(), "b still uses the old CA: {outcome:?}");
    b.renew(&certified(&next, 1, &next.trust()), now_unix_s()).expect("renews");
    echo().await.expect("both use the new CA");

    let another = certified(&next, 5, &next.trust());
    assert!(a.renew(&another, now_unix_s()).is_err(), "a link cannot change its id");
}

#[tokio::test]
async fn both_ends_count_their_traffic() {
    let fixture = QuicFixture::new();
    let node = fixture.start_node(0, Recorder::new());
    let command = client(admin_identity(&fixture), Recorder::new());
    command.connect(vec![node.local_addr()]).await.expect("connects");
    let body = "x".repeat(10_000);
    let reply =
        command.ask(QuicFixture::node_id(0), envelope("/echo", body, ASK_DEADLINE_MS)).await;
    assert_eq!(reply.map(|reply| reply.len()), Ok(10_000));
    for link in [&command as &dyn Link, node.as_ref()] {
        let traffic = link.traffic();
        let [connection] = traffic.as_slice() else { panic!("one connection: {traffic:?}") };
        let counts = connection.counts.expect("this link counts");
        assert!(counts.sent_bytes > 10_000 && counts.received_bytes > 10_000, "{counts:?}");
        assert!(counts.rtt > Duration::ZERO && counts.streams >= 1, "{counts:?}");
    }
}

#[tokio::test]
async fn a_new_role_reaches_the_other_nodes_while_commands_stay_connected() {
    let fixture = QuicFixture::new();
    let [master_id, node_id] = [0, 1].map(QuicFixture::node_id);
    let master = fixture.start_node(0, Recorder::new());
    let node = fixture.start_node(1, Recorder::new());
    node.add_peer(master_id, vec![master.local_addr()]);
    let echo = |from: &QuicLink, to| from.ask(to, envelope("/echo", "x", ASK_DEADLINE_MS));
    assert_eq!(echo(&node, master_id).await, Ok(Bytes::from("x")));
    let command = client(admin_identity(&fixture), Recorder::new());
    command.connect(vec![node.local_addr()]).await.expect("connects");
    let mut master_events = master.events();
    let mut command_events = command.events();

    let promoted = LinkIdentity::certified(fixture.issue(Role::Candidate, node_id));
    node.renew(&promoted, now_unix_s()).expect("usable");
    node.close_node_sessions_with_old_certificate();
    let is_candidate =
        |event: &PeerEvent| matches!(event, PeerEvent::Up(peer) if peer.role == Role::Candidate);
    await_event(&mut master_events, "the new role", is_candidate).await;
    assert_eq!(echo(&command, node_id).await, Ok(Bytes::from("x")));
    command_events.try_recv().expect_err("the command has not lost its connection");
}
