//! Stores a repository under a prefix of an S3 bucket. Listings must be strongly consistent, as
//! they are in AWS and Ceph.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use gantry_model::config::backups::S3Location;
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use ureq::http::{Response, StatusCode};
use ureq::tls::{PemItem, RootCerts, TlsConfig};
use ureq::{Agent, Body};

use crate::store::{OBJECT_BYTES_MAX, Store};

/// How long a presigned URL is valid. A lower value fails if a clock is slightly off.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(900);

/// The timeout for one object. A lower value fails on links slower than 1 Mbit/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The delay before each retry. Together they outlast the restart of a gateway.
const RETRY_DELAYS_MS: [u64; 4] = [200, 1_000, 4_000, 10_000];

const N_WORKERS: usize = 8;

/// Where Debian and Red Hat keep their trusted CA certificates.
const CA_BUNDLES: [&str; 2] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];

pub(crate) struct S3 {
    agent: Agent,
    bucket: Bucket,
    credentials: Credentials,
    /// Empty, or ending with a slash.
    prefix: String,
}

fn load_root_certs() -> io::Result<RootCerts> {
    let pem = CA_BUNDLES.iter().find_map(|path| std::fs::read(path).ok());
    let pem = pem.ok_or_else(|| io::Error::other("this node lacks the package ca-certificates"))?;
    let certificates = ureq::tls::parse_pem(&pem).filter_map(|item| match item {
        Ok(PemItem::Certificate(certificate)) => Some(certificate),
        _ => None,
    });
    Ok(RootCerts::from(certificates))
}

/// Extracts only the error code, because the rest of the document may repeat the signed request.
fn error_code(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let code = text.split_once("<Code>").unwrap_or_default().1;
    code.chars().take_while(char::is_ascii_alphanumeric).take(64).collect()
}

impl S3 {
    pub(crate) fn new(
        location: &S3Location<'_>,
        region: &str,
        keys: [&str; 2],
    ) -> io::Result<Self> {
        let endpoint = location.endpoint.parse().map_err(io::Error::other)?;
        let bucket =
            Bucket::new(endpoint, UrlStyle::Path, location.bucket.to_owned(), region.to_owned());
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut tls = TlsConfig::builder().unversioned_rustls_crypto_provider(provider);
        if location.endpoint.starts_with("https:") {
            tls = tls.root_certs(load_root_certs()?);
        }
        let config = Agent::config_builder()
            .tls_config(tls.build())
            .http_status_as_error(false)
            .max_redirects(0)
            .max_idle_connections_per_host(N_WORKERS)
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_global(Some(REQUEST_TIMEOUT));
        Ok(Self {
            agent: Agent::new_with_config(config.build()),
            bucket: bucket.map_err(io::Error::other)?,
            credentials: Credentials::new(keys[0], keys[1]),
            prefix: location.prefix.split_terminator('/').flat_map(|part| [part, "/"]).collect(),
        })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Sends a request with retries and returns the response body; `None` if there is no such
    /// object.
    #[expect(clippy::disallowed_methods, reason = "all calls of this crate block their thread")]
    fn send_with_retries(
        send: &dyn Fn() -> Result<Response<Body>, ureq::Error>,
    ) -> io::Result<Option<Vec<u8>>> {
        let mut delays = RETRY_DELAYS_MS.into_iter();
        loop {
            let result = send().and_then(|mut response| {
                let body =
                    response.body_mut().with_config().limit(OBJECT_BYTES_MAX).read_to_vec()?;
                Ok((response.status(), body))
            });
            let (error, is_transient) = match result {
                Ok((status, body)) if status.is_success() => return Ok(Some(body)),
                Ok((StatusCode::NOT_FOUND, body)) if error_code(&body) != "NoSuchBucket" => {
                    return Ok(None);
                }
                Ok((status, body)) => (
                    io::Error::other(format!("the server says {status} {}", error_code(&body))),
                    status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS,
                ),
                Err(error) => {
                    let error = error.into_io();
                    let is_certificate = error.kind() == io::ErrorKind::InvalidData;
                    (error, !is_certificate)
                }
            };
            let delay = delays.next().filter(|_| is_transient).ok_or(error)?;
            std::thread::sleep(Duration::from_millis(delay));
        }
    }

    fn list_page(
        &self,
        prefix: &str,
        token: Option<&str>,
    ) -> io::Result<(Vec<String>, Option<String>)> {
        let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
        action.with_prefix(prefix);
        if let Some(token) = token {
            action.with_continuation_token(token);
        }
        let body = Self::send_with_retries(&|| {
            self.agent.get(action.sign(SIGNATURE_LIFETIME).as_str()).call()
        })?;
        let body = body.ok_or_else(|| io::Error::other("the server has no such bucket"))?;
        let page = ListObjectsV2::parse_response(&String::from_utf8_lossy(&body));
        let page = page.map_err(io::Error::other)?;
        Ok((
            page.contents.into_iter().map(|object| object.key).collect(),
            page.next_continuation_token,
        ))
    }
}

impl Store for S3 {
    fn create(&self) -> io::Result<bool> {
        self.list_page(&self.prefix, None)
            .map(|(keys, _)| keys.iter().all(|key| *key == self.prefix))
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let key = self.key(name);
        let action = self.bucket.get_object(Some(&self.credentials), &key);
        Self::send_with_retries(&|| self.agent.get(action.sign(SIGNATURE_LIFETIME).as_str()).call())
    }

    fn has(&self, name: &str) -> io::Result<bool> {
        let key = self.key(name);
        let action = self.bucket.head_object(Some(&self.credentials), &key);
        let response = Self::send_with_retries(&|| {
            self.agent.head(action.sign(SIGNATURE_LIFETIME).as_str()).call()
        });
        response.map(|body| body.is_some())
    }

    fn put(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let key = self.key(name);
        let action = self.bucket.put_object(Some(&self.credentials), &key);
        let stored = Self::send_with_retries(&|| {
            self.agent.put(action.sign(SIGNATURE_LIFETIME).as_str()).send(bytes)
        })?;
        stored.map(drop).ok_or_else(|| io::Error::other("the server has no such bucket"))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let key = self.key(name);
        let action = self.bucket.delete_object(Some(&self.credentials), &key);
        Self::send_with_retries(&|| {
            self.agent.delete(action.sign(SIGNATURE_LIFETIME).as_str()).call()
        })
        .map(drop)
    }

    fn list(&self, directory: &str, prefix: &str) -> io::Result<Vec<String>> {
        let directory = self.key(directory) + "/";
        let mut names = Vec::new();
        let mut token = None;
        loop {
            let (keys, next) = self.list_page(&format!("{directory}{prefix}"), token.as_deref())?;
            for key in keys {
                // Skipping such a key could make a backup look as if it had been removed.
                let name = key.strip_prefix(&directory);
                let unexpected =
                    || io::Error::other("the server lists keys that were not asked for");
                names.push(name.ok_or_else(unexpected)?.to_owned());
            }
            match next {
                None => return Ok(names),
                Some(_) if next == token => return Err(io::Error::other("the list has no end")),
                Some(_) => token = next,
            }
        }
    }

    /// S3 only acknowledges writes that are durable.
    fn flush(&self, _directory: &str) -> io::Result<()> {
        Ok(())
    }

    fn clean(&self) -> io::Result<()> {
        Ok(())
    }

    fn n_workers(&self) -> usize {
        N_WORKERS
    }
}
