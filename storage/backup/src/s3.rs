//! Stores a repository under a prefix of an S3 bucket.
//!
//! Listings must be strongly consistent, as they are in AWS and Ceph. `object_store` builds, signs
//! and retries the requests, and [`client`] checks each response before `object_store` sees it.

mod client;
mod error;
mod locks;
mod runtime;
mod signed;
#[cfg(test)]
mod tests;
mod versions;
mod xml;

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use gantry_http::Trust;
use gantry_http::reqwest::{Client, ClientBuilder, StatusCode};
use gantry_model::config::backups::S3Location;
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsCredential};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{BackoffConfig, ListResult, ObjectStoreExt, PutPayload, RetryConfig};

use self::client::CheckedClient;
use self::error::S3Error;
use self::locks::LockedBucket;
use self::runtime::BackgroundRuntime;
use self::signed::{Request, SigningClient};
pub(crate) use self::versions::EarlierView;
use self::xml::Continuation;
use crate::lock::{LockPeriod, needs_lock};
use crate::store::{ObjectLock, Store};

/// The timeout for one object. A lower value fails on links slower than 1 Mbit/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);

/// Each retry waits this long again for a server that is unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The retries outlast the restart of a gateway, which takes about 15 seconds. The delay is
/// constant because `object_store` draws a growing one at random, so it may not grow at all.
const RETRY: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_secs(2),
        max_backoff: Duration::from_secs(2),
        base: 2.0,
    },
    max_retries: 8,
    // Long enough to retry after a timeout. A retry reuses the signature, which is valid for 15
    // minutes.
    retry_timeout: Duration::from_secs(300),
};

const N_WORKERS: usize = 8;

/// The size of a page of a listing. AWS returns no more.
const PAGE_KEYS_MAX: usize = 1_000;

/// Ends a listing that a faulty server would continue forever. A directory of blobs reaches this
/// limit in a repository of several PiB.
const PAGES_MAX: usize = 20_000;

/// The keys that sign requests.
#[derive(Clone, Copy)]
pub(crate) struct Credentials<'a> {
    pub(crate) access_key: &'a str,
    pub(crate) secret_key: &'a str,
}

/// A repository in a bucket. Any thread may use or drop it, even one that runs async tasks.
pub(crate) struct S3 {
    bucket: AmazonS3,
    signing: Arc<SigningClient>,
    lock: Option<LockPeriod>,
    /// Empty, or ending with a slash.
    prefix: String,
    /// Shared with the [`CheckedClient`], which sees each attempt.
    n_unconfirmed: Arc<AtomicU64>,
    runtime: BackgroundRuntime,
}

impl S3 {
    /// Sends no request. Fails if the trusted CAs cannot be read.
    pub(crate) fn new(
        location: &S3Location<'_>,
        region: &str,
        credentials: Credentials<'_>,
    ) -> io::Result<Self> {
        let client = client_builder()?.build().map_err(io::Error::other)?;
        Self::with_client(location, region, credentials, client, RETRY)
    }

    fn with_client(
        location: &S3Location<'_>,
        region: &str,
        credentials: Credentials<'_>,
        client: Client,
        retry: RetryConfig,
    ) -> io::Result<Self> {
        // `object_store` adds the bucket to the path, but not to the host of a custom endpoint.
        let endpoint = if location.is_virtual_hosted {
            location.endpoint.replacen("://", &format!("://{}.", location.bucket), 1)
        } else {
            location.endpoint.to_owned()
        };
        let n_unconfirmed = Arc::new(AtomicU64::new(0));
        let client = CheckedClient { client, n_unconfirmed: Arc::clone(&n_unconfirmed) };
        let signing = SigningClient {
            client: client.clone(),
            bucket_url: if location.is_virtual_hosted {
                endpoint.clone()
            } else {
                format!("{endpoint}/{}", location.bucket)
            },
            region: region.to_owned(),
            credential: AwsCredential {
                key_id: credentials.access_key.to_owned(),
                secret_key: credentials.secret_key.to_owned(),
                token: None,
            },
            retry: retry.clone(),
        };
        // Unlike `from_env`, `new` ignores the environment. With explicit keys, `object_store` does
        // not ask a metadata service either.
        let bucket = AmazonS3Builder::new()
            .with_access_key_id(credentials.access_key)
            .with_secret_access_key(credentials.secret_key)
            .with_region(region)
            .with_bucket_name(location.bucket)
            .with_endpoint(endpoint)
            .with_virtual_hosted_style_request(location.is_virtual_hosted)
            // Otherwise even one object is removed with DeleteObjects, which some servers lack.
            .with_disable_bulk_delete(true)
            .with_http_connector(client)
            .with_retry(retry)
            .build()
            .map_err(S3Error::from)?;
        Ok(Self {
            bucket,
            signing: Arc::new(signing),
            lock: None,
            prefix: location.prefix.split_terminator('/').flat_map(|part| [part, "/"]).collect(),
            n_unconfirmed,
            runtime: BackgroundRuntime::start()?,
        })
    }

    /// Locks the objects that are written from now on.
    pub(crate) fn with_lock(self, period: LockPeriod) -> Self {
        Self { lock: Some(period), ..self }
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Empty, or ending with a slash.
    fn directory_key(&self, directory: &str) -> String {
        let separator = if directory.is_empty() { "" } else { "/" };
        format!("{}{directory}{separator}", self.prefix)
    }

    fn send_signed(&self, request: Request) -> Result<Vec<u8>, S3Error> {
        let signing = Arc::clone(&self.signing);
        self.runtime.run(async move { signing.send(request).await }).ok_or(S3Error::Panicked)?
    }

    /// `Path::from` would percent-encode some characters, and so name another object than the one
    /// in a listing.
    fn path(&self, name: &str) -> io::Result<Path> {
        Path::parse(self.key(name)).map_err(io::Error::other)
    }

    /// Blocks until a request has succeeded or its last retry has failed.
    fn send<T: Send + 'static>(
        &self,
        request: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> Result<T, S3Error> {
        let result = self.runtime.run(request).ok_or(S3Error::Panicked)?;
        result.map_err(S3Error::from)
    }

    fn list_page(&self, prefix: String, token: Option<String>) -> Result<ListResult, S3Error> {
        let bucket = self.bucket.clone();
        let options = PaginatedListOptions {
            // `Path` drops a final slash. The delimiter keeps `name/` apart from the object `name`.
            delimiter: Some("/".into()),
            max_keys: Some(PAGE_KEYS_MAX),
            page_token: token,
            ..PaginatedListOptions::default()
        };
        let page = self.send(async move { bucket.list_paginated(Some(&prefix), options).await })?;
        Ok(page.result)
    }

    /// Lists the names in `directory` that start with `prefix`, until it has at least `n_wanted`.
    /// `directory` is a full key that is empty or ends with a slash.
    fn list_names(
        &self,
        directory: &str,
        prefix: &str,
        n_wanted: usize,
    ) -> Result<Vec<String>, S3Error> {
        let mut names = Vec::new();
        let mut seen_tokens = HashSet::new();
        let mut token = None;
        while names.len() < n_wanted {
            let mut page = self.list_page(format!("{directory}{prefix}"), token.take())?;
            names.extend(names_in_page(&page, directory)?);
            match page.extensions.remove::<Continuation>().ok_or(S3Error::NotAListing)? {
                Continuation::End => break,
                Continuation::Token(next) => {
                    record_token(&mut seen_tokens, &next)?;
                    token = Some(next);
                }
            }
        }
        Ok(names)
    }
}

fn client_builder() -> io::Result<ClientBuilder> {
    let builder = gantry_http::client_builder(&Trust::System).map_err(io::Error::other)?;
    Ok(builder
        // HTTP/2 would send all parallel requests over one connection, which is slower.
        .http1_only()
        .pool_max_idle_per_host(N_WORKERS)
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(REQUEST_TIMEOUT))
}

/// Returns the keys of a page without `directory`. The names of subdirectories end with a slash.
fn names_in_page(page: &ListResult, directory: &str) -> Result<Vec<String>, S3Error> {
    let mut names = Vec::new();
    for object in &page.objects {
        let key: &str = object.location.as_ref();
        // Web consoles create the empty object `directory/`, and `Path` drops its slash.
        let is_directory_marker = directory.strip_suffix('/') == Some(key);
        if !is_directory_marker {
            // Skipping such a key could make a backup look as if it had been removed.
            let name = key.strip_prefix(directory).ok_or(S3Error::UnrequestedKey)?;
            names.push(name.to_owned());
        }
    }
    for subdirectory in &page.common_prefixes {
        let key: &str = subdirectory.as_ref();
        let name = key.strip_prefix(directory).ok_or(S3Error::UnrequestedKey)?;
        names.push(format!("{name}/"));
    }
    Ok(names)
}

/// Fails if the listing has returned to an earlier page or has too many pages.
fn record_token(seen_tokens: &mut HashSet<String>, token: &str) -> Result<(), S3Error> {
    if seen_tokens.insert(token.to_owned()) && seen_tokens.len() < PAGES_MAX {
        Ok(())
    } else {
        Err(S3Error::EndlessListing)
    }
}

impl Store for S3 {
    fn create(&self) -> io::Result<bool> {
        match self.list_names(&self.prefix, "", 1) {
            Ok(names) => Ok(names.is_empty()),
            Err(S3Error::UnsupportedKey(_)) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let bucket = self.bucket.clone();
        let path = self.path(name)?;
        match self.send(async move { bucket.get(&path).await?.bytes().await }) {
            Ok(bytes) => Ok(Some(Vec::from(bytes))),
            Err(error) if error.is_missing_object() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Reads the first byte, because the answer to HEAD has no body that could say whether the
    /// object or the bucket is missing.
    fn has(&self, name: &str) -> io::Result<bool> {
        let bucket = self.bucket.clone();
        let path = self.path(name)?;
        match self.send(async move { bucket.get_range(&path, 0..1).await }) {
            Ok(_) => Ok(true),
            // The object is empty.
            Err(error) if error.status() == Some(StatusCode::RANGE_NOT_SATISFIABLE) => Ok(true),
            Err(error) if error.is_missing_object() => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn put(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        if let Some(period) = self.lock.filter(|_| needs_lock(name)) {
            return Ok(LockedBucket { bucket: self, period }.put(name, bytes)?);
        }
        let bucket = self.bucket.clone();
        let path = self.path(name)?;
        let payload = PutPayload::from(bytes.to_vec());
        self.send(async move { bucket.put(&path, payload).await })?;
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let bucket = self.bucket.clone();
        let path = self.path(name)?;
        match self.send(async move { bucket.delete(&path).await }) {
            Ok(()) => Ok(()),
            Err(error) if error.is_missing_object() => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn list(&self, directory: &str, prefix: &str) -> io::Result<Vec<String>> {
        Ok(self.list_names(&self.directory_key(directory), prefix, usize::MAX)?)
    }

    /// S3 only acknowledges writes that are durable.
    fn flush(&self, _directory: &str) -> io::Result<()> {
        Ok(())
    }

    fn clean(&self) -> io::Result<()> {
        self.lock.map_or(Ok(()), |period| self.remove_expired_versions(period.start))
    }

    fn object_lock(&self) -> Option<Box<dyn ObjectLock + '_>> {
        Some(Box::new(LockedBucket { bucket: self, period: self.lock? }))
    }

    fn n_unconfirmed(&self) -> Option<u64> {
        Some(self.n_unconfirmed.load(Ordering::SeqCst))
    }

    fn n_workers(&self) -> usize {
        N_WORKERS
    }
}
