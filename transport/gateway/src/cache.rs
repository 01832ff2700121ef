//! Answers that take long to make. A cached table is never older than the request for it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gantry_client::Client;
use gantry_model::messages::Stamp;
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;

use crate::answer::Outcome;

pub(crate) struct Caches {
    /// `/2/instances?bulk=1`.
    pub(crate) instances: Cached<Bytes>,
    /// The number of instances with each status.
    pub(crate) counts: Cached<Value>,
    pub(crate) usage: Cached<Arc<Vec<crate::v3::usage::OfNode>>>,
    pub(crate) systems: Cached<Value>,
    pub(crate) configuration: Cached<Arc<crate::ganeti::Configuration>>,
    /// Balancing uses all processors, so one search runs at a time.
    pub(crate) balancing: Arc<Semaphore>,
}

impl Default for Caches {
    fn default() -> Self {
        Self {
            instances: Cached::default(),
            counts: Cached::default(),
            usage: Cached::default(),
            systems: Cached::default(),
            configuration: Cached::default(),
            balancing: Arc::new(Semaphore::new(1)),
        }
    }
}

/// One value, made by one request at a time.
pub(crate) struct Cached<T>(Mutex<Option<(Instant, Option<Stamp>, T)>>);

impl<T> Default for Cached<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Clone> Cached<T> {
    /// The value as of now, if it depends only on what a [`Stamp`] covers.
    pub(crate) async fn current(
        &self,
        client: &Client,
        make: impl Future<Output = Outcome<T>>,
    ) -> Outcome<T> {
        let arrived = Instant::now();
        let stamp = Some(client.stamp().await?);
        self.get(|began, known| known == stamp || began > arrived, stamp, make).await
    }

    /// The value as it was at most `age` ago.
    pub(crate) async fn recent(
        &self,
        age: Duration,
        make: impl Future<Output = Outcome<T>>,
    ) -> Outcome<T> {
        let arrived = Instant::now();
        self.get(|began, _| began + age > arrived, None, make).await
    }

    async fn get(
        &self,
        is_good: impl Fn(Instant, Option<Stamp>) -> bool,
        stamp: Option<Stamp>,
        make: impl Future<Output = Outcome<T>>,
    ) -> Outcome<T> {
        let mut known = self.0.lock().await;
        if let Some((.., value)) =
            known.as_ref().filter(|(began, stamp, _)| is_good(*began, *stamp))
        {
            return Ok(value.clone());
        }
        *known = None;
        let began = Instant::now();
        Ok(known.insert((began, stamp, make.await?)).2.clone())
    }
}
