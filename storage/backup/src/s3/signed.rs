//! Sends the requests that `object_store` has no methods for. It still signs them.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use gantry_http::reqwest::Method;
use gantry_http::reqwest::header::HeaderValue;
use md5::{Digest as _, Md5};
use object_store::RetryConfig;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequest;

use super::client::CheckedClient;
use super::error::S3Error;

/// A request to a bucket, or to one of its objects.
pub(super) struct Request {
    pub(super) method: Method,
    /// Empty for the bucket.
    pub(super) key: String,
    pub(super) query: Vec<(&'static str, String)>,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: Vec<u8>,
}

impl Request {
    pub(super) fn new(method: Method, key: String, query: Vec<(&'static str, String)>) -> Self {
        Self { method, key, query, headers: Vec::new(), body: Vec::new() }
    }

    /// Adds a body with its checksum, which S3 requires for anything that it locks.
    pub(super) fn with_body(mut self, body: Vec<u8>) -> Self {
        self.headers.push(("content-md5", BASE64_STANDARD.encode(Md5::digest(&body))));
        Self { body, ..self }
    }
}

/// A client for one bucket.
pub(super) struct SigningClient {
    pub(super) client: CheckedClient,
    pub(super) bucket_url: String,
    pub(super) region: String,
    pub(super) credential: AwsCredential,
    pub(super) retry: RetryConfig,
}

impl SigningClient {
    /// Returns the response's body. Retries reuse the signature, as [`crate::pending`] expects.
    pub(super) async fn send(&self, request: Request) -> Result<Vec<u8>, S3Error> {
        let request = self.sign(request).ok_or(S3Error::InvalidRequest)?;
        let mut n_retries = 0;
        loop {
            match self.client.send(request.clone()).await {
                Ok(response) => return Ok(response.into_body().bytes().await?.into()),
                Err(error) if error.is_transient() && n_retries < self.retry.max_retries => {}
                Err(error) => return Err(error),
            }
            n_retries += 1;
            tokio::time::sleep(self.retry.backoff.init_backoff).await;
        }
    }

    fn sign(&self, request: Request) -> Option<HttpRequest> {
        let Request { method, key, query, headers, body } = request;
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish();
        let separator = if query.is_empty() { "" } else { "?" };
        let mut signed = HttpRequest::new(body.into());
        *signed.method_mut() = method;
        *signed.uri_mut() = format!("{}/{key}{separator}{query}", self.bucket_url).parse().ok()?;
        for (name, value) in headers {
            signed.headers_mut().insert(name, HeaderValue::from_str(&value).ok()?);
        }
        let authorizer = AwsAuthorizer::new(&self.credential, "s3", &self.region);
        authorizer.try_authorize(&mut signed, None).ok().map(|()| signed)
    }
}
