//! The decisions of a download, without I/O: what to request, what to accept, and when to retry.
//!
//! RFC 9110 defines validators in section 8.8, `If-Range` in 13.1.5, and ranges in 14.

use std::time::Duration;

use reqwest::header::{
    CONTENT_RANGE, DATE, ETAG, HeaderMap, HeaderValue, IF_RANGE, LAST_MODIFIED, RANGE,
    TRANSFER_ENCODING,
};
use reqwest::{StatusCode, Url};

use super::{AttemptError, DownloadLimits, DownloadProgress, redact};
use crate::RequestError;

/// What is known about a response before its body.
pub(super) struct ResponseHead<'a> {
    /// The URL after all redirects.
    pub(super) url: &'a Url,
    pub(super) status: StatusCode,
    pub(super) headers: &'a HeaderMap,
    pub(super) content_length: Option<u64>,
}

impl ResponseHead<'_> {
    /// Whether the end of the body can be told from a broken connection. TLS marks the end itself.
    fn has_detectable_end(&self) -> bool {
        let encoding = self.headers.get(TRANSFER_ENCODING);
        let is_chunked =
            encoding.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"chunked"));
        self.content_length.is_some() || is_chunked || self.url.scheme() == "https"
    }
}

/// Where in the file the body of a response begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BodyStart {
    FirstByte,
    /// After the bytes that were already received.
    NextByte,
}

/// Identifies the content of a file.
struct Version {
    /// A validator means nothing for another resource, such as another mirror's copy.
    resource: String,
    /// It may select the file, or be a signature that differs after each redirect.
    query: Option<String>,
    etag: Option<HeaderValue>,
    last_modified: Option<HeaderValue>,
}

impl Version {
    fn from_head(head: &ResponseHead<'_>) -> Self {
        // A file that was modified in this very second may change again and keep its date.
        let date = head.headers.get(DATE);
        let last_modified = head.headers.get(LAST_MODIFIED).filter(|value| Some(*value) != date);
        Self {
            resource: redact(head.url),
            query: head.url.query().map(str::to_owned),
            etag: head.headers.get(ETAG).cloned(),
            last_modified: last_modified.cloned(),
        }
    }

    /// The ETag, unless it is weak (`W/"…"`).
    fn strong_etag(&self) -> Option<&HeaderValue> {
        self.etag.as_ref().filter(|etag| etag.as_bytes().starts_with(b"\""))
    }

    /// The value for `If-Range`, which does not allow a weak ETag.
    fn validator(&self) -> Option<&HeaderValue> {
        self.strong_etag().or(self.last_modified.as_ref())
    }

    /// Whether a partial response has this version. Some servers honor `Range` but ignore
    /// `If-Range`. The response must repeat the ETag, but may omit the date.
    fn matches(&self, head: &ResponseHead<'_>) -> bool {
        let is_date_changed = match (&self.last_modified, head.headers.get(LAST_MODIFIED)) {
            (Some(before), Some(now)) => before != now,
            _ => false,
        };
        // Another query may select another file, and a date cannot tell two files apart.
        let is_same_query = self.query.as_deref() == head.url.query();
        self.resource == redact(head.url)
            && (is_same_query || self.strong_etag().is_some())
            && self.etag.as_ref() == head.headers.get(ETAG)
            && !is_date_changed
    }
}

/// The header `Content-Range: bytes FIRST-LAST/TOTAL`.
struct ContentRange {
    first: u64,
    length: u64,
    total: u64,
}

impl ContentRange {
    fn parse(text: &str) -> Option<Self> {
        let (range, total) = text.strip_prefix("bytes ")?.split_once('/')?;
        let (first, last) = range.split_once('-')?;
        let first: u64 = first.parse().ok()?;
        let last: u64 = last.parse().ok()?;
        let total: u64 = total.parse().ok()?;
        (first <= last && last < total).then(|| Self { first, length: last - first + 1, total })
    }
}

/// The state of one download across its attempts.
pub(super) struct DownloadState {
    limits: DownloadLimits,
    progress: DownloadProgress,
    /// The version of the bytes that were received; `None` if they must not be continued.
    version: Option<Version>,
    has_server_responded: bool,
    /// The most bytes that any failed attempt has left. Only more than that count as progress, so
    /// that a download that always starts over and breaks does not run forever.
    furthest: u64,
    /// The retries since the last progress.
    n_retries: u32,
}

impl DownloadState {
    pub(super) fn new(limits: DownloadLimits) -> Self {
        Self {
            limits,
            progress: DownloadProgress::default(),
            version: None,
            has_server_responded: false,
            furthest: 0,
            n_retries: 0,
        }
    }

    pub(super) fn progress(&self) -> DownloadProgress {
        self.progress
    }

    /// The validator of the next request, if that request resumes the download.
    fn resume_validator(&self) -> Option<&HeaderValue> {
        self.version.as_ref()?.validator().filter(|_| self.progress.done > 0)
    }

    pub(super) fn request_headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        if let Some(validator) = self.resume_validator() {
            let range = HeaderValue::try_from(format!("bytes={}-", self.progress.done));
            headers.insert(RANGE, range.expect("digits are valid in a header"));
            headers.insert(IF_RANGE, validator.clone());
        }
        headers
    }

    /// Decides whether to read the body of the response to [`Self::request_headers`].
    pub(super) fn accept_head(
        &mut self,
        head: &ResponseHead<'_>,
    ) -> Result<BodyStart, AttemptError> {
        self.has_server_responded = true;
        let is_resuming = self.resume_validator().is_some();
        let start = match head.status {
            StatusCode::OK => {
                if !head.has_detectable_end() {
                    return Err(AttemptError::UnknownLength);
                }
                self.version = Some(Version::from_head(head));
                self.progress = DownloadProgress { done: 0, total: head.content_length };
                BodyStart::FirstByte
            }
            StatusCode::PARTIAL_CONTENT if is_resuming => {
                let range = self.check_range(head).ok_or(AttemptError::WrongRange)?;
                self.progress.total = Some(range.total);
                BodyStart::NextByte
            }
            StatusCode::RANGE_NOT_SATISFIABLE if is_resuming => {
                return Err(AttemptError::WrongRange);
            }
            status => return Err(RequestError::Status(status).into()),
        };
        if let Some(total) = self.progress.total {
            self.check_size(total)?;
        }
        Ok(start)
    }

    /// Returns the range of a partial response if it continues the bytes that were received.
    fn check_range(&self, head: &ResponseHead<'_>) -> Option<ContentRange> {
        let range = ContentRange::parse(head.headers.get(CONTENT_RANGE)?.to_str().ok()?)?;
        let continues = self.version.as_ref()?.matches(head)
            && range.first == self.progress.done
            && self.progress.total.is_none_or(|total| total == range.total)
            && head.content_length.is_none_or(|length| length == range.length);
        continues.then_some(range)
    }

    fn check_size(&self, n_bytes: u64) -> Result<(), RequestError> {
        match self.limits.bytes_max {
            Some(bytes_max) if n_bytes > bytes_max => Err(RequestError::TooLarge { bytes_max }),
            _ => Ok(()),
        }
    }

    /// Counts the next bytes of the body, unless they must not be stored.
    pub(super) fn accept_bytes(&mut self, n_bytes: u64) -> Result<(), AttemptError> {
        let done = self.progress.done + n_bytes;
        self.check_size(done)?;
        if self.progress.total.is_some_and(|total| done > total) {
            return Err(AttemptError::WrongRange);
        }
        self.progress.done = done;
        Ok(())
    }

    /// Checks at the end of a body that the whole file has arrived.
    pub(super) fn check_complete(&self) -> Result<(), AttemptError> {
        let done = self.progress.done;
        match self.progress.total {
            Some(total) if done < total => Err(AttemptError::Truncated { done, total }),
            _ => Ok(()),
        }
    }

    /// Returns the delay before the next attempt, or `None` to give up.
    pub(super) fn plan_retry(&mut self, error: &AttemptError) -> Option<Duration> {
        if matches!(error, AttemptError::WrongRange) {
            self.version = None;
        }
        if self.progress.done > self.furthest {
            self.furthest = self.progress.done;
            self.n_retries = 0;
        }
        if !self.is_transient(error) || self.n_retries >= self.limits.retries_max {
            return None;
        }
        let factor = 2_u32.saturating_pow(self.n_retries);
        self.n_retries += 1;
        Some(self.limits.first_retry_delay.saturating_mul(factor))
    }

    fn is_transient(&self, error: &AttemptError) -> bool {
        let error = match error {
            AttemptError::Request(error) => error,
            AttemptError::Truncated { .. } | AttemptError::WrongRange => return true,
            AttemptError::UnknownLength | AttemptError::Sink(_) => return false,
        };
        match error {
            // If the server has never been reached, its address is probably mistyped.
            RequestError::Send(cause) if cause.is_connect() => {
                self.has_server_responded && !error.is_tls()
            }
            RequestError::Send(cause) => cause.is_request(),
            RequestError::TimedOut | RequestError::Interrupted(_) => true,
            RequestError::Status(status) | RequestError::Explained { status, .. } => {
                matches!(status.as_u16(), 408 | 429 | 500 | 502..=504)
            }
            RequestError::Trust(_)
            | RequestError::InvalidUrl
            | RequestError::Redirect(_)
            | RequestError::TooLarge { .. } => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_until_an_attempt_gets_further() {
        let limits = DownloadLimits { retries_max: 3, ..DownloadLimits::default() };
        let mut state = DownloadState::new(limits);
        let delays_s = [5, 5, 2, 6, 6, 6, 6].map(|done| {
            state.progress.done = done;
            state.plan_retry(&RequestError::TimedOut.into()).map(|delay| delay.as_secs())
        });
        assert_eq!(delays_s, [Some(1), Some(2), Some(4), Some(1), Some(2), Some(4), None]);
    }
}

#[cfg(test)]
mod fuzz {
    use super::ContentRange;

    #[test]
    fn a_content_range_lies_within_its_file() {
        bolero::check!().with_type::<(u64, u64, String)>().for_each(|(first, last, total)| {
            if let Some(range) = ContentRange::parse(&format!("bytes {first}-{last}/{total}")) {
                assert!(range.length > 0 && range.first + range.length <= range.total);
            }
        });
    }
}
