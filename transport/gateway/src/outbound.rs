//! The HTTP client for requests to the OIDC provider and the trace collector.

use std::sync::Arc;
use std::time::Duration;

use ureq::Agent;
use ureq::tls::{PemItem, RootCerts, TlsConfig};

/// The CA bundles of Debian and Red Hat.
const CA_BUNDLES: [&str; 2] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];

/// A lower value fails logins with a slow provider. A higher value keeps users waiting when the
/// provider is down.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Builds a blocking client that trusts the CAs in `SSL_CERT_FILE`, or else the system's CAs. It
/// does not follow redirects, which could leak a secret to another server.
pub(crate) fn agent() -> Agent {
    let custom_bundle = std::env::var("SSL_CERT_FILE").ok();
    let mut files = custom_bundle.as_deref().into_iter().chain(CA_BUNDLES);
    let pem = files.find_map(|path| std::fs::read(path).ok()).unwrap_or_default();
    let roots = ureq::tls::parse_pem(&pem).filter_map(|item| match item {
        Ok(PemItem::Certificate(certificate)) => Some(certificate),
        _ => None,
    });
    let tls = TlsConfig::builder()
        .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .root_certs(RootCerts::from(roots));
    let config =
        Agent::config_builder().tls_config(tls.build()).timeout_global(Some(REQUEST_TIMEOUT));
    config.http_status_as_error(false).max_redirects(0).build().into()
}
