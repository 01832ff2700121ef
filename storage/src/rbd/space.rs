//! Measures the free space of a Ceph pool.

use std::collections::BTreeMap;
use std::time::Duration;

use gantry_model::config::disks::StoragePool;
use gantry_model::units::MiB;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::time::Instant;

use super::pool::CephPool;
use crate::contract::PoolSpace;
use crate::error::StorageError;

/// The default size of the objects of an image.
const OBJECT_BYTES: u64 = 4 << 20;

/// How long a measurement is reused. Ceph's own figures are several seconds old, and without this
/// every node would start `ceph` for each instance in a batch of creations.
const SPACE_AGE_MAX: Duration = Duration::from_secs(3);

/// The output of `ceph df detail`.
#[derive(Deserialize)]
struct Usage {
    pools: Vec<PoolUsage>,
}

#[derive(Deserialize)]
struct PoolUsage {
    name: String,
    stats: PoolStats,
}

/// Sizes are in bytes, and count each replica once. A quota of 0 means that there is none.
#[derive(Clone, Copy, Default, Deserialize)]
struct PoolStats {
    stored: u64,
    objects: u64,
    /// What fits until the first OSD is full. It ignores the quotas.
    max_avail: u64,
    quota_bytes: u64,
    quota_objects: u64,
}

impl PoolStats {
    fn to_space(self) -> PoolSpace {
        let left = |quota: u64, used: u64| (quota > 0).then(|| quota.saturating_sub(used));
        let by_bytes = left(self.quota_bytes, self.stored);
        let by_objects = left(self.quota_objects, self.objects)
            .map(|n_objects| n_objects.saturating_mul(OBJECT_BYTES));
        let free = by_bytes.into_iter().chain(by_objects).fold(self.max_avail, u64::min);
        let total = self.stored.saturating_add(free);
        PoolSpace::new(MiB::from_bytes_floor(total), MiB::from_bytes_floor(free))
    }
}

impl CephPool<'_> {
    /// Returns `None` if Ceph has no figures for the pool: it is seconds old, or no manager runs.
    pub(super) async fn measure(&self) -> Result<Option<PoolSpace>, StorageError> {
        let settings = self.read_settings().await?;
        let data_pool = settings.data_pool().unwrap_or(self.name);
        let usage = self.run_json::<Usage>(self.ceph(&["df", "detail"])).await;
        let usage = usage.map_err(|error| self.tool_error("ceph", "measure", error))?;
        let pool = usage.pools.into_iter().find(|pool| pool.name == data_pool);
        Ok(pool.map(|pool| pool.stats.to_space()))
    }

    /// Whether the pool is known to be full.
    pub(super) async fn is_full(&self) -> bool {
        matches!(self.measure().await, Ok(Some(space)) if space.free.0 == 0)
    }
}

/// The measurements that are younger than [`SPACE_AGE_MAX`].
#[derive(Default)]
pub(super) struct RecentSpace(Mutex<BTreeMap<StoragePool, (Instant, PoolSpace)>>);

impl RecentSpace {
    pub(super) fn get(&self, pool: &StoragePool) -> Option<PoolSpace> {
        let mut recent = self.0.lock();
        recent.retain(|_, (measured_at, _)| measured_at.elapsed() < SPACE_AGE_MAX);
        recent.get(pool).map(|(_, space)| *space)
    }

    pub(super) fn set(&self, pool: &StoragePool, space: PoolSpace) {
        self.0.lock().insert(pool.clone(), (Instant::now(), space));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tightest_limit_is_the_free_space() {
        let stats = PoolStats {
            stored: MiB(40).bytes(),
            objects: 10,
            max_avail: MiB(900).bytes(),
            ..PoolStats::default()
        };
        let with_quotas = |mib, quota_objects| {
            PoolStats { quota_bytes: MiB(mib).bytes(), quota_objects, ..stats }.to_space()
        };
        assert_eq!(with_quotas(0, 0), PoolSpace::new(MiB(940), MiB(900)));
        assert_eq!(with_quotas(5000, 0), PoolSpace::new(MiB(940), MiB(900)));
        assert_eq!(with_quotas(100, 0), PoolSpace::new(MiB(100), MiB(60)));
        assert_eq!(with_quotas(100, 12), PoolSpace::new(MiB(48), MiB(8)));
        // Ceph enforces a quota late, so a pool can be above it.
        assert_eq!(with_quotas(32, 0), PoolSpace::new(MiB(40), MiB(0)));
    }
}
