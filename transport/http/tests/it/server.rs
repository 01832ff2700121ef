//! A server that answers each connection with the next response of a script.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tempfile::NamedTempFile;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;

/// Returns a response. `headers` are separated by `|`. A `body` that is shorter than they announce
/// looks like a broken connection.
pub(crate) fn response(status: u16, headers: &str, body: &str) -> String {
    let mut text = format!("HTTP/1.1 {status} Scripted\r\nConnection: close\r\n");
    for header in headers.split('|').filter(|header| !header.is_empty()) {
        text.push_str(header);
        text.push_str("\r\n");
    }
    format!("{text}\r\n{body}")
}

pub(crate) struct Server {
    /// Such as `http://127.0.0.1:1234`.
    pub(crate) origin: String,
    requests: mpsc::UnboundedReceiver<String>,
}

impl Server {
    /// Starts a server that refuses connections after the end of its script.
    pub(crate) async fn start(script: &[String]) -> Self {
        Self::start_with(script, None).await
    }

    /// Starts an HTTPS server, and returns it with the file of its self-signed certificate.
    pub(crate) async fn start_tls(script: &[String]) -> (Self, NamedTempFile) {
        let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("valid");
        let file = NamedTempFile::new().expect("created");
        std::fs::write(file.path(), identity.cert.pem()).expect("written");
        let key = PrivatePkcs8KeyDer::from(identity.signing_key.serialize_der());
        let provider = Arc::new(gantry_http::crypto_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("supported")
            .with_no_client_auth()
            .with_single_cert(vec![identity.cert.der().clone()], key.into())
            .expect("the key fits");
        (Self::start_with(script, Some(Arc::new(config).into())).await, file)
    }

    async fn start_with(script: &[String], tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let scheme = if tls.is_some() { "https" } else { "http" };
        let origin = format!("{scheme}://{}", listener.local_addr().expect("bound"));
        let (sender, requests) = mpsc::unbounded_channel();
        let script = script.to_vec();
        gantry_tasks::spawn_once(async move {
            for response in script {
                let (stream, _) = listener.accept().await.expect("a connection");
                let Some(tls) = &tls else {
                    answer(stream, &response, &sender).await;
                    continue;
                };
                // A client that does not trust the certificate aborts the handshake.
                if let Ok(stream) = tls.accept(stream).await {
                    answer(stream, &response, &sender).await;
                }
            }
        });
        Self { origin, requests }
    }

    pub(crate) fn url(&self) -> String {
        format!("{}/file", self.origin)
    }

    /// Returns the value of a header in each request since the last call, or "" if it was missing.
    pub(crate) fn take_headers(&mut self, name: &str) -> Vec<String> {
        let prefix = format!("{name}: ");
        let mut values = Vec::new();
        while let Ok(request) = self.requests.try_recv() {
            let value = request.lines().find_map(|line| line.strip_prefix(&prefix));
            values.push(value.unwrap_or_default().to_owned());
        }
        values
    }
}

pub(crate) async fn read_request(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        request.push(char::from(stream.read_u8().await.expect("a request")));
    }
    request
}

async fn answer(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    response: &str,
    requests: &mpsc::UnboundedSender<String>,
) {
    // Neither the test nor the client has to wait for the rest.
    let _unwanted = requests.send(read_request(&mut stream).await);
    let _unread = stream.write_all(response.as_bytes()).await;
    let _closed = stream.shutdown().await;
}
