//! Tests of the S3 store against a scripted HTTP server.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use gantry_model::config::backups::RepositoryLocation;
use parking_lot::Mutex;

use super::*;
use crate::store::{OBJECT_BYTES_MAX, map_in_parallel};

const CREDENTIALS: Credentials<'static> = Credentials { access_key: "user", secret_key: "sesame" };
const N_RETRIES: usize = 3;
const LAST_PAGE: &str = "<IsTruncated>false</IsTruncated>";

/// What the server does after it has read a request.
#[derive(Clone)]
enum Reply {
    /// Sends this text and closes the connection.
    Send(String),
    /// Sends this text and keeps the connection open.
    Stall(String),
}

/// Answers one request per connection with the next reply of its script. The last reply repeats.
struct Server {
    address: SocketAddr,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Server {
    fn start(script: Vec<Reply>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("an address");
        let requests = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&requests);
        std::thread::spawn(move || serve(&listener, &script, &log));
        Self { address, requests }
    }

    fn store(&self) -> S3 {
        open(&format!("s3:http://{}/bucket/main", self.address), test_client(), N_RETRIES)
    }

    /// The method and the target of each request so far.
    fn request_lines(&self) -> Vec<String> {
        let requests = self.requests.lock();
        let lines = requests.iter().filter_map(|request| request.split_once(" HTTP/1.1"));
        lines.map(|(line, _)| line.to_owned()).collect()
    }
}

fn serve(listener: &TcpListener, script: &[Reply], log: &Mutex<Vec<String>>) {
    let mut stalled = Vec::new();
    for mut stream in listener.incoming().map_while(Result::ok) {
        let Ok(request) = read_request(&stream) else { continue };
        let n_answered = log.lock().len();
        let reply = &script[n_answered.min(script.len() - 1)];
        log.lock().push(request);
        let (Reply::Send(text) | Reply::Stall(text)) = reply;
        // The client may have given up.
        let _written = stream.write_all(text.as_bytes());
        if matches!(reply, Reply::Stall(_)) {
            stalled.push(stream);
        }
    }
}

fn read_request(stream: &TcpStream) -> io::Result<String> {
    let mut reader = BufReader::new(stream);
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        if reader.read_line(&mut request)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: "));
    let length: u64 = length.map_or(0, |length| length.parse().expect("a number"));
    reader.take(length).read_to_string(&mut request)?;
    Ok(request)
}

fn test_client() -> ClientBuilder {
    client_builder().expect("the system's CAs").no_proxy()
}

/// Opens a store that retries without a noticeable delay.
fn open(location: &str, client: ClientBuilder, max_retries: usize) -> S3 {
    let Ok(RepositoryLocation::S3(location)) = RepositoryLocation::parse(location) else {
        panic!("{location} is not a bucket");
    };
    let delay = Duration::from_micros(1);
    let backoff = BackoffConfig { init_backoff: delay, max_backoff: delay, base: 2.0 };
    let retry = RetryConfig { backoff, max_retries, ..RETRY };
    let client = client.build().expect("a client");
    S3::with_client(&location, "north", CREDENTIALS, client, retry).expect("a store")
}

/// Each of `headers` ends with a line break.
fn format_response(status: u16, headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status} Scripted\r\nconnection: close\r\n{headers}\r\n{body}")
}

fn response_with(status: u16, headers: &str, body: &str) -> Reply {
    let headers = format!("content-length: {}\r\n{headers}", body.len());
    Reply::Send(format_response(status, &headers, body))
}

fn response(status: u16, body: &str) -> Reply {
    response_with(status, "etag: \"1\"\r\n", body)
}

fn first_byte() -> Reply {
    response_with(206, "content-range: bytes 0-0/7\r\n", "c")
}

/// A successful response whose body is shorter than announced.
fn incomplete_response() -> String {
    format_response(200, "content-length: 100\r\n", "<ListBucketResult>")
}

fn error_response(status: u16, code: &str) -> Reply {
    let body = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error><Code>{code}</Code>\n\
         <CanonicalRequest>the signed request</CanonicalRequest></Error>"
    );
    response(status, &body)
}

fn page(keys: &[&str], other_elements: &str) -> Reply {
    let mut body =
        String::from("<ListBucketResult xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">");
    for key in keys {
        body += &format!(
            "<Contents><Key>{key}</Key><Size>1</Size>\
             <LastModified>2026-01-01T00:00:00.000Z</LastModified></Contents>"
        );
    }
    response(200, &format!("{body}{other_elements}</ListBucketResult>"))
}

fn continues_at(token: &str) -> String {
    format!("<IsTruncated>true</IsTruncated><NextContinuationToken>{token}</NextContinuationToken>")
}

fn list_backups(script: Vec<Reply>) -> io::Result<Vec<String>> {
    Server::start(script).store().list("backups", "")
}

fn is_empty(script: Vec<Reply>) -> bool {
    Server::start(script).store().create().expect("listed")
}

/// A call of the store, and a reply that makes it succeed.
struct Operation {
    run: fn(&S3) -> io::Result<()>,
    success: Reply,
}

fn all_operations() -> [Operation; 6] {
    [
        Operation { run: |store| store.create().map(drop), success: page(&[], LAST_PAGE) },
        Operation { run: |store| store.get("a").map(drop), success: response(200, "content") },
        Operation { run: |store| store.has("a").map(drop), success: first_byte() },
        Operation { run: |store| store.put("a", b"content"), success: response(200, "") },
        Operation { run: |store| store.remove("a"), success: response(204, "") },
        Operation { run: |store| store.list("b", "").map(drop), success: page(&[], LAST_PAGE) },
    ]
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: io::Result<T>, expected: &str) {
    let text = result.expect_err("a failure").to_string();
    assert!(text.contains(expected), "{text}");
    assert!(!text.contains(['\n', '<']), "{text}");
}

#[test]
fn a_write_signs_its_content_with_the_keys_of_the_repository() {
    let server = Server::start(vec![response(200, "")]);
    server.store().put("blobs/ab/cd", b"content").expect("written");
    assert_eq!(server.request_lines(), ["PUT /bucket/main/blobs/ab/cd"]);
    let request = server.requests.lock().remove(0);
    assert!(request.contains("Credential=user/"), "{request}");
    assert!(request.contains("/north/s3/aws4_request"), "{request}");
    assert!(request.contains("x-amz-content-sha256: ed7002b439e9ac84"), "{request}");
    assert!(request.ends_with("\r\n\r\ncontent"), "{request}");
    assert!(!request.contains("sesame"), "{request}");
}

#[test]
fn a_virtual_hosted_bucket_is_in_the_host_name() {
    let server = Server::start(vec![response(200, ""), page(&["main/b/a"], LAST_PAGE)]);
    let port = server.address.port();
    let client = test_client().resolve("bucket.s3.example", server.address);
    let store = open(&format!("s3-vhost:http://s3.example:{port}/bucket/main"), client, N_RETRIES);
    store.put("b/a", b"content").expect("written");
    assert_eq!(store.list("b", "").expect("listed"), ["a"]);
    let lines = server.request_lines();
    assert_eq!(lines[0], "PUT /main/b/a");
    assert!(lines[1].starts_with("GET /?"), "{lines:?}");
    let host = format!("host: bucket.s3.example:{port}\r\n");
    assert!(server.requests.lock().iter().all(|request| request.contains(&host)));
}

#[test]
fn a_write_that_a_web_page_answers_fails() {
    let server = Server::start(vec![response_with(200, "", "<html/>")]);
    assert_fails(server.store().put("a", b"content"), "ETag");
}

#[test]
fn a_removal_needs_no_bulk_api() {
    let server = Server::start(vec![response(204, "")]);
    server.store().remove("a").expect("removed");
    assert_eq!(server.request_lines(), ["DELETE /bucket/main/a"]);
}

#[test]
fn a_missing_object_is_not_an_error() {
    let store = Server::start(vec![error_response(404, "NoSuchKey")]).store();
    assert_eq!(store.get("a").expect("asked"), None);
    assert!(!store.has("a").expect("asked"));
    store.remove("a").expect("removed");
}

#[test]
fn an_object_exists_even_if_it_is_empty() {
    for reply in [first_byte(), error_response(416, "InvalidRange")] {
        assert!(Server::start(vec![reply]).store().has("a").expect("asked"));
    }
}

#[test]
fn a_missing_bucket_fails_every_operation() {
    let server = Server::start(vec![error_response(404, "NoSuchBucket")]);
    let store = server.store();
    for operation in all_operations() {
        assert_fails((operation.run)(&store), "404 Not Found NoSuchBucket; check the name");
    }
    // A real server could not send the error code in the answer to HEAD.
    assert!(!server.request_lines().iter().any(|line| line.starts_with("HEAD")));
}

#[test]
fn the_404_of_a_proxy_is_not_a_missing_object() {
    let store = Server::start(vec![response(404, "<html>no route</html>")]).store();
    for operation in all_operations() {
        assert_fails((operation.run)(&store), "404 Not Found; check the location");
    }
}

#[test]
fn a_refusal_is_not_retried_and_shows_only_its_code() {
    let server = Server::start(vec![error_response(403, "SignatureDoesNotMatch")]);
    assert_eq!(
        server.store().get("a").expect_err("refused").to_string(),
        "the server says 403 Forbidden SignatureDoesNotMatch; check the access key and the secret \
         key"
    );
    assert_eq!(server.request_lines().len(), 1);
}

#[test]
fn a_redirect_is_not_followed() {
    let server = Server::start(vec![response_with(307, "location: /elsewhere\r\n", "")]);
    assert_fails(server.store().get("a"), "check the host and the region");
    assert_eq!(server.request_lines().len(), 1);
}

#[test]
fn an_invalid_port_is_reported() {
    let store = open("s3:http://127.0.0.1:99999/bucket", test_client(), N_RETRIES);
    for operation in all_operations() {
        assert_fails((operation.run)(&store), "check the host, the port");
    }
}

#[test]
fn an_object_may_arrive_in_chunks() {
    let chunks = "3\r\ncon\r\n4\r\ntent\r\n0\r\n\r\n";
    let reply = Reply::Send(format_response(200, "transfer-encoding: chunked\r\n", chunks));
    let content = Server::start(vec![reply]).store().get("a").expect("read");
    assert_eq!(content, Some(b"content".to_vec()));
}

#[test]
fn the_size_of_every_response_is_limited() {
    let largest = "x".repeat(OBJECT_BYTES_MAX as usize);
    let content = Server::start(vec![response(200, &largest)]).store().get("a").expect("read");
    assert_eq!(content.expect("exists").len(), largest.len());
    for status in [200, 403] {
        let reply = Reply::Send(format_response(status, "", &format!("{largest}x")));
        let store = Server::start(vec![reply]).store();
        assert_fails(store.get("a"), "more than 8 MiB");
        assert_fails(store.list("backups", ""), "more than 8 MiB");
    }
}

#[test]
fn every_operation_survives_a_restart_of_the_gateway() {
    for operation in all_operations() {
        let server = Server::start(vec![
            Reply::Send(incomplete_response()),
            Reply::Send(String::new()),
            response(502, "<html>bad gateway</html>"),
            operation.success,
        ]);
        (operation.run)(&server.store()).expect("retried");
        let requests = server.requests.lock();
        assert_eq!(requests.len(), 4);
        assert_eq!(requests[0], requests[3]);
    }
}

#[test]
fn every_operation_is_retried_after_a_timeout() {
    for operation in all_operations() {
        let server = Server::start(vec![
            Reply::Stall(String::new()),
            Reply::Stall(incomplete_response()),
            operation.success,
        ]);
        // On a busy machine, attempts that the server answers may time out too.
        let client = test_client().timeout(Duration::from_millis(100));
        let store = open(&format!("s3:http://{}/bucket", server.address), client, 1_000);
        (operation.run)(&store).expect("retried");
    }
}

#[test]
fn a_change_without_a_clear_answer_is_counted_even_if_its_retry_succeeds() {
    for failure in [response(504, ""), response(408, ""), Reply::Send(String::new())] {
        let script = vec![failure.clone(), response(204, ""), failure, response(200, "")];
        let store = Server::start(script).store();
        store.remove("a").expect("retried");
        assert_eq!(store.n_unconfirmed(), Some(1));
        store.put("a", b"content").expect("retried");
        assert_eq!(store.n_unconfirmed(), Some(2));
    }
}

#[test]
fn reads_and_refused_changes_are_not_counted_as_unconfirmed() {
    let script = vec![response(504, ""), response(200, ""), response(429, ""), response(204, "")];
    let store = Server::start(script).store();
    store.get("a").expect("retried");
    store.remove("a").expect("retried");
    assert_eq!(store.n_unconfirmed(), Some(0));

    let unreachable = open("s3:http://127.0.0.1:1/bucket", test_client(), N_RETRIES);
    assert_fails(unreachable.remove("a"), "the connection failed");
    assert_eq!(unreachable.n_unconfirmed(), Some(0));
}

#[test]
fn retries_end() {
    let server = Server::start(vec![error_response(429, "SlowDown")]);
    assert_fails(server.store().put("a", b""), "429 Too Many Requests SlowDown");
    assert_eq!(server.request_lines().len(), 1 + N_RETRIES);
}

#[test]
fn the_default_retries_outlast_a_restart_and_a_timeout() {
    let retry = RETRY;
    assert!(retry.backoff.init_backoff * retry.max_retries as u32 >= Duration::from_secs(15));
    assert!(retry.retry_timeout > REQUEST_TIMEOUT * 2);
}

#[test]
fn a_refused_connection_is_reported_with_its_cause() {
    let store = open("s3:http://127.0.0.1:1/bucket", test_client(), N_RETRIES);
    assert_fails(store.get("a"), "the connection failed (Connection refused");
}

#[test]
fn an_untrusted_certificate_is_not_retried() {
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a key");
    let provider = Arc::new(gantry_http::crypto_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("a version")
        .with_no_client_auth()
        .with_single_cert(vec![identity.cert.der().clone()], identity.signing_key.into())
        .expect("a certificate");
    let config = Arc::new(config);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let location = format!("s3:https://{}/bucket", listener.local_addr().expect("an address"));
    let n_connections = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&n_connections);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            counter.fetch_add(1, Ordering::SeqCst);
            let mut tls = rustls::ServerConnection::new(Arc::clone(&config)).expect("a session");
            let _refused = tls.complete_io(&mut stream);
        }
    });

    assert_fails(open(&location, test_client(), N_RETRIES).get("a"), "SSL_CERT_FILE");
    assert_eq!(n_connections.load(Ordering::SeqCst), 1);
}

#[test]
fn a_listing_sends_a_partial_name_and_follows_all_pages() {
    let server = Server::start(vec![
        page(&["main/backups/ab1"], &continues_at("second")),
        page(&[], &continues_at("third")),
        page(&["main/backups/ab2"], LAST_PAGE),
    ]);
    assert_eq!(server.store().list("backups", "ab").expect("listed"), ["ab1", "ab2"]);
    let query = "delimiter=%2F&list-type=2&prefix=main%2Fbackups%2Fab&max-keys=1000";
    let expected = [
        format!("GET /bucket?{query}"),
        format!("GET /bucket?continuation-token=second&{query}"),
        format!("GET /bucket?continuation-token=third&{query}"),
    ];
    assert_eq!(server.request_lines(), expected);
}

#[test]
fn the_top_level_can_be_listed() {
    let server = Server::start(vec![page(&["main/ab1"], LAST_PAGE)]);
    assert_eq!(server.store().list("", "ab").expect("listed"), ["ab1"]);
    assert!(server.request_lines()[0].contains("&prefix=main%2Fab&"));
}

#[test]
fn a_listed_name_addresses_the_same_object() {
    let server = Server::start(vec![page(&["main/b/50%~"], LAST_PAGE), response(204, "")]);
    let store = server.store();
    assert_eq!(store.list("b", "").expect("listed"), ["50%~"]);
    store.remove("b/50%~").expect("removed");
    assert_eq!(server.request_lines()[1], "DELETE /bucket/main/b/50%25~");
}

#[test]
fn directories_are_not_taken_for_objects() {
    let subdirectory = "<CommonPrefixes><Prefix>main/backups/b/</Prefix></CommonPrefixes>";
    let reply = page(&["main/backups/", "main/backups/a"], &format!("{subdirectory}{LAST_PAGE}"));
    assert_eq!(list_backups(vec![reply]).expect("listed"), ["a", "b/"]);
}

#[test]
fn a_listing_fails_instead_of_skipping_a_key() {
    let list_with = |key: &str| list_backups(vec![page(&["main/backups/a", key], LAST_PAGE)]);
    assert_fails(list_with("main/other"), "not asked for");
    assert_fails(list_with("main/backups//b"), r#""main/backups//b" cannot be listed"#);
    assert_fails(list_with("main/backups/.."), r#""main/backups/.." cannot be listed"#);
    assert_fails(list_with("main/backups/b\nc"), r#""main/backups/b\nc" cannot be listed"#);
}

#[test]
fn another_document_is_not_an_empty_listing() {
    for body in [
        "",
        "<html><body>Maintenance</body></html>",
        "<Error><Code>InternalError</Code></Error>",
        "<ListAllMyBucketsResult><Buckets/></ListAllMyBucketsResult>",
        "<ListBucketResult><Name>bucket</Name>",
    ] {
        let store = Server::start(vec![response(200, body)]).store();
        assert_fails(store.list("backups", ""), "not a valid list");
        assert_fails(store.create(), "not a valid list");
    }
}

#[test]
fn a_truncated_listing_without_a_token_fails() {
    let version_1 = "<IsTruncated>true</IsTruncated><NextMarker>a</NextMarker>".to_owned();
    for ending in [version_1, continues_at("")] {
        assert_fails(list_backups(vec![page(&["main/backups/a"], &ending)]), "incomplete");
    }
}

#[test]
fn a_page_must_say_whether_it_is_the_last() {
    for ending in ["", "<IsTruncated/>", "<IsTruncated>maybe</IsTruncated>"] {
        assert_fails(list_backups(vec![page(&["main/backups/a"], ending)]), "not a valid list");
    }
}

#[test]
fn a_page_must_have_at_least_the_keys_that_it_counts() {
    let subdirectory = "<CommonPrefixes><Prefix>main/backups/b/</Prefix></CommonPrefixes>";
    let list_with = |n_keys: usize| {
        let ending = format!("{subdirectory}<KeyCount>{n_keys}</KeyCount>{LAST_PAGE}");
        list_backups(vec![page(&["main/backups/a"], &ending)])
    };
    for n_keys in 0..=2 {
        assert_eq!(list_with(n_keys).expect("listed"), ["a", "b/"]);
    }
    assert_fails(list_with(3), "incomplete");
}

#[test]
fn a_token_on_the_last_page_is_ignored() {
    for token in ["", "unused"] {
        let ending = format!("{LAST_PAGE}<NextContinuationToken>{token}</NextContinuationToken>");
        assert_eq!(list_backups(vec![page(&["main/backups/a"], &ending)]).expect("listed"), ["a"]);
    }
}

#[test]
fn a_listing_that_returns_to_an_earlier_page_fails() {
    let mut script = Vec::from(["a", "b", "a"].map(|token| page(&[], &continues_at(token))));
    script.push(page(&[], LAST_PAGE));
    assert_fails(list_backups(script), "no end");
}

#[test]
fn the_number_of_pages_is_limited() {
    let mut seen_tokens = HashSet::new();
    for number in 1..PAGES_MAX {
        record_token(&mut seen_tokens, &number.to_string()).expect("below the limit");
    }
    assert!(record_token(&mut seen_tokens, "new").is_err());
}

#[test]
fn a_location_is_empty_only_if_it_has_nothing_but_its_marker() {
    assert!(is_empty(vec![page(&[], LAST_PAGE)]));
    assert!(is_empty(vec![page(&["main/"], LAST_PAGE)]));
    assert!(!is_empty(vec![page(&["main/", "main/a"], &continues_at("endless"))]));
    assert!(!is_empty(vec![page(&[], &continues_at("next")), page(&["main/a"], LAST_PAGE)]));
    for prefix in ["main/blobs/", "main//"] {
        let subdirectory = format!("<CommonPrefixes><Prefix>{prefix}</Prefix></CommonPrefixes>");
        assert!(!is_empty(vec![page(&[], &format!("{subdirectory}{LAST_PAGE}"))]));
    }
}

#[test]
fn several_threads_share_a_store() {
    let server = Server::start(vec![response(200, "")]);
    let store = server.store();
    let put = |number: u32| store.put(&number.to_string(), b"content");
    map_in_parallel(store.n_workers(), 0..32, put).expect("written");
    assert_eq!(HashSet::<String>::from_iter(server.request_lines()).len(), 32);
}

#[tokio::test]
async fn a_store_can_be_opened_used_and_dropped_in_an_async_task() {
    let store = Server::start(vec![response(200, "content")]).store();
    assert_eq!(store.get("a").expect("read"), Some(b"content".to_vec()));
    drop(store);
}
