//! Tests of the QMP client against correct, faulty and silent servers.

use std::path::PathBuf;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::UnixListener;

use super::*;

/// The timeout for QMP operations, long enough that only a failing test reaches it.
const TIMEOUT: Duration = Duration::from_secs(120);
const GREETING: &str = r#"{"QMP": {"version": {"qemu": {"major": 99}}, "capabilities": ["new"]}}"#;

struct Server {
    _dir: tempfile::TempDir,
    path: PathBuf,
    listener: UnixListener,
}

impl Server {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("qmp");
        let listener = UnixListener::bind(&path).expect("binds");
        Self { _dir: dir, path, listener }
    }

    /// Accepts one client, greets it and confirms its command mode.
    async fn greet(&self) -> BufReader<UnixStream> {
        let (socket, _) = self.listener.accept().await.expect("accepts");
        let mut socket = BufReader::new(socket);
        write_line(&mut socket, GREETING).await;
        let hello = read_request(&mut socket).await;
        assert_eq!(hello["execute"], "qmp_capabilities");
        write_line(&mut socket, &format!(r#"{{"return": {{}}, "id": {}}}"#, hello["id"])).await;
        socket
    }

    async fn connect_client(&self) -> (QmpClient, mpsc::Receiver<QmpEvent>, BufReader<UnixStream>) {
        let (client, server) = tokio::join!(QmpClient::connect(&self.path, TIMEOUT), self.greet());
        let (client, events) = client.expect("connects");
        (client, events, server)
    }
}

async fn write_line(socket: &mut BufReader<UnixStream>, line: &str) {
    socket.get_mut().write_all(format!("{line}\r\n").as_bytes()).await.expect("writes");
}

async fn read_request(socket: &mut BufReader<UnixStream>) -> Value {
    let mut line = String::new();
    socket.read_line(&mut line).await.expect("reads");
    serde_json::from_str(&line).expect("our own lines are json")
}

#[tokio::test]
async fn replies_match_their_requests_in_any_order() {
    let server = Server::new();
    let (client, _events, mut socket) = server.connect_client().await;
    let (one, two, ()) = tokio::join!(
        client.execute_raw("one", Some(json!({"a": 1})), TIMEOUT),
        client.execute_raw("two", None, TIMEOUT),
        async {
            let first = read_request(&mut socket).await;
            let second = read_request(&mut socket).await;
            assert_eq!((&first["execute"], &first["arguments"]["a"]), (&json!("one"), &json!(1)));
            for request in [second, first] {
                let name = request["execute"].clone();
                let id = &request["id"];
                write_line(&mut socket, &json!({"return": name, "id": id, "new": []}).to_string())
                    .await;
            }
        }
    );
    assert_eq!((one, two), (Ok(json!("one")), Ok(json!("two"))));
}

#[tokio::test]
async fn events_and_unknown_messages_may_precede_a_reply() {
    let server = Server::new();
    let (client, mut events, mut socket) = server.connect_client().await;
    let (reply, ()) = tokio::join!(client.execute_raw("stop", None, TIMEOUT), async {
        let request = read_request(&mut socket).await;
        write_line(&mut socket, r#"{"event": "SHUTDOWN", "data": {"guest": true}, "x": 1}"#).await;
        write_line(&mut socket, r#"{"telemetry": 5}"#).await;
        write_line(&mut socket, "").await;
        write_line(&mut socket, &json!({"return": {}, "id": request["id"]}).to_string()).await;
    });
    reply.expect("answered");
    let event = events.recv().await.expect("event");
    assert_eq!(event, QmpEvent::Shutdown { guest: true });
}

#[tokio::test]
async fn only_a_later_completion_counts_for_a_new_migration() {
    let server = Server::new();
    let (client, mut events, mut socket) = server.connect_client().await;
    let mut announce = async |status: &str| {
        let event = json!({"event": "MIGRATION", "data": {"status": status}});
        write_line(&mut socket, &event.to_string()).await;
        events.recv().await.expect("event");
    };
    announce("completed").await;
    let completion = client.watch_migration_completion();
    for status in ["setup", "active", "device", "failed", "cancelled"] {
        announce(status).await;
        assert!(!completion.has_changed().expect("connected"), "{status}");
    }
    announce("completed").await;
    assert!(completion.has_changed().expect("connected"));
}

#[tokio::test]
async fn reply_without_a_required_field_is_an_error() {
    let server = Server::new();
    let (client, _events, mut socket) = server.connect_client().await;
    let (reply, ()) = tokio::join!(client.query_run_state(TIMEOUT), async {
        let id = read_request(&mut socket).await["id"].clone();
        write_line(&mut socket, &json!({"return": {"running": true}, "id": id}).to_string()).await;
    });
    let text = reply.expect_err("incomplete").to_string();
    assert_eq!(text, "not valid QMP: the answer to query-status: missing field `status`");
}

#[tokio::test]
async fn error_reply_keeps_its_class_and_description() {
    let server = Server::new();
    let (client, _events, mut socket) = server.connect_client().await;
    let (reply, ()) = tokio::join!(client.execute_raw("nope", None, TIMEOUT), async {
        let id = read_request(&mut socket).await["id"].clone();
        let error = json!({"class": "CommandNotFound", "desc": "no nope"});
        write_line(&mut socket, &json!({"error": error, "id": id}).to_string()).await;
    });
    let text = reply.expect_err("refused").to_string();
    assert_eq!(text, "qemu says CommandNotFound: no nope");
}

#[tokio::test]
async fn invalid_json_fails_all_pending_and_later_requests() {
    let server = Server::new();
    let (client, _events, mut socket) = server.connect_client().await;
    let (one, two, ()) = tokio::join!(
        client.execute_raw("one", None, TIMEOUT),
        client.execute_raw("two", None, TIMEOUT),
        async {
            read_request(&mut socket).await;
            read_request(&mut socket).await;
            write_line(&mut socket, "\u{1}\u{2}{{{").await;
        }
    );
    for reply in [one, two, client.execute_raw("later", None, TIMEOUT).await] {
        assert!(matches!(reply, Err(QmpError::Protocol { .. })), "{reply:?}");
    }
}

#[tokio::test]
async fn overlong_line_is_rejected() {
    let server = Server::new();
    let (client, _events, mut socket) = server.connect_client().await;
    let endless = vec![b'x'; LINE_BYTES_MAX + crate::socket_reader::READ_BYTES + 1];
    let (reply, _write_result) = tokio::join!(
        client.execute_raw("one", None, TIMEOUT),
        socket.get_mut().write_all(&endless)
    );
    assert!(matches!(reply, Err(QmpError::Protocol { .. })), "{reply:?}");
}

#[tokio::test]
async fn another_protocol_is_noticed_at_the_greeting() {
    let server = Server::new();
    let (result, ()) = tokio::join!(QmpClient::connect(&server.path, TIMEOUT), async {
        let (socket, _) = server.listener.accept().await.expect("accepts");
        write_line(&mut BufReader::new(socket), r#"{"hello": 1}"#).await;
    });
    assert!(matches!(result.err(), Some(QmpError::Protocol { .. })));
}

#[tokio::test]
async fn silent_server_causes_a_timeout() {
    let server = Server::new();
    let short = Duration::from_millis(20);
    let error = QmpClient::connect(&server.path, short).await.expect_err("nobody greets");
    assert!(matches!(error, QmpError::TimedOut { .. }), "{error}");
    let (client, _events, _socket) = server.connect_client_after_silence().await;
    let reply = client.execute_raw("one", None, short).await;
    assert!(matches!(reply, Err(QmpError::TimedOut { .. })), "{reply:?}");
}

impl Server {
    /// Like `connected`, but first discards the timed-out client that is still in the backlog.
    async fn connect_client_after_silence(
        &self,
    ) -> (QmpClient, mpsc::Receiver<QmpEvent>, BufReader<UnixStream>) {
        let _gave_up = self.listener.accept().await.expect("accepts");
        self.connect_client().await
    }
}

#[tokio::test]
async fn closed_socket_ends_requests_and_events() {
    let server = Server::new();
    let (client, mut events, socket) = server.connect_client().await;
    drop(socket);
    assert_eq!(events.recv().await, None);
    let reply = client.execute_raw("one", None, TIMEOUT).await;
    assert!(matches!(reply, Err(QmpError::Closed { .. })), "{reply:?}");
}

mod any_bytes {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn any_bytes_give_lines_or_an_error_never_a_panic(
            pieces in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..80), 0..8)
        ) {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("runtime").block_on(async {
                let (ours, mut theirs) = UnixStream::pair().expect("pair");
                let mut wire = JsonStream::new(ours);
                for piece in &pieces {
                    theirs.write_all(piece).await.expect("fits the buffer");
                }
                drop(theirs);
                while wire.next().await.is_ok() {}
            });
        }
    }
}
