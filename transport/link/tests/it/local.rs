//! Tests of the local link between commands and the daemon.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use gantry_link::identity::ClusterUuid;
use gantry_link::local::{
    GateError, LocalClient, LocalConfig, LocalCredentials, LocalDialError, LocalGate,
    LocalListener, LocalStartError,
};
use gantry_link::{Inbound, Peer, Responder};
use gantry_wire::{ActorPath, AskError, BootId, Envelope, NodeId, NotDelivered, Role};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;
use uuid::Uuid;

use crate::fixture::{ASK_DEADLINE_MS, TEST_TIMEOUT, new_boot};

/// Echoes asks, except for a few special bodies.
#[derive(Default)]
struct Echo {
    /// Asks that are deliberately left unanswered.
    unanswered: Mutex<Vec<Responder>>,
    ask_started: Notify,
}

impl Inbound for Echo {
    fn tell(&self, _from: &Peer, envelope: Envelope) -> Result<(), NotDelivered> {
        Err(NotDelivered::NoSuchActor(envelope.to.to_string()))
    }

    fn ask(&self, from: &Peer, envelope: Envelope, answer: Responder) {
        match envelope.body.as_ref() {
            b"who am I" => answer.send(Ok(from.role.as_str().into())),
            b"keep" => {
                let _in_time = answer.begin();
                self.unanswered.lock().push(answer);
                self.ask_started.notify_one();
            }
            b"queue" => self.unanswered.lock().push(answer),
            _ => answer.send(Ok(envelope.body)),
        }
    }
}

/// Gives every process the same role or error.
struct FixedGate(Result<Role, String>);

impl LocalGate for FixedGate {
    fn is_owner(&self, _uid: u32) -> bool {
        false
    }

    fn lookup_role(&self, who: LocalCredentials) -> BoxFuture<'_, Result<Role, GateError>> {
        assert_eq!(who.pid, Some(i32::try_from(std::process::id()).expect("a pid")));
        Box::pin(std::future::ready(self.0.clone().map_err(GateError::from)))
    }
}

struct Fixture {
    dir: tempfile::TempDir,
    echo: Arc<Echo>,
}

impl Fixture {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().expect("a directory"), echo: Arc::default() }
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("s")
    }

    fn try_listen(&self, path: &Path, gate: FixedGate) -> Result<LocalListener, LocalStartError> {
        LocalListener::start(LocalConfig {
            path: path.to_owned(),
            mode: 0o600,
            cluster: ClusterUuid(Uuid::from_u128(0xc1)),
            node: NodeId(Uuid::from_u128(1)),
            boot: new_boot(),
            inbound: self.echo.clone(),
            gate: Arc::new(gate),
            runtime: tokio::runtime::Handle::current(),
        })
    }

    fn listen(&self, role: Role) -> LocalListener {
        self.try_listen(&self.path(), FixedGate(Ok(role))).expect("listens")
    }

    async fn dial(&self) -> Result<LocalClient, LocalDialError> {
        LocalClient::connect(&self.path(), new_boot(), TEST_TIMEOUT).await
    }

    async fn connect(&self) -> LocalClient {
        self.dial().await.expect("connected")
    }
}

fn envelope(body: &'static [u8], deadline_ms: u32) -> Envelope {
    let to = ActorPath::new("/cluster").expect("valid");
    Envelope::new(to, "say".into(), Bytes::from_static(body), deadline_ms)
}

async fn ask(client: &LocalClient, body: &'static [u8]) -> Result<Bytes, AskError> {
    client.ask(&envelope(body, ASK_DEADLINE_MS)).await
}

#[tokio::test]
async fn a_message_carries_the_role_that_the_gate_gave() {
    for role in [Role::Admin, Role::Reader] {
        let fixture = Fixture::new();
        let listener = fixture.listen(role);
        let client = fixture.connect().await;
        assert_eq!(ask(&client, b"who am I").await, Ok(role.as_str().into()));
        listener.close().await;
    }
}

#[tokio::test]
async fn process_without_a_role_receives_the_reason() {
    let fixture = Fixture::new();
    let listener = fixture.try_listen(&fixture.path(), FixedGate(Err("you are nobody".to_owned())));
    let refused = fixture.dial().await.err().expect("refused");
    let has_reason = matches!(&refused, LocalDialError::Refused { reason, .. }
        if reason == "you are nobody");
    assert!(has_reason, "{refused:?}");
    drop(listener);
}

#[tokio::test]
async fn concurrent_asks_get_their_own_replies() {
    let fixture = Fixture::new();
    let listener = fixture.listen(Role::Admin);
    let client = fixture.connect().await;
    let asks = (0..500).map(|number: u32| {
        let body = Bytes::from(number.to_string());
        let answer = client.ask(&Envelope { body: body.clone(), ..envelope(b"", ASK_DEADLINE_MS) });
        async move { assert_eq!(answer.await, Ok(body)) }
    });
    futures_util::future::join_all(asks.collect::<Vec<_>>()).await;
    listener.close().await;
}

#[tokio::test]
async fn a_large_message_arrives_whole() {
    let fixture = Fixture::new();
    let listener = fixture.listen(Role::Admin);
    let client = fixture.connect().await;
    let body = Bytes::from(vec![7; 3 << 20]);
    let sent = Envelope { body: body.clone(), ..envelope(b"", ASK_DEADLINE_MS) };
    assert_eq!(client.ask(&sent).await, Ok(body));
    listener.close().await;
}

#[tokio::test]
async fn missing_or_stale_socket_reports_an_absent_daemon() {
    let fixture = Fixture::new();
    assert!(matches!(fixture.dial().await, Err(LocalDialError::Absent { .. })));
    // A stale socket, as left by a killed daemon.
    let stale = std::os::unix::net::UnixListener::bind(fixture.path()).expect("bound");
    drop(stale);
    assert!(fixture.path().exists());
    assert!(matches!(fixture.dial().await, Err(LocalDialError::Absent { .. })));
    // The next daemon replaces it.
    let listener = fixture.listen(Role::Reader);
    assert!(fixture.dial().await.is_ok());
    listener.close().await;
    assert!(!fixture.path().exists(), "closing the listener removes the socket");
}

#[tokio::test]
async fn daemon_that_exits_during_the_dial_gives_no_hello() {
    let fixture = Fixture::new();
    let listening = std::os::unix::net::UnixListener::bind(fixture.path()).expect("bound");
    let mut dialling = std::pin::pin!(fixture.dial());
    assert!(futures_util::poll!(dialling.as_mut()).is_pending());
    drop(listening);
    let error = dialling.await.err().expect("nobody is there");
    assert!(matches!(error, LocalDialError::NoHello { .. }), "{error:?}");
}

#[tokio::test]
async fn socket_has_the_configured_mode() {
    let fixture = Fixture::new();
    let listener = fixture.listen(Role::Admin);
    let mode = std::fs::metadata(listener.path()).expect("there").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[tokio::test]
async fn overlong_socket_path_is_rejected() {
    let fixture = Fixture::new();
    let long = fixture.dir.path().join("x".repeat(120));
    let refused = fixture.try_listen(&long, FixedGate(Ok(Role::Admin))).err().expect("refused");
    assert!(matches!(refused, LocalStartError::PathTooLong { .. }), "{refused}");
    let absent = LocalClient::connect(&long, new_boot(), TEST_TIMEOUT).await;
    assert!(matches!(absent, Err(LocalDialError::Absent { .. })));
}

#[tokio::test]
async fn ask_in_progress_has_an_unknown_outcome_when_the_daemon_stops() {
    let fixture = Fixture::new();
    let listener = fixture.listen(Role::Admin);
    let client = fixture.connect().await;
    let answer = client.ask(&envelope(b"keep", ASK_DEADLINE_MS));
    fixture.echo.ask_started.notified().await;
    listener.close().await;
    assert!(matches!(answer.await, Err(AskError::Unknown(_))));
    let next = ask(&client, b"hello").await;
    let is_unreachable =
        matches!(next, Err(AskError::NotDelivered(NotDelivered::Unreachable { .. })));
    assert!(is_unreachable && !client.is_connected(), "{next:?}");
}

/// Asks until the outcome matches. On a busy machine, the ask may arrive too late to start, or the
/// daemon's report may arrive after the caller has stopped waiting.
async fn assert_outcome_at_deadline(
    client: &LocalClient,
    body: &'static [u8],
    is_expected: impl Fn(&AskError) -> bool,
) {
    let retry = async {
        while !is_expected(&client.ask(&envelope(body, 100)).await.expect_err("nobody answers")) {}
    };
    tokio::time::timeout(TEST_TIMEOUT, retry).await.expect("the right outcome");
}

#[tokio::test]
async fn daemon_reports_at_the_deadline_whether_the_ask_had_started() {
    let fixture = Fixture::new();
    let listener = fixture.listen(Role::Admin);
    let client = fixture.connect().await;
    let is_unknown = |outcome: &AskError| matches!(outcome, AskError::Unknown(_));
    let is_not_started = |outcome: &AskError| matches!(outcome, AskError::NotStarted(_));
    assert_outcome_at_deadline(&client, b"queue", is_not_started).await;
    assert_outcome_at_deadline(&client, b"keep", is_unknown).await;
    listener.close().await;
}

#[tokio::test]
async fn invalid_bytes_close_only_their_connection() {
    let fixture = Fixture::new();
    let listener = fixture.listen(Role::Admin);
    let client = fixture.connect().await;
    for bytes in [&[0xff; 64][..], &[0, 0, 0, 1, 0xc1], &[0, 0, 0, 1, 6]] {
        let mut stream = tokio::net::UnixStream::connect(fixture.path()).await.expect("connected");
        stream.write_all(bytes).await.expect("written");
        let mut rest = Vec::new();
        let ended = tokio::time::timeout(TEST_TIMEOUT, stream.read_to_end(&mut rest)).await;
        assert!(ended.is_ok(), "{bytes:?} does not end its connection");
        assert!(rest.is_empty(), "{rest:?}");
    }
    assert_eq!(ask(&client, b"who am I").await, Ok("admin".into()));
    listener.close().await;
}

#[tokio::test]
async fn commands_with_the_same_boot_id_do_not_interfere() {
    let fixture = Fixture::new();
    let listener = fixture.listen(Role::Admin);
    let boot = BootId(Uuid::from_u128(5));
    let first = LocalClient::connect(&fixture.path(), boot, TEST_TIMEOUT).await.expect("connected");
    let second =
        LocalClient::connect(&fixture.path(), boot, TEST_TIMEOUT).await.expect("connected");
    drop(first);
    assert_eq!(ask(&second, b"who am I").await, Ok("admin".into()));
    listener.close().await;
}
