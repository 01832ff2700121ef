//! Requests and responses with limits, and their errors.

use std::error::Error;
use std::io;
use std::time::Duration;

use reqwest::{Response, StatusCode, Url};

use crate::{RedirectError, TrustError};

/// How much of an explanation is shown. More would not fit into a finding.
const EXPLANATION_CHARS_MAX: usize = 200;

/// How long the body of a refusal may take. The status alone is better than a late error.
const EXPLANATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Shorter parts of a URL are no secrets, and would match ordinary words.
const SECRET_BYTES_MIN: usize = 6;

/// Why a request failed. It never contains the URL, which may have a password or a token.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The client could not be built, because its CA file is unusable.
    #[error(transparent)]
    Trust(#[from] TrustError),
    /// The client or the request could not be built, or no response arrived.
    #[error(transparent)]
    Send(reqwest::Error),
    /// The URL cannot be parsed or has another scheme.
    #[error("the address is not a valid http or https URL")]
    InvalidUrl,
    /// The server took longer than the caller waits.
    #[error("the server did not respond in time")]
    TimedOut,
    /// A redirect was not followed.
    #[error(transparent)]
    Redirect(#[from] RedirectError),
    /// The response has a status that the caller does not accept.
    #[error("HTTP status {0}")]
    Status(StatusCode),
    /// Like `Status`, with the beginning of the server's explanation.
    #[error("HTTP status {status}: {explanation}")]
    Explained {
        /// The status of the response.
        status: StatusCode,
        /// One line, without the parts of the URL.
        explanation: String,
    },
    /// The connection broke or timed out before the end of the body.
    #[error("the response was interrupted")]
    Interrupted(#[source] reqwest::Error),
    /// The body exceeds the caller's limit.
    #[error("the response is larger than {bytes_max} bytes")]
    TooLarge {
        /// The limit.
        bytes_max: u64,
    },
}

impl From<reqwest::Error> for RequestError {
    fn from(error: reqwest::Error) -> Self {
        Self::Send(error.without_url())
    }
}

impl RequestError {
    /// Whether TLS failed before there was a response, usually because of the server's certificate.
    #[must_use]
    pub fn is_tls(&self) -> bool {
        matches!(self, Self::Send(error) if is_caused_by_tls(error))
    }

    pub(crate) fn interrupted(error: reqwest::Error) -> Self {
        Self::Interrupted(error.without_url())
    }
}

fn is_caused_by_tls(error: &(dyn Error + 'static)) -> bool {
    // The `source` of an I/O error skips the error that it wraps.
    if let Some(wrapped) = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        return is_caused_by_tls(wrapped);
    }
    error.is::<rustls::Error>() || error.source().is_some_and(is_caused_by_tls)
}

/// Reads the whole body of a response.
///
/// # Errors
/// [`RequestError::TooLarge`] if it has more than `bytes_max`, or [`RequestError::Interrupted`].
pub async fn read_body(mut response: Response, bytes_max: u64) -> Result<Vec<u8>, RequestError> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(RequestError::interrupted)? {
        if (body.len() + chunk.len()) as u64 > bytes_max {
            return Err(RequestError::TooLarge { bytes_max });
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// The error for a response whose status the caller does not accept, with the server's explanation
/// if that is text.
pub async fn explain_refusal(mut response: Response) -> RequestError {
    let status = response.status();
    let first = tokio::time::timeout(EXPLANATION_TIMEOUT, response.chunk()).await;
    let Ok(Ok(Some(body))) = first else { return RequestError::Status(status) };
    match summarize(&String::from_utf8_lossy(&body), response.url()) {
        Some(explanation) => RequestError::Explained { status, explanation },
        None => RequestError::Status(status),
    }
}

/// Servers often quote the path, which may be the secret of a webhook.
fn summarize(body: &str, url: &Url) -> Option<String> {
    let mut text = body.trim().to_owned();
    if text.is_empty() || text.starts_with('<') {
        return None;
    }
    let parts = url.path().split('/').chain(url.query().unwrap_or_default().split(['&', '=']));
    for part in parts.filter(|part| part.len() >= SECRET_BYTES_MIN) {
        text = text.replace(part, "***");
    }
    let words = text.split(|letter: char| letter.is_whitespace() || letter.is_control());
    let line = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    Some(line.chars().take(EXPLANATION_CHARS_MAX).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_explanation_is_one_short_line_without_the_secrets_of_the_url() {
        let url = Url::parse("https://chat.example/hooks/s3cretpath?token=s3cretvalue").unwrap();
        let summary = |body: &str| summarize(body, &url);
        let quoted = summary("no route\n\u{1b} /hooks/s3cretpath?token=s3cretvalue");
        assert_eq!(quoted.as_deref(), Some("no route /hooks/***?token=***"));
        assert_eq!(summary(&"x".repeat(999)).map(|text| text.len()), Some(EXPLANATION_CHARS_MAX));
        assert_eq!(summary("<html>Bad Request</html>"), None);
    }
}
