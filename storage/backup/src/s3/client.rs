//! The HTTP client that `object_store` uses, which reads and checks each response first.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;
use gantry_http::reqwest::header::{CONTENT_LENGTH, HeaderValue};
use gantry_http::reqwest::{Client, StatusCode};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};

use super::error::{ErrorResponse, S3Error};
use super::xml;
use crate::store::OBJECT_BYTES_MAX;

/// Passes on only responses that are successful and complete. Every failure is an [`S3Error`].
///
/// With a plain client, `object_store` would read bodies of any size and retry after a certificate
/// error. It would not retry a DELETE that timed out, or a listing that broke off.
#[derive(Clone, Debug)]
pub(super) struct CheckedClient {
    pub(super) client: Client,
    /// Counts the attempts to change an object that may still take effect.
    pub(super) n_unconfirmed: Arc<AtomicU64>,
}

impl CheckedClient {
    pub(super) async fn send(&self, request: HttpRequest) -> Result<HttpResponse, S3Error> {
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type=2"));
        let is_change = !request.method().is_safe();
        let response = HttpService::call(&self.client, request).await;
        if is_change && is_outcome_unknown(&response) {
            self.n_unconfirmed.fetch_add(1, Ordering::SeqCst);
        }
        let (mut head, body) = response?.into_parts();
        let body = read_body(body).await?;
        if !head.status.is_success() {
            let code = xml::read_error_code(&body);
            return Err(S3Error::Response(ErrorResponse { status: head.status, code }));
        }
        if is_listing {
            head.extensions.insert(xml::read_continuation(&body)?);
        }
        // `object_store` requires this header, which is missing if a proxy sends chunks.
        head.headers.insert(CONTENT_LENGTH, HeaderValue::from(body.len()));
        Ok(HttpResponse::from_parts(head, HttpResponseBody::from(body)))
    }
}

/// Whether the request may still be on its way. A proxy can report an error and deliver it later.
fn is_outcome_unknown(response: &Result<HttpResponse, HttpError>) -> bool {
    match response {
        Ok(response) => {
            response.status().is_server_error() || response.status() == StatusCode::REQUEST_TIMEOUT
        }
        Err(error) => {
            !matches!(error.kind(), HttpErrorKind::Connect | HttpErrorKind::InvalidRequest)
        }
    }
}

async fn read_body(body: HttpResponseBody) -> Result<Vec<u8>, S3Error> {
    let mut chunks = body.bytes_stream();
    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.try_next().await? {
        if (bytes.len() + chunk.len()) as u64 > OBJECT_BYTES_MAX {
            return Err(S3Error::TooLarge);
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

/// `object_store` retries the kind `Request` for every method, and never retries `Unknown`. All of
/// our requests are safe to repeat; [`crate::pending`] deals with attempts that arrive late.
fn to_http_error(error: S3Error) -> HttpError {
    let kind = if error.is_transient() { HttpErrorKind::Request } else { HttpErrorKind::Unknown };
    HttpError::new(kind, error)
}

impl HttpService for CheckedClient {
    // The trait uses `#[async_trait]`, which expands to this signature.
    fn call<'client, 'future>(
        &'client self,
        request: HttpRequest,
    ) -> BoxFuture<'future, Result<HttpResponse, HttpError>>
    where
        'client: 'future,
        Self: 'future,
    {
        Box::pin(async move { self.send(request).await.map_err(to_http_error) })
    }
}

impl HttpConnector for CheckedClient {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
