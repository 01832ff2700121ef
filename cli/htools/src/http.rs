//! HTTP client for a cluster's remote API.

use std::path::PathBuf;
use std::time::Duration;

use gantry_http::reqwest::header::HeaderMap;
use gantry_http::reqwest::{StatusCode, Url};
use gantry_http::{RequestError, Trust, client_builder, read_body};
use gantry_wire::ErrorChain;

use super::source::FILE_SCHEME;

/// Default port of the remote API.
const PORT: u16 = 5080;

/// Timeout for one request. Ganeti queries all nodes to answer it, and waits for unresponsive ones.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum size of a response. A list of 200,000 instances has about 400 MiB.
const DOCUMENT_BYTES_MAX: u64 = 1 << 30;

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
    fn into_trust(self) -> Trust {
        if self.insecure {
            Trust::AnyCertificate
        } else {
            self.cacert.map_or(Trust::System, Trust::CaFile)
        }
    }
}

/// Why a document could not be fetched. The text includes the causes, so that the hint comes last.
#[derive(Debug, thiserror::Error)]
#[error("cannot get '{url}': {}{hint}", ErrorChain(.problem))]
pub struct GetError {
    /// Contains neither the user nor the password.
    url: String,
    problem: RequestError,
    hint: &'static str,
}

fn hint(problem: &RequestError, url: &str) -> &'static str {
    if problem.is_tls() {
        "; name its authority with --cacert FILE, or use --insecure"
    } else if matches!(problem, RequestError::Status(StatusCode::UNAUTHORIZED)) {
        if Url::parse(url).is_ok_and(|url| !url.username().is_empty()) {
            "; check the user and the password"
        } else {
            "; name a user in the address: https://USER:PASSWORD@HOST:5080"
        }
    } else {
        ""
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
    let fetched = tokio::time::timeout(TIMEOUT, fetch(&url, trust.into_trust())).await;
    fetched.unwrap_or(Err(RequestError::TimedOut)).map_err(|problem| GetError {
        url: strip_credentials(&url),
        hint: hint(&problem, &url),
        problem,
    })
}

/// Removes the user name and password from an address, so that it can be printed.
///
/// A password may contain an unescaped `/`, so everything up to the last `@` is removed. Only an
/// `@` in the query of a valid URL with a path is kept.
pub(super) fn strip_credentials(address: &str) -> String {
    if address.starts_with(FILE_SCHEME) {
        return address.to_owned();
    }
    // Without a scheme, `://` can be part of the password.
    let (scheme, rest) = address
        .split_once("://")
        .filter(|(scheme, _)| !scheme.contains(':'))
        .unwrap_or(("", address));
    let has_path = Url::parse(address).is_ok_and(|url| url.has_host() && url.path().len() > 1);
    let query_start = rest.find('?').filter(|_| has_path).unwrap_or(rest.len());
    let begin = rest[..query_start].rfind('@').map_or(0, |at| at + 1);
    let separator = if scheme.is_empty() { "" } else { "://" };
    format!("{scheme}{separator}{}", &rest[begin..])
}

async fn fetch(url: &str, trust: Trust) -> Result<Vec<u8>, RequestError> {
    let client = client_builder(&trust)?.build()?;
    let response = gantry_http::get(&client, url, HeaderMap::new()).await?;
    match response.status() {
        status if status.is_success() => read_body(response, DOCUMENT_BYTES_MAX).await,
        StatusCode::UNAUTHORIZED => Err(RequestError::Status(StatusCode::UNAUTHORIZED)),
        _ => Err(gantry_http::explain_refusal(response).await),
    }
}

#[cfg(test)]
mod tests {
    use super::{RequestError, StatusCode, hint, strip_credentials};

    #[test]
    fn passwords_are_not_shown() {
        for (address, shown) in [
            ("https://rw:se@cret@host:5080/2/info?a=b@c", "https://host:5080/2/info?a=b@c"),
            ("https://host/2/info", "https://host/2/info"),
            ("cluster.example", "cluster.example"),
            ("me:secret@cluster.example", "cluster.example"),
            ("https://rw:se/cret@host:5080/2/nodes?bulk=1", "https://host:5080/2/nodes?bulk=1"),
            ("https://rw:12/34@host/2/info", "https://host/2/info"),
            ("https://rw:s@e/cret@host", "https://host"),
            ("https://rw:s/e?cret@host", "https://host"),
            ("https://rw:12?34@host/2/info", "https://host/2/info"),
            ("me:se://cret@cluster.example", "cluster.example"),
            ("file:///saved/a@b", "file:///saved/a@b"),
        ] {
            assert_eq!(strip_credentials(address), shown);
        }
    }

    #[test]
    fn the_hint_asks_for_a_user_only_if_none_is_named() {
        let refused = RequestError::Status(StatusCode::UNAUTHORIZED);
        assert!(hint(&refused, "https://host:5080/2").contains("name a user"));
        assert!(hint(&refused, "https://me:wrong@host:5080/2").contains("check the user"));
    }
}
