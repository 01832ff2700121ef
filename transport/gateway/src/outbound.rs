//! The HTTP client for requests to the OIDC provider and the trace collector.

use std::time::Duration;

use gantry_http::reqwest::{Client, ClientBuilder};
use gantry_http::{RequestError, Trust, client_builder};

/// A lower value fails logins with a slow provider. A higher value keeps users waiting when the
/// provider is down.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Prepares a client that trusts the CAs in `SSL_CERT_FILE`, or else the system's CAs. It does not
/// follow redirects, which could leak a secret to another server.
///
/// Each request gets a new connection. A server may close an idle one just when a request arrives,
/// and a request with a login's code cannot be repeated.
pub(crate) fn builder() -> Result<ClientBuilder, RequestError> {
    Ok(client_builder(&Trust::System)?.timeout(REQUEST_TIMEOUT).pool_max_idle_per_host(0))
}

pub(crate) fn build_client() -> Result<Client, RequestError> {
    Ok(builder()?.build()?)
}
