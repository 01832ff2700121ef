//! HTTP client for a cluster's remote API.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinError;
use ureq::tls::{PemItem, RootCerts, TlsConfig};

/// Default port of the remote API.
const PORT: u16 = 5080;

/// A running master accepts connections within milliseconds, so a longer timeout would only delay
/// the error.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout for one request. Ganeti queries all nodes to answer it, and waits for unresponsive ones.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum size of a response. A list of 200,000 instances has about 400 MiB.
const DOCUMENT_BYTES_MAX: u64 = 1 << 30;

/// The CA bundles of Debian and Red Hat.
const SYSTEM_CA_BUNDLES: [&str; 2] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];

/// Options that decide which servers are trusted.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct TrustArgs {
    /// With -m: file with the authority of the server's certificate (default: the system's)
    #[arg(help_heading = super::source::HEADING, long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// With -m: accept any certificate; anyone in between can then read the password
    #[arg(help_heading = super::source::HEADING, long, conflicts_with = "cacert")]
    insecure: bool,
}

impl TrustArgs {
    fn root_certs(&self) -> io::Result<RootCerts> {
        let pem = match self
            .cacert
            .clone()
            .or_else(|| std::env::var_os("SSL_CERT_FILE").map(PathBuf::from))
        {
            Some(path) => std::fs::read(&path).map_err(|error| {
                io::Error::new(error.kind(), format!("{}: {error}", path.display()))
            })?,
            None => SYSTEM_CA_BUNDLES
                .iter()
                .find_map(|path| std::fs::read(path).ok())
                .unwrap_or_default(),
        };
        let certificates = ureq::tls::parse_pem(&pem).filter_map(|item| match item {
            Ok(PemItem::Certificate(certificate)) => Some(certificate),
            _ => None,
        });
        Ok(certificates.into())
    }
}

/// Why a document could not be fetched.
#[derive(Debug, thiserror::Error)]
pub enum GetError {
    /// `url` contains neither the user nor the password.
    #[error("cannot get '{url}': {problem}{}", hint(.problem))]
    Request { url: String, problem: Box<ureq::Error> },
    #[error(transparent)]
    Task(#[from] JoinError),
}

fn hint(problem: &ureq::Error) -> &'static str {
    match problem {
        ureq::Error::Io(error)
            if error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>()) =>
        {
            "; name its authority with --cacert FILE, or use --insecure"
        }
        ureq::Error::StatusCode(401) => {
            "; name a user in the address: https://USER:PASSWORD@HOST:5080"
        }
        _ => "",
    }
}

/// Fetches `path` from a server, verifying its certificate with the system's CAs.
pub async fn get(address: &str, path: &str) -> Result<Vec<u8>, GetError> {
    get_with_trust(address, path, TrustArgs::default()).await
}

pub(super) async fn get_with_trust(
    address: &str,
    path: &str,
    trust: TrustArgs,
) -> Result<Vec<u8>, GetError> {
    let url = if address.contains(':') {
        format!("{address}{path}")
    } else {
        format!("https://{address}:{PORT}{path}")
    };
    let task = tokio::task::spawn_blocking(move || {
        fetch(&url, &trust).map_err(|problem| GetError::Request {
            url: strip_credentials(&url),
            problem: Box::new(problem),
        })
    });
    task.await?
}

/// Removes the user name and password from an address, so that it can be printed.
pub(super) fn strip_credentials(address: &str) -> String {
    let (scheme, rest) = address.split_once("://").unwrap_or(("", address));
    let host = rest.find('/').unwrap_or(rest.len());
    let begin = rest[..host].rfind('@').map_or(0, |at| at + 1);
    let separator = if scheme.is_empty() { "" } else { "://" };
    format!("{scheme}{separator}{}", &rest[begin..])
}

fn fetch(url: &str, trust: &TrustArgs) -> Result<Vec<u8>, ureq::Error> {
    let tls = TlsConfig::builder()
        .root_certs(trust.root_certs()?)
        .disable_verification(trust.insecure)
        .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .build();
    let config = ureq::Agent::config_builder()
        .tls_config(tls)
        .timeout_connect(Some(CONNECT_TIMEOUT))
        .timeout_global(Some(TIMEOUT))
        .build();
    let mut response = ureq::Agent::new_with_config(config).get(url).call()?;
    response.body_mut().with_config().limit(DOCUMENT_BYTES_MAX).read_to_vec()
}

#[cfg(test)]
mod tests {
    use super::strip_credentials;

    #[test]
    fn passwords_are_not_shown() {
        for (address, shown) in [
            ("https://rw:se@cret@host:5080/2/info?a=b@c", "https://host:5080/2/info?a=b@c"),
            ("https://host/2/info", "https://host/2/info"),
            ("cluster.example", "cluster.example"),
            ("me:secret@cluster.example", "cluster.example"),
        ] {
            assert_eq!(strip_credentials(address), shown);
        }
    }
}
