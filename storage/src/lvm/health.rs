//! Detects volumes that have lost a device or whose thin pool is nearly full.

use std::sync::Arc;
use std::time::Duration;

use gantry_model::config::disks::DiskProblem;
use gantry_model::ids::DiskUuid;
use tokio::time::Instant;

use super::report::LogicalVolume;
use super::{LvmStorage, POOLS_AGE_MAX};
use crate::error::StorageError;

/// The maximum age of the cached list on a node with a thin pool, which guests can fill in minutes.
const THIN_AGE_MAX: Duration = Duration::from_secs(8);

/// A thin pool is reported when its usage reaches this percentage.
const NEARLY_FULL_PERCENT: u8 = 80;

/// A list of all volumes and the time at which it was read.
pub(super) type CachedVolumes = (Instant, Arc<Vec<LogicalVolume>>);

impl LvmStorage {
    /// Lists all volumes of the node, from the cache if it is recent enough.
    pub(super) async fn cached_volumes(&self) -> Result<Arc<Vec<LogicalVolume>>, StorageError> {
        let _scanning = self.scan_lock.lock().await;
        let cached = self.volume_cache.lock().clone();
        if let Some((listed_at, volumes)) = cached {
            let has_thin = volumes.iter().any(LogicalVolume::is_thin_pool);
            if listed_at.elapsed() < if has_thin { THIN_AGE_MAX } else { POOLS_AGE_MAX } {
                return Ok(volumes);
            }
        }
        let volumes = Arc::new(self.tools.list_volumes_with_health().await?);
        *self.volume_cache.lock() = Some((Instant::now(), Arc::clone(&volumes)));
        Ok(volumes)
    }

    pub(super) fn invalidate_volumes(&self) {
        *self.volume_cache.lock() = None;
    }
}

/// Finds problems of the volumes that are named after a disk. DRBD cannot report these, because an
/// idle replica does not notice a lost device.
pub(super) fn find_disk_problems(volumes: &[LogicalVolume]) -> Vec<(DiskUuid, DiskProblem)> {
    let pools: Vec<_> = volumes.iter().filter(|volume| volume.is_thin_pool()).collect();
    let problem = |volume: &LogicalVolume| {
        let (disk, index) = volume.lv_name.split_once(".disk")?;
        let index = index.trim_end_matches("_data").trim_end_matches("_meta");
        let disk = index.parse::<u32>().ok().and(disk.parse().ok())?;
        if ["partial", "failed"].contains(&volume.lv_health_status.as_str()) {
            return Some((disk, DiskProblem::Failed));
        }
        let pool_name = (&volume.vg_name, &volume.pool_lv);
        let pool = pools.iter().find(|pool| (&pool.vg_name, &pool.lv_name) == pool_name)?;
        Some((disk, find_pool_problem(pool)?))
    };
    volumes.iter().filter_map(problem).collect()
}

fn find_pool_problem(pool: &LogicalVolume) -> Option<DiskProblem> {
    if pool.lv_health_status == "failed" {
        return Some(DiskProblem::Failed);
    }
    let percent = pool.data_percent.max(pool.metadata_percent);
    if percent < NEARLY_FULL_PERCENT {
        None
    } else if pool.metadata_percent > pool.data_percent {
        Some(DiskProblem::PoolMetadataFull { percent })
    } else {
        Some(DiskProblem::PoolFull { percent })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem_of(data_percent: u8, metadata_percent: u8, status: &str) -> Option<DiskProblem> {
        let lv_health_status = status.to_owned();
        let pool = LogicalVolume::default();
        find_pool_problem(&LogicalVolume {
            data_percent,
            metadata_percent,
            lv_health_status,
            ..pool
        })
    }

    #[test]
    fn the_fuller_part_of_a_pool_is_reported() {
        assert_eq!(problem_of(79, 79, ""), None);
        assert_eq!(problem_of(90, 85, ""), Some(DiskProblem::PoolFull { percent: 90 }));
        let full = problem_of(3, 100, "metadata_read_only");
        assert_eq!(full, Some(DiskProblem::PoolMetadataFull { percent: 100 }));
    }

    #[test]
    fn a_failed_pool_does_not_count_as_empty() {
        assert_eq!(problem_of(0, 0, "failed"), Some(DiskProblem::Failed));
    }
}
