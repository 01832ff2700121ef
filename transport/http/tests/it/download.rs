//! Tests of downloads: resuming, retries, limits, redirects and certificates.

use std::io;
use std::time::Duration;

use gantry_http::reqwest::{Client, Proxy};
use gantry_http::{
    AttemptError, Download, DownloadError, DownloadLimits, DownloadProgress, DownloadSink,
    RedirectError, RequestError, Trust, client_builder,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::server::{Server, read_request, response};

const FILE: &str = "0123456789";
const ETAG: &str = "ETag: \"v1\"";
const MONDAY: &str = "Mon, 01 Jun 2026 00:00:00 GMT";
const TUESDAY: &str = "Tue, 02 Jun 2026 00:00:00 GMT";

const LIMITS: DownloadLimits = DownloadLimits {
    bytes_max: None,
    stall_timeout: Duration::from_secs(60),
    retries_max: 2,
    first_retry_delay: Duration::ZERO,
};

#[derive(Default)]
struct Memory(Vec<u8>);

impl DownloadSink for Memory {
    async fn clear(&mut self) -> io::Result<()> {
        self.0.clear();
        Ok(())
    }

    async fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

fn client(trust: &Trust) -> Client {
    client_builder(trust).expect("a usable CA file").no_proxy().build().expect("built")
}

async fn run(download: Download<'_>) -> Result<String, DownloadError> {
    let mut memory = Memory::default();
    download.run(&mut memory, |_| {}).await?;
    Ok(String::from_utf8(memory.0).expect("text"))
}

async fn download_with(url: &str, limits: DownloadLimits) -> Result<String, DownloadError> {
    run(Download { client: &client(&Trust::AnyCertificate), url, limits }).await
}

async fn download(url: &str) -> Result<String, DownloadError> {
    download_with(url, LIMITS).await
}

/// Announces a file of ten bytes, and sends `body`.
fn ten_bytes(headers: &str, body: &str) -> String {
    response(200, &format!("Content-Length: 10|{headers}"), body)
}

fn partial(range: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    response(206, &format!("Content-Range: bytes {range}|Content-Length: {length}|{headers}"), body)
}

fn redirect(location: &str) -> String {
    response(302, &format!("Location: {location}|Content-Length: 0"), "")
}

#[tokio::test]
async fn a_broken_download_is_resumed() {
    let script = [ten_bytes(ETAG, "0123"), partial("4-9/10", ETAG, "456789")];
    let mut server = Server::start(&script).await;
    let client = client(&Trust::AnyCertificate);
    let mut memory = Memory::default();
    let mut reports = Vec::new();
    let url = server.url();
    let download = Download { client: &client, url: &url, limits: LIMITS };
    download.run(&mut memory, |progress| reports.push(progress)).await.expect("resumed");
    assert_eq!(memory.0, FILE.as_bytes());
    assert_eq!(server.take_headers("range"), ["", "bytes=4-"]);
    assert!(reports.is_sorted_by_key(|progress| progress.done), "{reports:?}");
    assert_eq!(reports.last(), Some(&DownloadProgress { done: 10, total: Some(10) }));
}

#[tokio::test]
async fn the_validator_is_a_strong_etag_or_else_the_date() {
    for (headers, validator) in [
        (format!("{ETAG}|Last-Modified: {MONDAY}"), "\"v1\""),
        (format!("ETag: W/\"v1\"|Last-Modified: {MONDAY}"), MONDAY),
        (format!("Last-Modified: {MONDAY}|Date: {TUESDAY}"), MONDAY),
    ] {
        let script = [ten_bytes(&headers, "0123"), partial("4-9/10", &headers, "456789")];
        let mut server = Server::start(&script).await;
        assert_eq!(download(&server.url()).await.expect("resumed"), FILE);
        assert_eq!(server.take_headers("if-range"), ["", validator]);
    }
}

#[tokio::test]
async fn without_a_strong_validator_a_broken_download_starts_over() {
    for headers in ["", "ETag: W/\"v1\"", &format!("Last-Modified: {MONDAY}|Date: {MONDAY}")] {
        let script = [ten_bytes(headers, "abcd"), ten_bytes(headers, FILE)];
        let mut server = Server::start(&script).await;
        assert_eq!(download(&server.url()).await.expect("started over"), FILE);
        assert_eq!(server.take_headers("range"), ["", ""]);
    }
}

#[tokio::test]
async fn a_changed_file_replaces_what_was_received() {
    let changed = response(200, "ETag: \"v2\"|Content-Length: 3", "new");
    let server = Server::start(&[ten_bytes(ETAG, "0123"), changed]).await;
    assert_eq!(download(&server.url()).await.expect("started over"), "new");
}

#[tokio::test]
async fn a_server_may_ignore_the_range() {
    let server = Server::start(&[ten_bytes(ETAG, "0123"), ten_bytes(ETAG, FILE)]).await;
    assert_eq!(download(&server.url()).await.expect("started over"), FILE);
}

#[tokio::test]
async fn a_response_that_does_not_continue_the_file_is_discarded() {
    let too_long = format!("Content-Range: bytes 4-9/10|Transfer-Encoding: chunked|{ETAG}");
    for wrong in [
        partial("3-9/10", ETAG, "xxxxxxx"),
        partial("5-9/10", ETAG, "xxxxx"),
        partial("4-10/11", ETAG, "xxxxxxx"),
        partial("4-9/10", ETAG, "xxx"),
        partial("nonsense", ETAG, "xxxxxx"),
        partial("4-9/10", "ETag: \"v2\"", "xxxxxx"),
        partial("4-9/10", "", "xxxxxx"),
        partial("4-9/10", &format!("{ETAG}|Last-Modified: {TUESDAY}"), "xxxxxx"),
        response(206, &too_long, "7\r\nxxxxxxx\r\n0\r\n\r\n"),
        response(416, "Content-Length: 0", ""),
    ] {
        let first = ten_bytes(&format!("{ETAG}|Last-Modified: {MONDAY}"), "0123");
        let mut server = Server::start(&[first, wrong.clone(), ten_bytes(ETAG, FILE)]).await;
        assert_eq!(download(&server.url()).await.expect("started over"), FILE, "{wrong}");
        assert_eq!(server.take_headers("range"), ["", "bytes=4-", ""], "{wrong}");
    }
}

#[tokio::test]
async fn another_resource_with_the_same_validator_is_not_appended() {
    let other = partial("4-9/10", ETAG, "xxxxxx");
    let script = [ten_bytes(ETAG, "0123"), redirect("/other"), other, ten_bytes(ETAG, FILE)];
    let server = Server::start(&script).await;
    assert_eq!(download(&server.url()).await.expect("started over"), FILE);
}

#[tokio::test]
async fn another_query_without_a_strong_etag_is_not_appended() {
    for etag in ["", "ETag: W/\"v1\""] {
        let headers = format!("{etag}|Last-Modified: {MONDAY}");
        let script = [
            redirect("/get?id=1"),
            ten_bytes(&headers, "abcd"),
            redirect("/get?id=2"),
            partial("4-9/10", &headers, "456789"),
            redirect("/get?id=2"),
            ten_bytes(&headers, FILE),
        ];
        let server = Server::start(&script).await;
        assert_eq!(download(&server.url()).await.expect("started over"), FILE);
    }
}

#[tokio::test]
async fn a_signed_url_is_resumed_with_a_strong_etag() {
    let script = [
        redirect("/get?signature=1"),
        ten_bytes(ETAG, "0123"),
        redirect("/get?signature=2"),
        partial("4-9/10", ETAG, "456789"),
    ];
    let server = Server::start(&script).await;
    assert_eq!(download(&server.url()).await.expect("resumed"), FILE);
}

#[tokio::test]
async fn progress_allows_further_retries() {
    let mut script = vec![ten_bytes(ETAG, "0")];
    for index in 1..10 {
        script.push(partial(&format!("{index}-{index}/10"), ETAG, &index.to_string()));
    }
    let server = Server::start(&script).await;
    assert_eq!(download(&server.url()).await.expect("resumed"), FILE);
}

#[tokio::test]
async fn a_body_that_is_always_truncated_fails_after_the_last_retry() {
    let chunked = response(200, "Transfer-Encoding: chunked", "4\r\n0123\r\n");
    for truncated in [ten_bytes("", "0123"), chunked] {
        let mut server = Server::start(&vec![truncated; 4]).await;
        let cause = download(&server.url()).await.expect_err("truncated").cause;
        assert!(matches!(cause, AttemptError::Request(RequestError::Interrupted(_))), "{cause:?}");
        assert_eq!(server.take_headers("range"), ["", "", ""]);
    }
}

#[tokio::test]
async fn a_body_without_a_length_needs_chunks_or_tls() {
    let unmarked = [response(200, "", FILE)];
    let server = Server::start(&unmarked).await;
    let cause = download(&server.url()).await.expect_err("might be truncated").cause;
    assert!(matches!(cause, AttemptError::UnknownLength), "{cause:?}");

    let (server, _certificate) = Server::start_tls(&unmarked).await;
    assert_eq!(download(&server.url()).await.expect("complete"), FILE);

    let chunked = response(200, "Transfer-Encoding: chunked", "3\r\nabc\r\n0\r\n\r\n");
    let server = Server::start(&[chunked]).await;
    assert_eq!(download(&server.url()).await.expect("complete"), "abc");
}

#[tokio::test]
async fn a_busy_server_is_asked_again() {
    let server = Server::start(&[response(503, "", ""), ten_bytes("", FILE)]).await;
    assert_eq!(download(&server.url()).await.expect("retried"), FILE);
}

#[tokio::test]
async fn a_missing_file_is_not_retried_and_the_error_has_no_secrets() {
    let server = Server::start(&[response(404, "", ""), ten_bytes("", FILE)]).await;
    let url = format!("{}?token=secret", server.url().replace("://", "://ann:secret@"));
    let error = download(&url).await.expect_err("missing");
    assert_eq!(error.to_string(), format!("cannot get {}", server.url()));
    assert_eq!(error.cause.to_string(), "HTTP status 404 Not Found");
}

#[tokio::test]
async fn a_server_that_was_never_reached_is_not_retried_and_the_error_has_no_secrets() {
    // A retry would make the test hang.
    let limits = DownloadLimits { first_retry_delay: Duration::MAX, ..LIMITS };
    for url in ["http://ann:secret@127.0.0.1:1/file?token=secret", "http://ann:sec/ret@host/"] {
        let error = download_with(url, limits).await.expect_err("unreachable");
        assert!(!format!("{error:?}").contains("sec"), "{error:?}");
    }
}

#[tokio::test]
async fn a_file_above_the_size_limit_is_refused() {
    let chunked = response(200, "Transfer-Encoding: chunked", &format!("a\r\n{FILE}\r\n0\r\n\r\n"));
    for file in [ten_bytes("", FILE), chunked] {
        let server = Server::start(&[file.clone(), file]).await;
        let limited = |bytes_max| DownloadLimits { bytes_max: Some(bytes_max), ..LIMITS };
        let error = download_with(&server.url(), limited(9)).await.expect_err("too large");
        assert_eq!(error.cause.to_string(), "the response is larger than 9 bytes");
        assert_eq!(download_with(&server.url(), limited(10)).await.expect("fits"), FILE);
    }
}

#[tokio::test]
async fn redirects_are_followed_and_the_password_stays_with_its_server() {
    let mut mirror = Server::start(&[ten_bytes("", FILE)]).await;
    let mut server = Server::start(&[redirect("/moved"), redirect(&mirror.url())]).await;
    let url = server.url().replace("://", "://ann:secret@");
    assert_eq!(download(&url).await.expect("followed"), FILE);
    assert_eq!(server.take_headers("authorization"), ["Basic YW5uOnNlY3JldA=="; 2]);
    assert_eq!(mirror.take_headers("authorization"), [""]);
}

#[tokio::test]
async fn endless_and_unsafe_redirects_are_refused() {
    for (location, expected) in [
        ("/file", RedirectError::TooMany),
        ("http://127.0.0.1:1/file", RedirectError::Downgrade),
        ("ftp://127.0.0.1:1/file", RedirectError::InvalidTarget),
    ] {
        let (server, _certificate) = Server::start_tls(&vec![redirect(location); 11]).await;
        let cause = download(&server.url()).await.expect_err("refused").cause;
        assert_eq!(cause.to_string(), expected.to_string());
    }
}

#[tokio::test]
async fn a_proxy_gets_its_password_after_a_redirect_too() {
    let script = [redirect("http://mirror.invalid/file"), ten_bytes("", FILE)];
    let mut server = Server::start(&script).await;
    let proxy = Proxy::http(server.origin.replace("://", "://ann:secret@")).expect("valid");
    let builder = client_builder(&Trust::AnyCertificate).expect("no CA file");
    let client = builder.proxy(proxy).build().expect("built");
    let download = Download { client: &client, url: "http://host.invalid/file", limits: LIMITS };
    assert_eq!(run(download).await.expect("proxied"), FILE);
    assert_eq!(server.take_headers("proxy-authorization"), ["Basic YW5uOnNlY3JldA=="; 2]);
}

#[tokio::test]
async fn a_certificate_is_accepted_only_with_its_ca_file() {
    let (server, certificate) = Server::start_tls(&vec![ten_bytes("", FILE); 3]).await;
    let (_other_server, other_certificate) = Server::start_tls(&[]).await;
    let url = server.url();
    for trust in [Trust::System, Trust::CaFile(other_certificate.path().to_owned())] {
        let result = run(Download { client: &client(&trust), url: &url, limits: LIMITS }).await;
        let cause = result.expect_err("not trusted").cause;
        assert!(matches!(&cause, AttemptError::Request(error) if error.is_tls()), "{cause:?}");
    }
    let client = client(&Trust::CaFile(certificate.path().to_owned()));
    let result = run(Download { client: &client, url: &url, limits: LIMITS }).await;
    assert_eq!(result.expect("trusted"), FILE);
}

/// Answers a request with the start of a file, and keeps the connection open.
async fn send_start(listener: &TcpListener) -> TcpStream {
    let (mut stream, _) = listener.accept().await.expect("a connection");
    read_request(&mut stream).await;
    stream.write_all(ten_bytes("", "0123").as_bytes()).await.expect("sent");
    stream
}

/// Starts a download, and returns it with the server's connection once the first bytes are stored.
async fn start_stalled() -> (JoinHandle<Result<(), DownloadError>>, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
    let url = format!("http://{}/file", listener.local_addr().expect("bound"));
    let (sender, mut done) = watch::channel(0);
    let task = gantry_tasks::spawn_once(async move {
        let client = client(&Trust::AnyCertificate);
        let limits = DownloadLimits { retries_max: 0, ..LIMITS };
        let report = |progress: DownloadProgress| {
            sender.send_replace(progress.done);
        };
        Download { client: &client, url: &url, limits }.run(&mut Memory::default(), report).await
    });
    let stream = send_start(&listener).await;
    done.wait_for(|n_bytes| *n_bytes == 4).await.expect("running");
    (task, stream)
}

#[tokio::test]
async fn a_stalled_download_times_out() {
    let (task, _stream) = start_stalled().await;
    tokio::time::pause();
    let cause = task.await.expect("no panic").expect_err("stalled").cause;
    assert!(matches!(cause, AttemptError::Request(RequestError::TimedOut)), "{cause:?}");
}

#[tokio::test]
async fn dropping_a_download_closes_its_connection() {
    let (task, mut stream) = start_stalled().await;
    task.abort();
    stream.read_u8().await.expect_err("closed");
}
