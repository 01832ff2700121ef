//! The HTTP server: accepts connections within limits and passes their requests to a router.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use nix::sys::socket::{setsockopt, sockopt};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tower::ServiceExt as _;

use crate::{Gateway, GatewayError, TrustedProxies};

/// The maximum number of connections, at about 40 KiB each. A lower value rejects event streams.
const CONNECTIONS_MAX: usize = 16_384;

/// The maximum number of unauthenticated connections per address. A lower value rejects busy
/// scripts or users behind NAT; with a higher value, fewer attackers can use up all
/// connections.
const UNAUTHENTICATED_MAX: usize = 256;

/// The timeout for the TLS handshake, for the request head, and for idle time between requests.
const HEAD_TIMEOUT: Duration = Duration::from_secs(20);

/// Size limit for a request head. A filter in a URL can take a few KiB.
const HEAD_BYTES_MAX: usize = 64 * 1024;

/// A client that does not read data for this long is disconnected.
const STALL_TIMEOUT_MS: u32 = 60_000;

/// Delay after a failed `accept`, which happens when file descriptors run out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

const USE_TLS_RESPONSE: &str = "HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\n\r\n\
    This port uses TLS. Begin the address with https://.\n";

/// Returns the address that limits are counted by. An IPv6 customer has a whole /64, so that
/// prefix counts as one address.
pub(crate) fn rate_limit_address(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6((address.to_bits() >> 64 << 64).into()),
        address => address,
    }
}

type UnauthenticatedCounts = Arc<Mutex<HashMap<IpAddr, usize>>>;

/// The remote end of a connection.
pub(crate) struct Peer {
    pub(crate) address: IpAddr,
    /// The table that counts this connection until it authenticates.
    counted_in: Mutex<Option<UnauthenticatedCounts>>,
}

impl Peer {
    fn admit(address: IpAddr, unauthenticated: &UnauthenticatedCounts) -> Option<Self> {
        let mut counts = unauthenticated.lock();
        let count = counts.entry(rate_limit_address(address)).or_default();
        *count = Some(*count + 1).filter(|count| *count <= UNAUTHENTICATED_MAX)?;
        Some(Self {
            address: address.to_canonical(),
            counted_in: Mutex::new(Some(unauthenticated.clone())),
        })
    }

    /// A proxy is not counted, because one of its clients could then lock out all others.
    fn proxy(address: IpAddr) -> Self {
        Self { address: address.to_canonical(), counted_in: Mutex::new(None) }
    }

    pub(crate) fn mark_authenticated(&self) {
        let Some(unauthenticated) = self.counted_in.lock().take() else { return };
        let mut counts = unauthenticated.lock();
        let site = rate_limit_address(self.address);
        match counts.get_mut(&site) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.remove(&site)),
        }
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.mark_authenticated();
    }
}

/// Binds `address`. `[::]` also listens for IPv4, and falls back to `0.0.0.0` without IPv6.
pub(crate) async fn bind<T, F: Future<Output = io::Result<T>>>(
    address: SocketAddr,
    bind: impl Fn(SocketAddr) -> F,
) -> Result<T, GatewayError> {
    let lacks_ipv6 = |error: &io::Error| {
        address.ip().is_unspecified() && error.raw_os_error() == Some(nix::libc::EAFNOSUPPORT)
    };
    match bind(address).await {
        Err(error) if lacks_ipv6(&error) => bind(([0; 4], address.port()).into()).await,
        bound => bound,
    }
    .map_err(|source| GatewayError::Listen { address, source })
}

/// Binds the remote API's listener and returns the future that serves it.
pub(crate) async fn start(
    gateway: &Arc<Gateway>,
    address: SocketAddr,
) -> Result<impl Future<Output = ()> + use<>, GatewayError> {
    let listener = bind(address, TcpListener::bind).await?;
    let tls = if gateway.options.uses_tls { Some(crate::tls::open(gateway).await?) } else { None };
    let address = listener.local_addr().unwrap_or(address);
    let is_tls = tls.is_some();
    tracing::info!("serving http{}://{address}", if is_tls { "s" } else { "" });
    let proxies = gateway.options.trusted_proxies.clone();
    Ok(serve(listener, CONNECTIONS_MAX, tls, proxies, crate::router::build(gateway)))
}

/// Serves HTTP on at most `connections_max` connections at a time. Each request has an
/// `Arc<Peer>` as an extension. Unlike `axum::serve`, this limits and times out connections.
pub(crate) async fn serve(
    listener: TcpListener,
    connections_max: usize,
    tls: Option<TlsAcceptor>,
    proxies: TrustedProxies,
    router: Router,
) {
    let permits = Arc::new(Semaphore::new(connections_max));
    let unauthenticated = UnauthenticatedCounts::default();
    loop {
        let (stream, address) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let admitted = if proxies.contains(address.ip()) {
            Some(Peer::proxy(address.ip()))
        } else {
            Peer::admit(address.ip(), &unauthenticated)
        };
        let (Some(peer), Ok(permit)) = (admitted, permits.clone().try_acquire_owned()) else {
            continue;
        };
        let acceptor = tls.clone();
        let peer = Arc::new(peer);
        let router = router.clone();
        gantry_tasks::spawn_once(async move {
            let _permit = permit;
            if let Err(error) = serve_connection(stream, acceptor, router, peer).await {
                tracing::debug!(%address, %error, "a connection has ended");
            }
        });
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Performs the TLS handshake, or replies with a hint if the client speaks plain HTTP. Browsers
/// try plain HTTP first and would otherwise show only a closed connection.
async fn handshake(tls: TlsAcceptor, mut stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    if !first[0].is_ascii_uppercase() {
        return tls.accept(stream).await;
    }
    stream.write_all(USE_TLS_RESPONSE.as_bytes()).await?;
    stream.shutdown().await?;
    // Closing a socket with unread data resets it, and the client would lose the response.
    tokio::io::copy(&mut stream.take(HEAD_BYTES_MAX as u64), &mut tokio::io::sink()).await?;
    Err(io::Error::other("the client does not use TLS"))
}

async fn serve_connection(
    stream: TcpStream,
    acceptor: Option<TlsAcceptor>,
    router: Router,
    peer: Arc<Peer>,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    stream.set_nodelay(true)?;
    setsockopt(&stream, sockopt::TcpUserTimeout, &STALL_TIMEOUT_MS)?;
    let stream: Box<dyn Stream> = match acceptor {
        Some(tls) => Box::new(timeout(HEAD_TIMEOUT, Box::pin(handshake(tls, stream))).await??),
        None => Box::new(stream),
    };
    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(Arc::clone(&peer));
        router.clone().oneshot(request)
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(HEAD_BYTES_MAX);
    // Scripts search for `Content-Type:` in the capitalization that Ganeti uses.
    builder.title_case_headers(true);
    Ok(builder.serve_connection(TokioIo::new(stream), service).with_upgrades().await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unauthenticated_connections_are_limited_per_network() {
        let unauthenticated = UnauthenticatedCounts::default();
        let admit =
            |address: String| Peer::admit(address.parse().expect("valid"), &unauthenticated);
        let peers = Vec::from_iter((0..1_000).filter_map(|n| admit(format!("2001:db8::{n}"))));
        assert_eq!(peers.len(), UNAUTHENTICATED_MAX);
        assert!(admit("2001:db8:1::1".into()).is_some());
        peers[0].mark_authenticated();
        assert!(admit("2001:db8::1".into()).is_some());
        drop(peers);
        assert!(unauthenticated.lock().is_empty());
    }
}
