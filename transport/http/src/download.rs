//! Downloads a file, and resumes it after a broken connection.
//!
//! This file does the I/O, and `state` makes the decisions.

mod state;

use std::io;
use std::time::Duration;

use reqwest::{Client, Url};

use self::state::{BodyStart, DownloadState, ResponseHead};
use crate::RequestError;
use crate::redirect::is_http;

/// A file to download.
#[derive(Clone, Copy)]
pub struct Download<'a> {
    /// Must come from [`client_builder`](crate::client_builder), and needs no timeout.
    pub client: &'a Client,
    /// An `http` or `https` URL. It may contain a user and a password.
    pub url: &'a str,
    /// The limits of size, time and retries.
    pub limits: DownloadLimits,
}

/// When a download retries, and when it gives up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DownloadLimits {
    /// The size limit of the file; `None` for any size.
    pub bytes_max: Option<u64>,
    /// How long the server may send nothing before the attempt fails.
    pub stall_timeout: Duration,
    /// The number of retries in a row that may fail without getting further than any before.
    pub retries_max: u32,
    /// The delay before the first of these retries. It doubles for each further one.
    pub first_retry_delay: Duration,
}

impl Default for DownloadLimits {
    /// Allows any size, and survives an outage of about a minute.
    fn default() -> Self {
        Self {
            bytes_max: None,
            stall_timeout: Duration::from_secs(120),
            retries_max: 6,
            first_retry_delay: Duration::from_secs(1),
        }
    }
}

/// How far a download has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DownloadProgress {
    /// The bytes that were received. It returns to 0 when the download starts over.
    pub done: u64,
    /// The size of the file in bytes, if the server has announced it.
    pub total: Option<u64>,
}

/// Stores the bytes of a download.
pub trait DownloadSink: Send {
    /// Discards all bytes. It is called before the first byte, and when the download starts over.
    fn clear(&mut self) -> impl Future<Output = io::Result<()>> + Send;

    /// Stores the next bytes of the file.
    fn append(&mut self, bytes: &[u8]) -> impl Future<Output = io::Result<()>> + Send;
}

/// A download has failed, and retries would not help or have not helped.
#[derive(Debug, thiserror::Error)]
#[error("cannot get {}", .url.as_deref().unwrap_or("the file"))]
pub struct DownloadError {
    /// The URL without credentials and query, which may be secret; `None` if it is not valid.
    pub url: Option<String>,
    /// Why the last attempt failed.
    #[source]
    pub cause: AttemptError,
}

/// Why one attempt to download a file failed.
#[derive(Debug, thiserror::Error)]
pub enum AttemptError {
    /// The request failed, or its response was refused or interrupted.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The body ended without an error, but before the end of the file.
    #[error("the server sent only {done} of {total} bytes")]
    Truncated {
        /// The bytes that were received.
        done: u64,
        /// The size of the file in bytes.
        total: u64,
    },
    /// The response does not fit the bytes that were already received.
    #[error("the server did not send the rest of the same file")]
    WrongRange,
    /// The end of the body would look the same as a broken connection.
    #[error("the server sends no Content-Length, so a truncated file could not be detected")]
    UnknownLength,
    /// The sink failed.
    #[error("cannot store it")]
    Sink(#[source] io::Error),
}

impl Download<'_> {
    /// Writes one complete version of the file to `sink`, and calls `report` whenever bytes have
    /// arrived. Follows redirects like [`get`](crate::get). Dropping the future stops the transfer.
    ///
    /// # Errors
    /// A [`DownloadError`]. The sink may then contain a part of the file.
    pub async fn run(
        self,
        sink: &mut impl DownloadSink,
        mut report: impl FnMut(DownloadProgress) + Send,
    ) -> Result<(), DownloadError> {
        let mut state = DownloadState::new(self.limits);
        loop {
            let Err(cause) = self.attempt(&mut state, sink, &mut report).await else {
                return Ok(());
            };
            let url = Url::parse(self.url).ok().filter(is_http).map(|url| redact(&url));
            let Some(delay) = state.plan_retry(&cause) else {
                return Err(DownloadError { url, cause });
            };
            tracing::info!(url, %cause, ?delay, "a download failed and will be retried");
            tokio::time::sleep(delay).await;
        }
    }

    async fn attempt(
        self,
        state: &mut DownloadState,
        sink: &mut impl DownloadSink,
        report: &mut (impl FnMut(DownloadProgress) + Send),
    ) -> Result<(), AttemptError> {
        let stall_timeout = self.limits.stall_timeout;
        let request = crate::get(self.client, self.url, state.request_headers());
        let response = tokio::time::timeout(stall_timeout, request).await;
        let mut response = response.map_err(|_| RequestError::TimedOut)??;
        let start = state.accept_head(&ResponseHead {
            url: response.url(),
            status: response.status(),
            headers: response.headers(),
            content_length: response.content_length(),
        })?;
        if start == BodyStart::FirstByte {
            sink.clear().await.map_err(AttemptError::Sink)?;
        }
        loop {
            report(state.progress());
            let chunk = tokio::time::timeout(stall_timeout, response.chunk()).await;
            let chunk = chunk.map_err(|_| RequestError::TimedOut)?;
            let Some(chunk) = chunk.map_err(RequestError::interrupted)? else {
                return state.check_complete();
            };
            state.accept_bytes(chunk.len() as u64)?;
            sink.append(&chunk).await.map_err(AttemptError::Sink)?;
        }
    }
}

/// Returns a URL without its credentials, query and fragment.
fn redact(url: &Url) -> String {
    format!("{}{}", url.origin().ascii_serialization(), url.path())
}
