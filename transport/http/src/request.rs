//! Requests and responses with limits, and their errors.

use std::error::Error;
use std::io;

use reqwest::{Response, StatusCode};

use crate::{RedirectError, TrustError};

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
