//! Caches for expensive responses. A cached table is never older than the request for it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gantry_client::Client;
use gantry_model::messages::ChangeStamp;
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout};

use crate::instance_table::InstanceTable;
use crate::response::{ApiError, ApiResult};

/// The timeout for computing a cached value. It is longer than any request waits. Without it, a job
/// that never ends would block all later requests.
const COMPUTE_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct Caches {
    /// The response to `/2/instances?bulk=1`.
    pub(crate) instances: StampCache<Bytes>,
    pub(crate) v2_instances: InstanceTable<crate::v2::objects::RenderedInstance>,
    pub(crate) v3_instances: InstanceTable<crate::v3::instances::ListedInstance>,
    pub(crate) loads: crate::v3::usage::LatestLoads,
    pub(crate) usage: TtlCache<Arc<Vec<crate::v3::usage::NodeWithUsage>>>,
    pub(crate) operating_systems: TtlCache<Value>,
    pub(crate) configuration: StampCache<Arc<crate::compat::Configuration>>,
    /// Balancing and simulating take much CPU time, so only one of them runs at a time.
    pub(crate) computing: Arc<Semaphore>,
}

impl Default for Caches {
    fn default() -> Self {
        Self {
            instances: StampCache::default(),
            v2_instances: InstanceTable::default(),
            v3_instances: InstanceTable::default(),
            loads: Default::default(),
            usage: TtlCache::default(),
            operating_systems: TtlCache::default(),
            configuration: StampCache::default(),
            computing: Arc::new(Semaphore::new(1)),
        }
    }
}

/// A value that is cached until the cluster changes. One request at a time computes it.
pub(crate) struct StampCache<T>(Mutex<Option<(Instant, ChangeStamp, T)>>);

impl<T> Default for StampCache<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Clone> StampCache<T> {
    /// Returns the current value. The value may depend only on state that a [`ChangeStamp`] covers.
    pub(crate) async fn get_or_compute(
        &self,
        client: &Client,
        compute: impl Future<Output = ApiResult<T>>,
    ) -> ApiResult<T> {
        let arrived = Instant::now();
        let stamp = client.query_change_stamp().await?;
        let mut entry = self.0.lock().await;
        let is_current = |(started, cached_stamp, _): &&(Instant, ChangeStamp, T)| {
            *cached_stamp == stamp || *started > arrived
        };
        if let Some((.., value)) = entry.as_ref().filter(is_current) {
            return Ok(value.clone());
        }
        *entry = None;
        let started = Instant::now();
        Ok(entry.insert((started, stamp, compute.await?)).2.clone())
    }
}

/// A value that is cached for a fixed time, because computing it puts load on the nodes.
pub(crate) struct TtlCache<T>(Arc<Mutex<Option<TtlEntry<T>>>>);

type TtlEntry<T> = (Instant, ApiResult<T>);

impl<T> Default for TtlCache<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T: Clone + Send + 'static> TtlCache<T> {
    /// Returns a result that is at most `max_age` old. Neither a failure nor a disconnecting client
    /// causes `compute` to run more often.
    pub(crate) async fn get(
        &self,
        max_age: Duration,
        compute: impl Future<Output = ApiResult<T>> + Send + 'static,
    ) -> ApiResult<T> {
        self.get_or_compute(max_age, Duration::ZERO, compute).await
    }

    /// Returns a result that is not older than this call. Computations begin at least `interval`
    /// apart, and the requests that arrive meanwhile share the next one.
    pub(crate) async fn get_throttled(
        &self,
        interval: Duration,
        compute: impl Future<Output = ApiResult<T>> + Send + 'static,
    ) -> ApiResult<T> {
        self.get_or_compute(Duration::ZERO, interval, compute).await
    }

    async fn get_or_compute(
        &self,
        max_age: Duration,
        interval: Duration,
        compute: impl Future<Output = ApiResult<T>> + Send + 'static,
    ) -> ApiResult<T> {
        let arrived = Instant::now();
        let mut entry = Arc::clone(&self.0).lock_owned().await;
        if let Some((_, result)) =
            entry.as_ref().filter(|(started, _)| *started + max_age > arrived)
        {
            return result.clone();
        }
        if let Some((started, _)) = entry.as_ref().filter(|_| !interval.is_zero()) {
            tokio::time::sleep_until(*started + interval).await;
        }
        let task = async move {
            let started = Instant::now();
            let result = timeout(COMPUTE_TIMEOUT, compute).await;
            let result = result.unwrap_or_else(|_| Err(ApiError::unavailable("no answer in time")));
            entry.insert((started, result)).1.clone()
        };
        gantry_tasks::spawn_once(task).await.map_err(ApiError::internal)?
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const AGE: Duration = Duration::from_secs(2);

    #[tokio::test(start_paused = true)]
    async fn computation_continues_after_client_disconnects() {
        let recent = TtlCache::default();
        let slow = tokio::time::sleep(AGE / 2).map(|()| Ok("first"));
        assert_eq!(recent.get(AGE, slow).now_or_never(), None);
        assert_eq!(recent.get(AGE, async { Ok("second") }).await, Ok("first"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_throttled_request_waits_for_a_new_value() {
        let recent = TtlCache::default();
        let start = Instant::now();
        for value in [1, 2] {
            assert_eq!(recent.get_throttled(AGE, async move { Ok(value) }).await, Ok(value));
        }
        assert_eq!(start.elapsed(), AGE);
    }

    #[tokio::test(start_paused = true)]
    async fn failure_is_cached_as_long_as_a_value() {
        let recent = TtlCache::default();
        let failed = recent.get(AGE, async { Err(ApiError::internal("no")) }).await;
        assert_eq!(recent.get(AGE, async { Ok(()) }).await, failed);
        tokio::time::advance(AGE).await;
        assert_eq!(recent.get(AGE, async { Ok(()) }).await, Ok(()));
    }
}
