//! Tests of a CA rotation that happens while some nodes are offline.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use gantry_link::conformance::{
    Recorder, TransferReceiver, accept_transfers, await_event, envelope,
};
use gantry_link::identity::{CertificateAuthority, Credentials, NodeKey, RetiringTrust, Trust};
use gantry_link::quic::{LinkIdentity, QuicLink};
use gantry_link::{BulkError, BulkOpen, BulkStream, Link, PeerEvent};
use gantry_wire::{Access, AskError, NodeId, NotDelivered, Role};
use tokio::time::timeout;

use crate::fixture::raw::{self, RawFrame};
use crate::fixture::{ASK_DEADLINE_MS, QuicFixture, TEST_TIMEOUT, new_boot, now_unix_s};

const UNTRUSTED_CODE: u64 = 9;

/// A CA rotation from the fixture's CA to `next`.
struct Rotation {
    fixture: QuicFixture,
    next: CertificateAuthority,
}

impl Rotation {
    fn new() -> Self {
        let fixture = QuicFixture::new();
        let next = CertificateAuthority::create(fixture.authority.cluster(), now_unix_s());
        Self { fixture, next: next.expect("authority") }
    }

    /// Issues credentials from the new CA, with a cross-certificate from the old CA in the chain.
    fn issue(&self, role: Role, node: NodeId) -> Credentials {
        let key = NodeKey::generate().expect("a key");
        let csr = key.certificate_request().expect("a request");
        let mut chain = self.next.issue(&csr, role, node.0, now_unix_s()).expect("issued");
        let cross = self.fixture.authority.cross_certify(&self.next, now_unix_s()).expect("signed");
        chain.insert(1, cross.to_vec());
        key.with_chain(chain).expect("for this key")
    }

    /// Trusts the new CA, and the old CA only for the `pending` nodes.
    fn trust(&self, pending: &[usize]) -> Trust {
        let nodes: BTreeSet<NodeId> = pending.iter().map(|n| QuicFixture::node_id(*n)).collect();
        let authority = self.fixture.authority.certificate().clone();
        Trust { retiring: Some(RetiringTrust { authority, nodes }), ..self.next.trust() }
    }

    /// Starts node 0 and rotates it to the new CA.
    fn start_rotated_node(&self, pending: &[usize]) -> Arc<QuicLink> {
        let node = self.fixture.start_node(0, Recorder::new());
        self.rotate(&node, self.trust(pending));
        node
    }

    /// Gives node 0 a certificate from the new CA and makes it use `trust`.
    fn rotate(&self, node: &QuicLink, trust: Trust) {
        let identity = LinkIdentity::Certified {
            credentials: self.issue(Role::Candidate, QuicFixture::node_id(0)),
            trust,
        };
        node.renew(&identity, now_unix_s()).expect("usable");
    }

    fn start_stale_node(&self, n: usize, to: &QuicLink) -> Arc<QuicLink> {
        self.start_stale_node_with(n, to, Recorder::new())
    }

    fn start_stale_node_with(
        &self,
        n: usize,
        to: &QuicLink,
        inbound: Arc<Recorder>,
    ) -> Arc<QuicLink> {
        let node = self.fixture.start_node(n, inbound);
        node.add_peer(QuicFixture::node_id(0), vec![to.local_addr()]);
        node
    }
}

fn peer_role(link: &QuicLink, n: usize) -> Option<Role> {
    let peer = link.peers().into_iter().find(|peer| peer.node == QuicFixture::node_id(n));
    peer.map(|peer| peer.role)
}

// covers: K14
#[tokio::test]
async fn node_that_missed_the_rotation_trusts_the_new_ca_and_is_renewal_only() {
    let rotation = Rotation::new();
    let master = rotation.start_rotated_node(&[1]);
    let stale_node = rotation.start_stale_node(1, &master);
    let echo = || stale_node.ask(QuicFixture::node_id(0), envelope("/echo", "x", ASK_DEADLINE_MS));
    assert_eq!(echo().await, Ok(Bytes::from("x")));
    assert_eq!(peer_role(&master, 1), Some(Role::RenewalOnly));

    let mut events = stale_node.events();
    let renewed = LinkIdentity::Certified {
        credentials: rotation.issue(Role::Node, QuicFixture::node_id(1)),
        trust: rotation.next.trust(),
    };
    stale_node.renew(&renewed, now_unix_s()).expect("usable");
    await_event(&mut events, "the end of the old", |event| matches!(event, PeerEvent::Down { .. }))
        .await;
    assert_eq!(echo().await, Ok(Bytes::from("x")));
    assert_eq!(peer_role(&master, 1), Some(Role::Node));
}

#[tokio::test]
async fn renewal_only_node_gets_replies_but_no_other_messages() {
    let rotation = Rotation::new();
    let master = rotation.start_rotated_node(&[1]);
    let inbound = Recorder::new();
    let stale_node = rotation.start_stale_node_with(1, &master, inbound.clone());
    // This ask is queued until there is a connection.
    master.add_peer(QuicFixture::node_id(1), vec![stale_node.local_addr()]);
    let queued = gantry_tasks::spawn_once(
        master.ask(QuicFixture::node_id(1), envelope("/echo", "early", ASK_DEADLINE_MS)),
    );
    let echo = || stale_node.ask(QuicFixture::node_id(0), envelope("/echo", "x", ASK_DEADLINE_MS));
    assert_eq!(echo().await, Ok(Bytes::from("x")));
    assert_eq!(peer_role(&master, 1), Some(Role::RenewalOnly));
    let tell_result =
        master.tell(QuicFixture::node_id(1), envelope("/echo", "told", ASK_DEADLINE_MS));
    let ask_result =
        master.ask(QuicFixture::node_id(1), envelope("/echo", "asked", ASK_DEADLINE_MS)).await;
    for refused in [
        queued.await.expect("no panic").map(drop),
        ask_result.map(drop),
        tell_result.map_err(Into::into),
    ] {
        match refused {
            Err(AskError::NotDelivered(NotDelivered::Unreachable { reason, .. })) => {
                assert!(reason.contains("has to renew"), "{reason}");
            }
            other => panic!("it must be refused with the reason: {other:?}"),
        }
    }
    assert_eq!(echo().await, Ok(Bytes::from("x")), "answers still reach it");
    assert!(inbound.asks().is_empty() && inbound.tells().is_empty(), "nothing came");

    let renewed = LinkIdentity::Certified {
        credentials: rotation.issue(Role::Node, QuicFixture::node_id(1)),
        trust: rotation.next.trust(),
    };
    let mut events = stale_node.events();
    stale_node.renew(&renewed, now_unix_s()).expect("usable");
    await_event(&mut events, "the end of the old", |event| matches!(event, PeerEvent::Down { .. }))
        .await;
    assert_eq!(echo().await, Ok(Bytes::from("x")), "it comes back");
    let ask_result =
        master.ask(QuicFixture::node_id(1), envelope("/echo", "x", ASK_DEADLINE_MS)).await;
    assert_eq!(ask_result, Ok(Bytes::from("x")), "it has renewed");
}

#[tokio::test]
async fn old_ca_is_trusted_only_for_pending_nodes() {
    let rotation = Rotation::new();
    let master = rotation.start_rotated_node(&[1]);
    let other = rotation.start_stale_node(2, &master);
    other.ask(QuicFixture::node_id(0), envelope("/echo", "x", 700)).await.expect_err("not pending");
    // The old CA is not trusted for an operator, even for one with a pending node's id.
    let admin = rotation.fixture.issue(Role::Admin, QuicFixture::node_id(1));
    let admin = LinkIdentity::certified(admin);
    let command = QuicLink::client(admin, new_boot(), Recorder::new()).expect("starts");
    if command.connect(vec![master.local_addr()]).await.is_ok() {
        let refused = command.ask(QuicFixture::node_id(0), envelope("/echo", "x", 700)).await;
        refused.expect_err("its certificate is not accepted");
    }
    assert_eq!(master.peers(), []);
}

#[tokio::test]
async fn node_with_a_certificate_from_the_old_ca_cannot_be_dialed() {
    let rotation = Rotation::new();
    let master = rotation.start_rotated_node(&[1]);
    let stale_node = rotation.fixture.start_node(1, Recorder::new());
    master.add_peer(QuicFixture::node_id(1), vec![stale_node.local_addr()]);
    let result = master.ask(QuicFixture::node_id(1), envelope("/echo", "x", 700)).await;
    result.expect_err("the node has to connect and renew first");
}

#[tokio::test]
async fn renewal_from_the_same_ca_keeps_connections_open() {
    let fixture = QuicFixture::new();
    let a = fixture.start_node(0, Recorder::new());
    let b = fixture.start_node(1, Recorder::new());
    a.add_peer(QuicFixture::node_id(1), vec![b.local_addr()]);
    let echo = || a.ask(QuicFixture::node_id(1), envelope("/echo", "x", ASK_DEADLINE_MS));
    echo().await.expect("connects");
    let mut events = b.events();
    let another = fixture.issue(Role::Node, QuicFixture::node_id(0));
    let new_leaf = another.chain()[0].clone();
    a.renew(&LinkIdentity::certified(another), now_unix_s()).expect("usable");
    echo().await.expect("the connection lives");
    assert!(events.try_recv().is_err(), "nobody was disconnected");

    // New connections see the new certificate.
    let asker = fixture.start_node(2, Recorder::new());
    asker.add_peer(QuicFixture::node_id(0), vec![a.local_addr()]);
    asker
        .ask(QuicFixture::node_id(0), envelope("/echo", "x", ASK_DEADLINE_MS))
        .await
        .expect("connects");
    assert_eq!(asker.peer_chain(QuicFixture::node_id(0)).first(), Some(&new_leaf.to_vec()));
}

/// Opens a transfer and returns the opener's and the acceptor's streams.
async fn open_transfer(from: &QuicLink, to: &QuicLink) -> [BulkStream; 2] {
    let mut incoming: TransferReceiver = accept_transfers(to, "volume", Access::Peer);
    from.add_peer(to.this_node(), vec![to.local_addr()]);
    let open = BulkOpen::new("volume", Bytes::new());
    let ours = from.open_bulk(to.this_node(), open).await.expect("it is taken");
    let theirs = timeout(TEST_TIMEOUT, incoming.recv()).await.expect("in time").expect("it came").2;
    [ours, theirs]
}

async fn wait_for_interruption(stream: &mut BulkStream) -> String {
    match timeout(TEST_TIMEOUT, stream.reader.read()).await {
        Ok(Err(BulkError::Interrupted { reason })) => reason,
        other => panic!("not cut: {other:?}"),
    }
}

// covers: K14
#[tokio::test]
async fn rotation_closes_existing_transfers_in_both_directions() {
    let rotation = Rotation::new();
    let [master, other] = [0, 1].map(|n| rotation.fixture.start_node(n, Recorder::new()));
    let mut opened = open_transfer(&master, &other).await;
    let mut accepted = open_transfer(&other, &master).await;
    rotation.rotate(&master, rotation.trust(&[]));
    for [theirs, ours] in [&mut opened, &mut accepted].map(|[a, b]| [b, a]) {
        let reasons = [wait_for_interruption(theirs).await, wait_for_interruption(ours).await];
        assert!(
            reasons.iter().all(|reason| reason.contains("not accepted any more")),
            "{reasons:?}"
        );
    }
}

#[tokio::test]
async fn transfer_between_trusted_peers_survives_renewal() {
    let fixture = QuicFixture::new();
    let [a, b] = [0, 1].map(|n| fixture.start_node(n, Recorder::new()));
    let [mut ours, mut theirs] = open_transfer(&a, &b).await;
    for (link, n) in [(&a, 0), (&b, 1)] {
        let another = LinkIdentity::certified(fixture.issue(Role::Node, QuicFixture::node_id(n)));
        link.renew(&another, now_unix_s()).expect("usable");
    }
    ours.writer.write(Bytes::from_static(b"all of it")).await.expect("it goes on");
    let read = async { timeout(TEST_TIMEOUT, theirs.reader.read()).await.expect("in time") };
    let (finished, received) = tokio::join!(ours.writer.finish(), read);
    assert_eq!((finished, received), (Ok(()), Ok(Some(Bytes::from_static(b"all of it")))));
}

#[tokio::test]
async fn handshake_that_spans_a_rotation_is_checked_against_the_new_ca() {
    let rotation = Rotation::new();
    let master = rotation.fixture.start_node(0, Recorder::new());
    let _volumes = accept_transfers(master.as_ref(), "volume", Access::Peer);
    let endpoint =
        raw::client_endpoint(Some(&rotation.fixture.issue(Role::Node, QuicFixture::node_id(1))));
    let node = QuicFixture::node_id(1);
    let hellos = [RawFrame::hello(node, new_boot()), RawFrame::bulk(node, new_boot(), "volume")];
    let mut connections = Vec::new();
    for _ in &hellos {
        connections.push(raw::connect(&endpoint, master.local_addr()).await);
    }
    // No node is pending, so the old CA is not trusted at all.
    rotation.rotate(&master, rotation.next.trust());
    for (connection, hello) in connections.iter().zip(&hellos) {
        let _answer = raw::send_hello(connection, hello).await;
        let (code, reason) =
            timeout(TEST_TIMEOUT, raw::wait_for_close(connection)).await.expect("closed");
        assert_eq!((code, reason.contains("not accepted any more")), (UNTRUSTED_CODE, true));
    }
}

#[tokio::test]
async fn handshake_that_spans_a_renewal_leaves_no_node_with_the_old_certificate() {
    let fixture = QuicFixture::new();
    let [own_id, peer_id] = [0, 1].map(QuicFixture::node_id);
    let node = fixture.start_node(0, Recorder::new());
    let endpoint = raw::client_endpoint(Some(&fixture.issue(Role::Node, peer_id)));
    let connection = raw::connect(&endpoint, node.local_addr()).await;
    let renewed = LinkIdentity::certified(fixture.issue(Role::Candidate, own_id));
    node.renew(&renewed, now_unix_s()).expect("usable");
    node.close_node_sessions_with_old_certificate();
    let _answer = raw::send_hello(&connection, &RawFrame::hello(peer_id, new_boot())).await;
    let (_, reason) =
        timeout(TEST_TIMEOUT, raw::wait_for_close(&connection)).await.expect("closed");
    assert!(reason.contains("newer certificate"), "{reason}");
}
