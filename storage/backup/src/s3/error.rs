//! The errors of S3 requests, each as one line that says what to check.

use std::error::Error;
use std::{fmt, io};

use gantry_http::reqwest::StatusCode;
use object_store::client::{HttpError, HttpErrorKind};
use object_store::path;

use crate::store::OBJECT_BYTES_MAX;

/// Limits text that a library or the server has chosen, so that an error stays readable.
const DETAIL_CHARS_MAX: usize = 200;

/// A failed request. It keeps no source, because each error of `object_store` repeats the text of
/// its own source.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum S3Error {
    #[error("{0}")]
    Response(ErrorResponse),
    #[error("the connection failed ({0}); check the server's address and the network")]
    Connection(String),
    #[error(
        "the server's certificate is not accepted ({0}); check that it is valid for this host, and \
         that its CA is in the system's bundle (package ca-certificates) or in SSL_CERT_FILE"
    )]
    Certificate(String),
    #[error("TLS failed ({0}); check that the server offers HTTPS on this port")]
    Tls(String),
    #[error("the request is not valid HTTP; check the host, the port and the access key")]
    InvalidRequest,
    #[error(
        "the answer has more than {} MiB; check that no other program writes to the repository",
        OBJECT_BYTES_MAX >> 20
    )]
    TooLarge,
    #[error("the answer is not a valid list of objects; check that the location names a bucket")]
    NotAListing,
    #[error("the list is incomplete; check that the server supports ListObjectsV2")]
    TruncatedListing,
    #[error("the list has no end; check that the server supports ListObjectsV2")]
    EndlessListing,
    #[error("the server lists keys that were not asked for; check that it supports ListObjectsV2")]
    UnrequestedKey,
    #[error("keys that start with {0:?} cannot be listed; remove these objects from the bucket")]
    UnsupportedKey(String),
    #[error("the answer is not valid ({0}); check that the server is compatible with S3")]
    InvalidResponse(String),
    #[error("the bucket has no object lock; create one that has, or do without --lock-days")]
    NoObjectLock,
    #[error("the S3 client panicked; this is a bug in Gantry")]
    Panicked,
}

/// A response whose status is not a success.
#[derive(Clone, Debug)]
pub(super) struct ErrorResponse {
    pub(super) status: StatusCode,
    /// S3's error code, such as `NoSuchKey`. Empty if the response has none.
    pub(super) code: String,
}

impl ErrorResponse {
    fn is_transient(&self) -> bool {
        self.status.is_server_error()
            || self.status == StatusCode::TOO_MANY_REQUESTS
            || self.status == StatusCode::REQUEST_TIMEOUT
    }

    fn what_to_check(&self) -> &'static str {
        match self.code.as_str() {
            "NoSuchBucket" => "the name of the bucket, and that it exists",
            "InvalidAccessKeyId" | "SignatureDoesNotMatch" => "the access key and the secret key",
            "RequestTimeTooSkewed" => "the clocks of this machine and of the server",
            "AuthorizationHeaderMalformed" => "the region",
            _ if self.status.is_redirection() => "the host and the region",
            _ if self.status == StatusCode::FORBIDDEN => "the access key's permissions and quota",
            _ if self.is_transient() => "the server's health and load",
            _ => "the location and the server's log",
        }
    }
}

impl fmt::Display for ErrorResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the server says {}", self.status)?;
        if !self.code.is_empty() {
            write!(f, " {}", self.code)?;
        }
        write!(f, "; check {}", self.what_to_check())
    }
}

impl S3Error {
    /// Whether a retry may succeed.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Self::Response(response) => response.is_transient(),
            Self::Connection(_) => true,
            Self::Certificate(_)
            | Self::Tls(_)
            | Self::InvalidRequest
            | Self::TooLarge
            | Self::NotAListing
            | Self::TruncatedListing
            | Self::EndlessListing
            | Self::UnrequestedKey
            | Self::UnsupportedKey(_)
            | Self::InvalidResponse(_)
            | Self::NoObjectLock
            | Self::Panicked => false,
        }
    }

    /// The status alone does not tell: a missing bucket, or a proxy that has lost its route to the
    /// server, also causes 404.
    pub(super) fn is_missing_object(&self) -> bool {
        let Self::Response(response) = self else { return false };
        response.status == StatusCode::NOT_FOUND && response.code == "NoSuchKey"
    }

    pub(super) fn status(&self) -> Option<StatusCode> {
        let Self::Response(response) = self else { return None };
        Some(response.status)
    }
}

impl From<HttpError> for S3Error {
    fn from(error: HttpError) -> Self {
        if error.kind() == HttpErrorKind::InvalidRequest {
            return Self::InvalidRequest;
        }
        match find_cause::<rustls::Error>(&error) {
            Some(rustls::Error::InvalidCertificate(problem)) => Self::Certificate(shorten(problem)),
            Some(problem) => Self::Tls(shorten(problem)),
            None => Self::Connection(shorten(root_cause(&error))),
        }
    }
}

impl From<object_store::Error> for S3Error {
    fn from(error: object_store::Error) -> Self {
        if let Some(ours) = find_cause::<Self>(&error) {
            return ours.clone();
        }
        // Any other HTTP error has occurred before the request reached our client.
        if find_cause::<HttpError>(&error).is_some() {
            return Self::InvalidRequest;
        }
        match error {
            object_store::Error::InvalidPath {
                source: path::Error::EmptySegment { path } | path::Error::BadSegment { path, .. },
            } => Self::UnsupportedKey(path.chars().take(DETAIL_CHARS_MAX).collect()),
            object_store::Error::Generic { source, .. } => Self::InvalidResponse(shorten(source)),
            other => Self::InvalidResponse(shorten(other)),
        }
    }
}

impl From<S3Error> for io::Error {
    fn from(error: S3Error) -> Self {
        Self::other(error)
    }
}

/// Like [`Error::source`], but does not skip the error that an [`io::Error`] wraps.
fn direct_cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>() {
        Some(wrapper) => wrapper.get_ref().map(|inner| inner as &(dyn Error + 'static)),
        None => error.source(),
    }
}

fn find_cause<'a, E: Error + 'static>(mut error: &'a (dyn Error + 'static)) -> Option<&'a E> {
    while !error.is::<E>() {
        error = direct_cause(error)?;
    }
    error.downcast_ref()
}

fn root_cause<'a>(mut error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    while let Some(cause) = direct_cause(error) {
        error = cause;
    }
    error
}

/// Returns the start of the first line.
fn shorten(detail: impl fmt::Display) -> String {
    let text = detail.to_string();
    text.chars().take_while(|character| !character.is_control()).take(DETAIL_CHARS_MAX).collect()
}
