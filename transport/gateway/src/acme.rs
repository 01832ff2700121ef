//! The gateway's part in ACME: it answers the CA's challenges, and keeps a copy of the certificate
//! that the master has ordered.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path as UrlPath, State};
use axum::routing::get;
use gantry_client::{Client, ClientError};
use gantry_model::acme::KeyAndChain;
use gantry_wire::ErrorChain;
use hyper::StatusCode;
use tokio::net::TcpListener;

use crate::cache::TtlCache;
use crate::response::{self, HttpResponse};
use crate::{Gateway, GatewayError, TrustedProxies, files, server};

/// The copy lets a gateway start with the right certificate while there is no master.
pub(crate) const FILE: &str = "acme.pem";

/// How often the master is asked for the certificate. A higher value serves the old one for longer.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Anyone can ask for a challenge, so the master is asked at most once in this time. A higher value
/// keeps the CA waiting.
const CHALLENGE_QUERY_INTERVAL: Duration = Duration::from_millis(100);

/// A CA connects from a few places for each name. A lower value lets fewer attackers block it.
const CONNECTIONS_MAX: usize = 2_048;

#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error("ask the master")]
    Master(#[from] ClientError),
    #[error("update {FILE}")]
    File(#[from] io::Error),
}

/// Keeps the file equal to what the cluster has. [`crate::tls`] notices each change.
pub(crate) async fn follow_certificate(gateway: Arc<Gateway>) {
    let path = gateway.options.directory.join(FILE);
    let mut is_failing = false;
    loop {
        let result = update_copy(&gateway.client, &path).await;
        if let Err(error) = &result
            && !is_failing
        {
            tracing::warn!(error = %ErrorChain(error), "cannot check for a certificate from ACME");
        }
        is_failing = result.is_err();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn update_copy(client: &Client, path: &Path) -> Result<(), CopyError> {
    let status = client.query_acme().await?;
    let copy = match tokio::fs::read(path).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        read => Some(read?),
    };
    match (status.and_then(|status| status.certificate), copy) {
        (None, None) => {}
        (None, Some(_)) => tokio::fs::remove_file(path).await?,
        (Some(certificate), Some(copy)) if copy.ends_with(certificate.chain.as_bytes()) => {}
        (Some(_), _) => {
            let Some(KeyAndChain { key, chain }) = client.fetch_acme_key().await? else {
                return Ok(());
            };
            let path = path.to_owned();
            let write = move || files::replace(&path, (key.0 + &chain).as_bytes(), 0o600);
            tokio::task::spawn_blocking(write).await.map_err(io::Error::other)??;
            tracing::info!("installed a new certificate from ACME");
        }
    }
    Ok(())
}

struct Responder {
    client: Client,
    answers: TtlCache<Arc<BTreeMap<String, String>>>,
}

/// Binds the listener for challenges and returns the future that serves it.
pub(crate) async fn serve_challenges(
    gateway: &Gateway,
    address: SocketAddr,
) -> Result<impl Future<Output = ()> + use<>, GatewayError> {
    let listener = server::bind(address, TcpListener::bind).await?;
    tracing::info!("serving ACME challenges at {}", listener.local_addr().unwrap_or(address));
    let responder = Responder { client: gateway.client.clone(), answers: TtlCache::default() };
    let router = Router::new()
        .route("/.well-known/acme-challenge/{token}", get(answer_challenge))
        .with_state(Arc::new(responder));
    Ok(server::serve(listener, CONNECTIONS_MAX, None, TrustedProxies::default(), router))
}

async fn answer_challenge(
    State(responder): State<Arc<Responder>>,
    UrlPath(token): UrlPath<String>,
) -> HttpResponse {
    let client = responder.client.clone();
    let query = async move { Ok(Arc::new(client.query_acme_challenges().await?)) };
    let answers = responder.answers.get_throttled(CHALLENGE_QUERY_INTERVAL, Box::pin(query)).await;
    match answers.map(|answers| answers.get(&token).cloned()) {
        Ok(Some(answer)) => response::bytes("application/octet-stream", answer),
        Ok(None) => response::empty(StatusCode::NOT_FOUND),
        Err(_) => response::empty(StatusCode::SERVICE_UNAVAILABLE),
    }
}
