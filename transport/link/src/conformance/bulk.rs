//! Conformance checks for bulk transfers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gantry_wire::{Access, NodeId};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{GRACE, LinkFixture, assert_within, with_timeout};
use crate::bulk::{
    BulkAcceptor, BulkError, BulkOpen, BulkRate, BulkRefusal, BulkRoute, BulkStream,
};
use crate::contract::{Link, Peer};
use crate::limits::{BULK_IDLE_TIMEOUT, BULK_OPEN_MAX};

const MIB: usize = 1024 * 1024;

/// A rate, in bytes per second, that keeps a transfer running while the test does other things.
const SLOW_RATE: u64 = 4 * MIB as u64;

/// Runs all bulk checks for both routes, each with its own nodes, numbered from `first`.
pub(super) async fn check(fixture: &dyn LinkFixture, first: usize) {
    tokio::join!(
        check_route(fixture, first, BulkRoute::Quic),
        check_route(fixture, first + 20, BulkRoute::Tcp),
    );
}

async fn check_route(fixture: &dyn LinkFixture, first: usize, route: BulkRoute) {
    let pair =
        async |n: usize| Pair { nodes: super::Pair::start(fixture, first + 2 * n).await, route };
    bytes_arrive_in_both_directions(&pair(0).await).await;
    check_refusals(&pair(1).await).await;
    messages_are_not_delayed_and_the_rate_is_kept(&pair(2).await).await;
    check_aborted_transfers(&pair(3).await).await;
    check_crashed_peer(&pair(4).await).await;
    check_open_transfer_limit(&pair(5).await).await;
    the_receiver_limits_the_rate_too(&pair(6).await).await;
    a_reader_that_has_gone_can_still_answer(&pair(7).await).await;
}

/// Passes each transfer to the test, and declines those with the header `no`.
struct TestAcceptor {
    access: Access,
    sender: mpsc::UnboundedSender<(NodeId, Bytes, BulkStream)>,
}

impl BulkAcceptor for TestAcceptor {
    fn access(&self) -> Access {
        self.access
    }

    fn check(&self, _from: &Peer, header: &Bytes) -> Result<(), BulkRefusal> {
        if header == "no" {
            return Err(BulkRefusal::Declined { reason: "not today".to_owned() });
        }
        Ok(())
    }

    fn accept(&self, from: &Peer, header: Bytes, stream: BulkStream) {
        // The test may have ended already.
        drop(self.sender.send((from.node, header, stream)));
    }
}

/// Receives each accepted transfer with its opener and header.
pub type TransferReceiver = mpsc::UnboundedReceiver<(NodeId, Bytes, BulkStream)>;

/// Accepts all transfers of `kind`, except those with the header `no`.
pub fn accept_transfers(link: &dyn Link, kind: &str, access: Access) -> TransferReceiver {
    let (sender, receiver) = mpsc::unbounded_channel();
    link.accept_bulk(kind, Arc::new(TestAcceptor { access, sender }));
    receiver
}

/// Two nodes, and the route that their transfers ask for.
struct Pair<'a> {
    nodes: super::Pair<'a>,
    route: BulkRoute,
}

impl<'a> std::ops::Deref for Pair<'a> {
    type Target = super::Pair<'a>;

    fn deref(&self) -> &Self::Target {
        &self.nodes
    }
}

async fn open(pair: &Pair<'_>, kind: &'static str, header: &'static str) -> OpenResult {
    let open = BulkOpen { route: pair.route, ..BulkOpen::new(kind, header) };
    with_timeout("a bulk transfer to open", pair.a.open_bulk(pair.b_id(), open)).await
}

type OpenResult = Result<BulkStream, BulkError>;

/// Opens a transfer from a to b and returns both ends.
async fn open_both_ends(pair: &Pair<'_>, header: &'static str) -> (BulkStream, BulkStream) {
    let mut incoming = accept_transfers(pair.b.as_ref(), "volume", Access::Peer);
    let ours = open(pair, "volume", header).await.expect("it is taken");
    assert_eq!(ours.fallback_reason, None);
    let (from, received_header, theirs) =
        with_timeout("the transfer at b", incoming.recv()).await.expect("it came");
    assert_eq!((from, received_header), (pair.a_id(), Bytes::from_static(header.as_bytes())));
    (ours, theirs)
}

async fn read_all(stream: &mut BulkStream) -> Result<Vec<u8>, BulkError> {
    let mut data = Vec::new();
    while let Some(bytes) = with_timeout("bulk data", stream.reader.read()).await? {
        data.extend_from_slice(&bytes);
    }
    Ok(data)
}

async fn bytes_arrive_in_both_directions(pair: &Pair<'_>) {
    let (mut ours, mut theirs) = open_both_ends(pair, "disk 7").await;
    let pattern: Vec<u8> = (0..=250).collect();
    let image = pattern.repeat(5 * MIB / 251 + 1);
    let sent = Bytes::from(image.clone());
    let reply = Bytes::from_static(b"checked");
    let opener = async {
        ours.writer.write(sent).await.expect("it takes them");
        ours.writer.finish().await.expect("all of it arrives");
        assert_eq!(ours.writer.write(Bytes::new()).await, Err(BulkError::Finished));
        read_all(&mut ours).await.expect("the answer")
    };
    let acceptor = async {
        let received = read_all(&mut theirs).await.expect("the image");
        theirs.writer.write(reply.clone()).await.expect("it takes the answer");
        theirs.writer.finish().await.expect("the answer arrives");
        received
    };
    let (received_reply, received) = tokio::join!(opener, acceptor);
    assert!(received == image, "{} of {} bytes, or others", received.len(), image.len());
    assert_eq!(received_reply, reply);
}

async fn check_refusals(pair: &Pair<'_>) {
    let node = pair.b_id().to_string();
    let _volumes = accept_transfers(pair.b.as_ref(), "volume", Access::Peer);
    let _logs = accept_transfers(pair.b.as_ref(), "log", Access::Consensus);
    let refused = |reason| BulkError::Refused { node: node.clone(), reason };
    let kind = || "picture".to_owned();
    let unknown = open(pair, "picture", "").await.expect_err("nobody takes it");
    assert_eq!(unknown, refused(BulkRefusal::UnknownKind { kind: kind() }));
    let declined = open(pair, "volume", "no").await.expect_err("declined");
    assert_eq!(declined, refused(BulkRefusal::Declined { reason: "not today".to_owned() }));
    let forbidden = open(pair, "log", "").await.expect_err("only for Raft members");
    let role = "node".to_owned();
    let kind = "log".to_owned();
    assert_eq!(forbidden, refused(BulkRefusal::Forbidden { role, kind }));
    let unknown_node = NodeId(uuid::Uuid::from_u128(0xdead));
    let request = BulkOpen::new("volume", Bytes::new());
    let unreachable = pair.a.open_bulk(unknown_node, request).await.expect_err("not known");
    assert!(matches!(unreachable, BulkError::Unreachable { .. }), "{unreachable}");
    let large = BulkOpen::new("volume", vec![0; MIB]);
    let large = pair.a.open_bulk(pair.b_id(), large).await.expect_err("too large");
    assert_eq!(large, BulkError::HeaderTooLarge { bytes: MIB });
    assert!(pair.echo(b"after").await.is_ok(), "messages are unaffected");
}

async fn messages_are_not_delayed_and_the_rate_is_kept(pair: &Pair<'_>) {
    const BYTES: usize = 3 * MIB;
    pair.a.set_bulk_rate(Some(BulkRate::new(SLOW_RATE).expect("fast enough")));
    let (mut ours, mut theirs) = open_both_ends(pair, "").await;
    pair.echo(b"connect").await.expect("connects");
    let start = Instant::now();
    let send = async {
        ours.writer.write(vec![1; BYTES].into()).await?;
        ours.writer.finish().await
    };
    let at_rate = Duration::from_millis(BYTES as u64 * 1000 / SLOW_RATE);
    let receive = async {
        // The bulk data is not read yet, so a message queued behind it would never arrive.
        for _ in 0..10 {
            let asked_at = Instant::now();
            pair.echo(b"meanwhile").await.expect("an echo");
            assert_within(pair.fixture, asked_at, at_rate / 2);
        }
        read_all(&mut theirs).await
    };
    let (sent, received) = tokio::join!(send, receive);
    sent.expect("sent");
    assert_eq!(received.expect("read").len(), BYTES);
    let took = start.elapsed();
    // The first chunk and one burst are sent without delay.
    assert!(took >= at_rate * 9 / 10, "faster than its rate: {took:?} for {at_rate:?}");
}

async fn the_receiver_limits_the_rate_too(pair: &Pair<'_>) {
    const BYTES: usize = 6 * MIB;
    pair.b.set_bulk_rate(Some(BulkRate::new(SLOW_RATE).expect("fast enough")));
    let (mut ours, mut theirs) = open_both_ends(pair, "").await;
    let start = Instant::now();
    let send = async {
        ours.writer.write(vec![1; BYTES].into()).await?;
        ours.writer.finish().await
    };
    let (sent, received) = tokio::join!(send, read_all(&mut theirs));
    assert_eq!((sent, received.map(|data| data.len())), (Ok(()), Ok(BYTES)));
    // The last chunk is not waited for.
    assert!(start.elapsed() >= Duration::from_secs(1), "too fast: {:?}", start.elapsed());
}

/// The target of a migration says in this way why it has rejected the guest.
async fn a_reader_that_has_gone_can_still_answer(pair: &Pair<'_>) {
    let (mut ours, BulkStream { mut writer, reader, .. }) = open_both_ends(pair, "").await;
    drop(reader);
    let write = async { while ours.writer.write(vec![0; MIB].into()).await.is_ok() {} };
    with_timeout("a write to an aborted transfer", write).await;
    writer.write(Bytes::from_static(b"why")).await.expect("it takes the reason");
    let (finished, reason) = tokio::join!(writer.finish(), read_all(&mut ours));
    assert_eq!((finished, reason), (Ok(()), Ok(b"why".to_vec())));
}

fn is_interrupted(result: &Result<Vec<u8>, BulkError>) -> bool {
    matches!(result, Err(BulkError::Interrupted { .. }))
}

async fn check_aborted_transfers(pair: &Pair<'_>) {
    let (mut ours, mut theirs) = open_both_ends(pair, "").await;
    ours.writer.write(Bytes::from_static(b"half")).await.expect("it takes it");
    drop(ours);
    let read = read_all(&mut theirs).await;
    assert!(is_interrupted(&read), "an aborted transfer must fail: {read:?}");

    let (mut ours, theirs) = open_both_ends(pair, "").await;
    drop(theirs);
    let write = async {
        loop {
            ours.writer.write(vec![0; MIB].into()).await?;
        }
    };
    let written: Result<(), BulkError> =
        with_timeout("a write to an aborted transfer", write).await;
    assert!(matches!(written, Err(BulkError::Interrupted { .. })), "{written:?}");
}

async fn check_crashed_peer(pair: &Pair<'_>) {
    let (mut ours, theirs) = open_both_ends(pair, "").await;
    ours.writer.write(Bytes::from_static(b"half")).await.expect("it takes it");
    let start = Instant::now();
    pair.fixture.crash(pair.b_number).await;
    let read = read_all(&mut ours).await;
    assert!(is_interrupted(&read), "{read:?}");
    assert_within(pair.fixture, start, BULK_IDLE_TIMEOUT + GRACE);
    let mut theirs = theirs;
    let read = read_all(&mut theirs).await;
    assert!(is_interrupted(&read), "at the dead end too: {read:?}");
}

async fn check_open_transfer_limit(pair: &Pair<'_>) {
    let mut incoming = accept_transfers(pair.b.as_ref(), "volume", Access::Peer);
    let mut held = Vec::new();
    for n in 0..BULK_OPEN_MAX {
        let ours = open(pair, "volume", "").await;
        let ours = ours.unwrap_or_else(|error| panic!("transfer {n} of the limit: {error}"));
        held.push((
            ours,
            with_timeout("the transfer at b", incoming.recv()).await.expect("it came"),
        ));
    }
    let beyond = open(pair, "volume", "").await.expect_err("beyond the limit");
    let reason = BulkRefusal::Busy { open: BULK_OPEN_MAX };
    assert_eq!(beyond, BulkError::Refused { node: pair.b_id().to_string(), reason });
    assert!(pair.echo(b"meanwhile").await.is_ok(), "messages are unaffected");

    drop(held.pop());
    let mut ours = open(pair, "volume", "").await.expect("an ended transfer frees its slot");
    let (.., mut theirs) =
        with_timeout("the transfer at b", incoming.recv()).await.expect("it came");
    ours.writer.write(Bytes::from_static(b"used")).await.expect("it takes them");
    let (finished, received) = tokio::join!(ours.writer.finish(), read_all(&mut theirs));
    assert_eq!((finished, received), (Ok(()), Ok(b"used".to_vec())));
}
