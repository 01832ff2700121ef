//! A minimal HTTP server for the metrics.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gantry_model::metrics_text::MEDIA_TYPE;
use gantry_runtime::{BlockingClass, TaskHandle};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use super::Sources;
use super::page::render_page;
use crate::error::DaemonError;

/// Maximum number of concurrent connections. A scraper needs only one, and a misconfigured client
/// must not exhaust the daemon's file descriptors.
const CONNECTIONS_MAX: usize = 16;

/// Timeout for reading a request, and for rendering the page. A lower value fails scrapes on a busy
/// machine; a higher one lets a stuck client hold its connection permit for longer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Delay after `accept` fails, which happens when file descriptors run out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Serves metrics until it is dropped.
pub(crate) struct MetricsServer {
    task: TaskHandle,
}

impl MetricsServer {
    /// Starts listening on `address`.
    ///
    /// # Errors
    /// [`DaemonError::Component`] if the address cannot be bound.
    pub(crate) fn start(address: SocketAddr, sources: Sources) -> Result<Self, DaemonError> {
        if !address.ip().is_loopback() {
            tracing::warn!(%address, "anyone who reaches this address can read the metrics");
        }
        let failed = DaemonError::context("listen on the metrics address");
        let listener = std::net::TcpListener::bind(address).map_err(failed)?;
        let address = listener.local_addr().map_err(DaemonError::context("know the address"))?;
        listener.set_nonblocking(true).map_err(DaemonError::context("listen without blocking"))?;
        let task =
            sources.system.clone().spawn_essential("metrics", serve(listener, Arc::new(sources)));
        tracing::info!(%address, "serving metrics");
        Ok(Self { task })
    }
}

impl Drop for MetricsServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(listener: std::net::TcpListener, sources: Arc<Sources>) {
    let listener = match TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => return tracing::error!(%error, "cannot serve metrics"),
    };
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection for metrics");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let Ok(permit) = permits.clone().try_acquire_owned() else { continue };
        let sources = sources.clone();
        drop(sources.system.clone().spawn_task(async move {
            serve_connection(stream, sources).await;
            drop(permit);
        }));
    }
}

async fn serve_connection(stream: TcpStream, sources: Arc<Sources>) {
    let service = service_fn(move |request| respond(request, sources.clone()));
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_TIMEOUT)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service)
        .await;
    if let Err(error) = served {
        tracing::debug!(%error, "a connection for metrics ended");
    }
}

async fn respond(
    request: Request<Incoming>,
    sources: Arc<Sources>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    if request.uri().path() != "/metrics" {
        return Ok(text_response(StatusCode::NOT_FOUND, "see /metrics\n"));
    }
    if request.method() != Method::GET {
        return Ok(text_response(StatusCode::METHOD_NOT_ALLOWED, "only GET\n"));
    }
    let platform = sources.system.platform().clone();
    let deadline = platform.clock().now() + REQUEST_TIMEOUT;
    let rendered = platform
        .run_blocking(BlockingClass::Quick, "metrics", "the collector", deadline, move || {
            render_page(&sources)
        })
        .await;
    Ok(match rendered {
        Ok(Ok(text)) => {
            let mut response = Response::new(Full::new(Bytes::from(text)));
            response.headers_mut().insert(CONTENT_TYPE, MEDIA_TYPE.parse().expect("a plain text"));
            response
        }
        Ok(Err(error)) => {
            tracing::error!(%error, "the metrics could not be written");
            text_response(StatusCode::INTERNAL_SERVER_ERROR, "the metrics could not be written\n")
        }
        Err(error) => {
            tracing::warn!(%error, "the metrics could not be collected");
            text_response(StatusCode::SERVICE_UNAVAILABLE, "too busy\n")
        }
    })
}

fn text_response(status: StatusCode, text: &'static str) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from_static(text.as_bytes())));
    *response.status_mut() = status;
    response
}
