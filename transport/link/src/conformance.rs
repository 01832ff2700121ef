//! The conformance suite that every [`Link`] implementation must pass.
//!
//! [`check`] panics at the first violated guarantee. An implementation supplies a [`LinkFixture`]
//! that starts and kills nodes, and the suite generates the traffic. The suite uses only tokio's
//! clock, so it runs both in real time and in a paused runtime. Time limits are checked only with
//! simulated time, because in real time they depend on the machine's load.

mod bulk;

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

pub use bulk::{TransferReceiver, accept_transfers};
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use gantry_wire::{ActorPath, AskError, BootId, Envelope, FRAME_BYTES_MAX, NodeId, NotDelivered};
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, timeout};

use crate::contract::{Certainty, Inbound, Link, Peer, PeerEvent};
use crate::hello::{FEATURES, protocol_version};
use crate::responder::Responder;

/// The timeout for anything that should finish quickly. Only a failing test waits this long.
const TEST_TIMEOUT: Duration = Duration::from_secs(120);

/// The deadline of asks that are expected to succeed.
const ASK_DEADLINE_MS: u32 = 60_000;

/// The deadline of asks that are expected to time out.
const SHORT_DEADLINE_MS: u32 = 400;

/// The tolerance for time limits under simulated time.
const GRACE: Duration = Duration::from_millis(1500);

/// Starts and kills nodes for the suite. Nodes are numbered. Each keeps its ID and address, and
/// gets a new boot ID at every start.
pub trait LinkFixture: Sync {
    /// Starts or restarts a node.
    fn start(&self, node: usize, inbound: Arc<dyn Inbound>) -> BoxFuture<'_, Arc<dyn Link>>;

    /// Kills a node without a goodbye and waits until it is dead.
    fn crash(&self, node: usize) -> BoxFuture<'_, ()>;

    /// The node's ID.
    fn id(&self, node: usize) -> NodeId;

    /// The node's address. It is known once the node has been started.
    fn addr(&self, node: usize) -> SocketAddr;

    /// An address at which nothing responds.
    fn dead_addr(&self) -> SocketAddr;

    /// The longest time until a killed peer is reported as silent.
    fn silence_timeout(&self) -> Duration;

    /// Whether time is simulated, so that machine load cannot cause delays.
    fn has_simulated_time(&self) -> bool;
}

/// Runs all checks in sequence, each with its own nodes.
pub async fn check(fixture: &dyn LinkFixture) {
    check_order_and_at_most_once(&Pair::start(fixture, 0).await).await;
    check_asks_and_replies(&Pair::start(fixture, 2).await).await;
    check_simultaneous_dials(&Pair::start(fixture, 4).await).await;
    check_unknown_and_dead_peers(&Pair::start(fixture, 6).await).await;
    check_deadlines(&Pair::start(fixture, 8).await).await;
    check_message_sizes(&Pair::start(fixture, 10).await).await;
    check_graceful_close(&Pair::start(fixture, 12).await).await;
    check_removed_peer(&Pair::start(fixture, 14).await).await;
    check_crashed_peer(&Pair::start(fixture, 16).await).await;
    check_restart(&Pair::start(fixture, 18).await).await;
    bulk::check(fixture, 20).await;
}

/// An [`Inbound`] that records messages and handles asks by the first segment of their path:
///
/// - `echo` returns the body.
/// - `never` starts the ask and never replies.
/// - `queued` never starts the ask.
/// - `dropped` drops the responder.
/// - `huge` replies with more than a frame can hold.
/// - Any other path, such as `absent`, is refused.
pub struct Recorder {
    tells: watch::Sender<Vec<Bytes>>,
    asks: Mutex<Vec<Bytes>>,
    /// Kept alive with the recorder, because dropping a responder would notify the sender.
    unanswered: Mutex<Vec<Responder>>,
}

impl Recorder {
    /// Creates an empty recorder.
    #[must_use]
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            tells: watch::Sender::new(Vec::new()),
            asks: Mutex::default(),
            unanswered: Mutex::default(),
        })
    }

    /// The bodies of all tells so far, in order of arrival.
    #[must_use]
    pub fn tells(&self) -> Vec<Bytes> {
        self.tells.borrow().clone()
    }

    /// The bodies of all asks so far, in order of arrival.
    #[must_use]
    pub fn asks(&self) -> Vec<Bytes> {
        self.asks.lock().clone()
    }

    /// Waits until `n_tells` tells have arrived.
    pub async fn wait_for_tells(&self, n_tells: usize) {
        let mut tells = self.tells.subscribe();
        let arrived = tells.wait_for(|tells| tells.len() >= n_tells);
        with_timeout("the tells to arrive", arrived)
            .await
            .expect("the recorder outlives its waiters");
    }
}

impl Inbound for Recorder {
    fn tell(&self, _from: &Peer, envelope: Envelope) -> Result<(), NotDelivered> {
        self.tells.send_modify(|tells| tells.push(envelope.body));
        Ok(())
    }

    fn ask(&self, _from: &Peer, envelope: Envelope, responder: Responder) {
        self.asks.lock().push(envelope.body.clone());
        match envelope.to.kind() {
            "echo" => responder.send(Ok(envelope.body)),
            "huge" => responder.send(Ok(Bytes::from(vec![0; FRAME_BYTES_MAX + 1]))),
            kind @ ("never" | "queued") => {
                // A started ask has a different outcome than a queued one.
                let _started = kind == "never" && responder.begin();
                self.unanswered.lock().push(responder);
            }
            "dropped" => drop(responder),
            _ => responder.refuse(NotDelivered::NoSuchActor(envelope.to.to_string())),
        }
    }
}

/// Builds a message for a [`Recorder`].
#[must_use]
pub fn envelope(path: &str, body: impl Into<Bytes>, deadline_ms: u32) -> Envelope {
    let to = ActorPath::new(path).expect("the suite's paths are valid");
    Envelope::new(to, "conformance".into(), body.into(), deadline_ms)
}

/// Waits for an event that matches `predicate`. Returns all events up to and including it.
pub async fn await_event(
    events: &mut broadcast::Receiver<PeerEvent>,
    description: &str,
    predicate: impl Fn(&PeerEvent) -> bool,
) -> Vec<PeerEvent> {
    let mut seen = Vec::new();
    let wait = async {
        loop {
            let event = events.recv().await.expect("the link outlives its subscribers");
            let found = predicate(&event);
            seen.push(event);
            if found {
                return;
            }
        }
    };
    match timeout(TEST_TIMEOUT, wait).await {
        Ok(()) => seen,
        Err(_) => panic!("timed out waiting for {description}; saw {seen:?}"),
    }
}

async fn with_timeout<T>(description: &str, future: impl Future<Output = T>) -> T {
    match timeout(TEST_TIMEOUT, future).await {
        Ok(value) => value,
        Err(_) => panic!("timed out waiting for {description}"),
    }
}

/// Two nodes that know each other.
struct Pair<'a> {
    fixture: &'a dyn LinkFixture,
    a: Arc<dyn Link>,
    b: Arc<dyn Link>,
    recorder_a: Arc<Recorder>,
    recorder_b: Arc<Recorder>,
    b_number: usize,
}

impl<'a> Pair<'a> {
    async fn start(fixture: &'a dyn LinkFixture, first: usize) -> Self {
        let recorder_a = Recorder::new();
        let recorder_b = Recorder::new();
        let a = fixture.start(first, recorder_a.clone()).await;
        let b = fixture.start(first + 1, recorder_b.clone()).await;
        a.add_peer(fixture.id(first + 1), vec![fixture.addr(first + 1)]);
        b.add_peer(fixture.id(first), vec![fixture.addr(first)]);
        Self { fixture, a, b, recorder_a, recorder_b, b_number: first + 1 }
    }

    fn a_id(&self) -> NodeId {
        self.a.this_node()
    }

    fn b_id(&self) -> NodeId {
        self.b.this_node()
    }

    async fn echo(&self, body: &'static [u8]) -> Result<Bytes, AskError> {
        let ask = self.a.ask(self.b_id(), envelope("/echo", body, ASK_DEADLINE_MS));
        with_timeout("an echo", ask).await
    }

    /// Asks with a short deadline and expects an error that matches `predicate`. Retries in real
    /// time, because a busy machine may not send the ask or the reply before the deadline.
    async fn assert_outcome_at_deadline(&self, path: &str, predicate: impl Fn(&AskError) -> bool) {
        let attempts = async {
            loop {
                let ask = self.a.ask(self.b_id(), envelope(path, "", SHORT_DEADLINE_MS));
                let outcome = ask.await.expect_err("nobody answers");
                if predicate(&outcome) {
                    return;
                }
                assert!(!self.fixture.has_simulated_time(), "{path}: {outcome:?}");
            }
        };
        with_timeout(&format!("the right outcome of {path}"), attempts).await;
    }
}

/// Asserts that at most `limit` has passed since `start`. Does nothing unless time is simulated.
fn assert_within(fixture: &dyn LinkFixture, start: Instant, limit: Duration) {
    assert!(!fixture.has_simulated_time() || start.elapsed() <= limit, "{:?}", start.elapsed());
}

async fn check_order_and_at_most_once(pair: &Pair<'_>) {
    const N: u32 = 600;
    let body = |n: u32| Bytes::copy_from_slice(&n.to_be_bytes());
    let mut asks = Vec::new();
    for n in 0..N {
        let tell = envelope("/echo", body(n), ASK_DEADLINE_MS);
        pair.a.tell(pair.b_id(), tell).expect("a tell to a known peer is accepted");
        asks.push(pair.a.ask(pair.b_id(), envelope("/echo", body(n), ASK_DEADLINE_MS)));
    }
    let replies = with_timeout("all echoes", join_all(asks)).await;
    for (n, reply) in (0..N).zip(replies) {
        assert_eq!(reply.as_ref(), Ok(&body(n)), "an ask gets its own reply");
    }
    pair.recorder_b.wait_for_tells(N as usize).await;
    let expected: Vec<Bytes> = (0..N).map(body).collect();
    assert_eq!(pair.recorder_b.tells(), expected, "tells arrive once, in order");
    assert_eq!(pair.recorder_b.asks(), expected, "asks arrive once, in order");
}

async fn check_asks_and_replies(pair: &Pair<'_>) {
    let mut events = pair.a.events();
    assert_eq!(pair.echo(b"hello").await, Ok(Bytes::from_static(b"hello")));
    let up = PeerEvent::Up(Peer {
        node: pair.b_id(),
        role: pair.a.peers()[0].role,
        boot: pair.b.boot(),
        addr: pair.fixture.addr(pair.b_number),
        version: protocol_version(),
        features: FEATURES.iter().map(ToString::to_string).collect(),
        certificate: pair.a.peers()[0].certificate,
        local_user: None,
    });
    await_event(&mut events, "b to be up", |event| *event == up).await;
    assert_eq!(pair.a.peers().len(), 1, "one peer, however many messages");
    assert_eq!(pair.a.peers()[0].boot, pair.b.boot());
    assert_eq!(pair.b.peers()[0].node, pair.a_id(), "the accepting side knows who it is");

    let refused = pair.a.ask(pair.b_id(), envelope("/absent", "", ASK_DEADLINE_MS)).await;
    let expected = AskError::NotDelivered(NotDelivered::NoSuchActor("/absent".to_owned()));
    assert_eq!(refused, Err(expected), "the receiver's error arrives unchanged");

    let back = pair.b.ask(pair.a_id(), envelope("/echo", "back", ASK_DEADLINE_MS)).await;
    assert_eq!(back, Ok(Bytes::from_static(b"back")), "the connection serves both directions");
}

async fn check_simultaneous_dials(pair: &Pair<'_>) {
    const N: usize = 50;
    let mut asks = Vec::new();
    for _ in 0..N {
        asks.push(pair.a.ask(pair.b_id(), envelope("/echo", "ab", ASK_DEADLINE_MS)));
        asks.push(pair.b.ask(pair.a_id(), envelope("/echo", "ba", ASK_DEADLINE_MS)));
    }
    for reply in with_timeout("asks in both directions", join_all(asks)).await {
        assert!(reply.is_ok(), "{reply:?}");
    }
    assert_eq!((pair.recorder_a.asks().len(), pair.recorder_b.asks().len()), (N, N));
    assert_eq!((pair.a.peers().len(), pair.b.peers().len()), (1, 1));
}

async fn check_unknown_and_dead_peers(pair: &Pair<'_>) {
    let is_unreachable = |outcome: &Result<Bytes, AskError>| {
        matches!(outcome, Err(AskError::NotDelivered(NotDelivered::Unreachable { .. })))
    };
    let unknown_node = NodeId(uuid::Uuid::from_u128(0xdead));
    let message = || envelope("/echo", "x", SHORT_DEADLINE_MS);
    let tell_result = pair.a.tell(unknown_node, message());
    assert!(matches!(tell_result, Err(NotDelivered::Unreachable { .. })), "{tell_result:?}");
    let start = Instant::now();
    let ask_result = pair.a.ask(unknown_node, message()).await;
    assert!(is_unreachable(&ask_result), "{ask_result:?}");
    assert_within(pair.fixture, start, Duration::ZERO);

    pair.a.add_peer(unknown_node, vec![pair.fixture.dead_addr()]);
    let ask_result =
        with_timeout("an ask to a dead address", pair.a.ask(unknown_node, message())).await;
    assert!(is_unreachable(&ask_result), "nothing was sent, so nothing is unknown: {ask_result:?}");
    let deadline = Duration::from_millis(u64::from(SHORT_DEADLINE_MS));
    assert_within(pair.fixture, start, deadline + GRACE);
    assert!(pair.echo(b"others").await.is_ok(), "other peers are unaffected");
}

async fn check_deadlines(pair: &Pair<'_>) {
    pair.echo(b"connect").await.expect("connects");
    let start = Instant::now();
    let was_delivered = |outcome: &AskError| matches!(outcome, AskError::Unknown(_));
    pair.assert_outcome_at_deadline("/never", was_delivered).await;
    let deadline = Duration::from_millis(u64::from(SHORT_DEADLINE_MS));
    assert!(start.elapsed() >= deadline, "not before the deadline");
    assert_within(pair.fixture, start, deadline + GRACE);
    let never_began = |outcome: &AskError| matches!(outcome, AskError::NotStarted(_));
    pair.assert_outcome_at_deadline("/queued", never_began).await;
    let dropped = pair.a.ask(pair.b_id(), envelope("/dropped", "", ASK_DEADLINE_MS));
    let outcome = with_timeout("the outcome of a dropped responder", dropped).await;
    assert!(matches!(outcome, Err(AskError::NotStarted(_))), "it never began: {outcome:?}");
    assert!(pair.echo(b"after").await.is_ok(), "later asks are unaffected");
}

async fn check_message_sizes(pair: &Pair<'_>) {
    let big = Bytes::from(vec![7; 1024 * 1024]);
    let echo = pair.a.ask(pair.b_id(), envelope("/echo", big.clone(), ASK_DEADLINE_MS));
    assert_eq!(with_timeout("a megabyte there and back", echo).await, Ok(big.clone()));
    pair.a.tell(pair.b_id(), envelope("/echo", big.clone(), ASK_DEADLINE_MS)).expect("accepted");
    pair.recorder_b.wait_for_tells(1).await;
    assert_eq!(pair.recorder_b.tells(), [big]);

    let huge = || envelope("/echo", vec![0; FRAME_BYTES_MAX + 1], ASK_DEADLINE_MS);
    let tell_result = pair.a.tell(pair.b_id(), huge());
    assert!(matches!(tell_result, Err(NotDelivered::TooLarge { .. })), "{tell_result:?}");
    let ask_result = pair.a.ask(pair.b_id(), huge()).await;
    let too_large =
        matches!(ask_result, Err(AskError::NotDelivered(NotDelivered::TooLarge { .. })));
    assert!(too_large, "{ask_result:?}");

    let ask = pair.a.ask(pair.b_id(), envelope("/huge", "", ASK_DEADLINE_MS));
    let outcome = with_timeout("a reply that is too large", ask).await;
    assert!(matches!(outcome, Err(AskError::Unknown(_))), "the handler ran: {outcome:?}");
    assert!(pair.echo(b"after").await.is_ok(), "later asks are unaffected");
}

fn is_down(event: &PeerEvent, expected_boot: BootId, expected_certainty: Certainty) -> bool {
    matches!(event, PeerEvent::Down { boot, certainty, .. }
        if *boot == expected_boot && *certainty == expected_certainty)
}

/// Returns an ask that has reached its handler and has no reply.
async fn start_unanswered_ask(pair: &Pair<'_>) -> BoxFuture<'static, Result<Bytes, AskError>> {
    let before = pair.recorder_b.asks().len();
    let ask = pair.a.ask(pair.b_id(), envelope("/never", "", 60_000));
    // A later echo on the same lane proves that the ask has arrived.
    pair.echo(b"after it").await.expect("echo");
    assert_eq!(pair.recorder_b.asks().len(), before + 2);
    ask
}

async fn check_graceful_close(pair: &Pair<'_>) {
    let mut events = pair.a.events();
    let in_flight = start_unanswered_ask(pair).await;
    for n in 0..100_u8 {
        let tell = envelope("/echo", vec![n], ASK_DEADLINE_MS);
        pair.b.tell(pair.a_id(), tell).expect("accepted");
    }
    with_timeout("the close", pair.b.close(Duration::from_secs(5))).await;
    let boot = pair.b.boot();
    await_event(&mut events, "b to be gone", |event| is_down(event, boot, Certainty::Gone)).await;
    let outcome = with_timeout("an ask to a closed peer", in_flight).await;
    assert!(matches!(outcome, Err(AskError::Unknown(_))), "{outcome:?}");
    let expected: Vec<Bytes> = (0..100_u8).map(|n| Bytes::from(vec![n])).collect();
    assert_eq!(pair.recorder_a.tells(), expected, "what was accepted before the close has arrived");
    assert!(pair.a.peers().is_empty());

    let tell_result = pair.b.tell(pair.a_id(), envelope("/echo", "", ASK_DEADLINE_MS));
    assert!(matches!(tell_result, Err(NotDelivered::Stopped(_))), "{tell_result:?}");
    let ask_result = pair.b.ask(pair.a_id(), envelope("/echo", "", ASK_DEADLINE_MS)).await;
    let stopped = matches!(ask_result, Err(AskError::NotDelivered(NotDelivered::Stopped(_))));
    assert!(stopped, "{ask_result:?}");
}

async fn check_removed_peer(pair: &Pair<'_>) {
    pair.echo(b"connect").await.expect("connects");
    let mut events = pair.b.events();
    pair.a.remove_peer(pair.b_id());
    let boot = pair.a.boot();
    let ended = |event: &PeerEvent| {
        matches!(event, PeerEvent::Down { boot: down_boot, certainty, .. }
            if *down_boot == boot && *certainty == Certainty::Silent)
    };
    await_event(&mut events, "a to be down at b, not gone", ended).await;
    let tell_result = pair.a.tell(pair.b_id(), envelope("/echo", "", ASK_DEADLINE_MS));
    // Node b may have reconnected to check whether node a is alive. The tell is then accepted.
    let refused = matches!(tell_result, Err(NotDelivered::Unreachable { .. }));
    assert!(refused || !pair.a.peers().is_empty(), "{tell_result:?}");
}

async fn check_crashed_peer(pair: &Pair<'_>) {
    let mut events = pair.a.events();
    let in_flight = start_unanswered_ask(pair).await;
    let boot = pair.b.boot();
    let start = Instant::now();
    pair.fixture.crash(pair.b_number).await;
    let seen = await_event(
        &mut events,
        "b to be silent",
        |event| matches!(event, PeerEvent::Down { boot: down_boot, .. } if *down_boot == boot),
    );
    let seen = seen.await;
    let last = seen.last().expect("one at least");
    assert!(is_down(last, boot, Certainty::Silent), "nobody proved that it is gone: {last:?}");
    assert_within(pair.fixture, start, pair.fixture.silence_timeout() + GRACE);
    let outcome = with_timeout("an ask to a crashed peer", in_flight).await;
    assert!(matches!(outcome, Err(AskError::Unknown(_))), "{outcome:?}");
}

async fn check_restart(pair: &Pair<'_>) {
    let mut events = pair.a.events();
    let in_flight = start_unanswered_ask(pair).await;
    let old = pair.b.boot();
    pair.fixture.crash(pair.b_number).await;
    let recorder_b = Recorder::new();
    let b = pair.fixture.start(pair.b_number, recorder_b.clone()).await;
    assert_ne!(b.boot(), old);
    // Node a sends nothing to node b, so it must detect the restart itself or from b's first
    // message.
    b.add_peer(pair.a_id(), vec![pair.fixture.addr(pair.b_number - 1)]);
    b.tell(pair.a_id(), envelope("/echo", "again", ASK_DEADLINE_MS)).expect("accepted");
    let up = |event: &PeerEvent| matches!(event, PeerEvent::Up(peer) if peer.boot == b.boot());
    let seen = await_event(&mut events, "the new boot", up).await;
    assert!(
        seen.iter().any(|event| is_down(event, old, Certainty::Gone)),
        "the old is gone: {seen:?}"
    );
    let outcome = with_timeout("an ask to the old boot", in_flight).await;
    assert!(matches!(outcome, Err(AskError::Unknown(_))), "{outcome:?}");
    let ask = pair.a.ask(b.this_node(), envelope("/echo", "new", ASK_DEADLINE_MS));
    assert_eq!(with_timeout("an echo of the new boot", ask).await, Ok(Bytes::from_static(b"new")));
    assert_eq!(recorder_b.asks(), [Bytes::from_static(b"new")], "asks to the old boot stay there");
}
