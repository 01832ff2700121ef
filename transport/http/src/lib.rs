//! The HTTP client for requests to other systems: image mirrors, S3, the OIDC provider, the trace
//! collector and Ganeti's remote API.
//!
//! All of them start from [`client_builder`], so they trust the same CAs and use the same proxies.

#![warn(missing_docs)]

mod download;
mod redirect;
mod request;
mod trust;

use std::time::Duration;

pub use reqwest;
use reqwest::ClientBuilder;
use reqwest::redirect::Policy;

pub use self::download::{
    AttemptError, Download, DownloadError, DownloadLimits, DownloadProgress, DownloadSink,
};
pub use self::redirect::{RedirectError, get};
pub use self::request::{RequestError, explain_refusal, read_body};
pub use self::trust::{Trust, TrustError};

/// The timeout for connecting. A working server accepts a connection within seconds, even on
/// another continent.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// The cryptography of HTTPS, for clients and servers.
#[must_use]
#[expect(deprecated, reason = "ring lacks post-quantum key exchange, but aws-lc slows the build")]
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Returns a builder for a client that verifies servers as `trust` says. Reads the CA file, so it
/// blocks briefly.
///
/// The client uses the proxies in `http_proxy`, `https_proxy` and `no_proxy`. It follows no
/// redirects, which could send a secret to another server. The caller must set a timeout for
/// requests or reads.
///
/// # Errors
/// A [`TrustError`] if a CA file that was named cannot be read or contains no certificate.
pub fn client_builder(trust: &Trust) -> Result<ClientBuilder, TrustError> {
    // reqwest takes the process's default provider. An error means that one is installed already.
    drop(crypto_provider().install_default());
    let builder = reqwest::Client::builder()
        .user_agent(concat!("gantry/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(CONNECT_TIMEOUT)
        .redirect(Policy::none())
        .referer(false)
        .tls_danger_accept_invalid_certs(*trust == Trust::AnyCertificate)
        .tls_certs_only(trust.load_certificates()?);
    Ok(builder)
}
