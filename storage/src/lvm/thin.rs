//! The `thin` template: disks that are thin volumes in a pool that the administrator has created.
//!
//! A pool may be overcommitted, but each new disk must fit into the remaining space. A tenth of the
//! pool is reserved for running guests.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::Device;
use gantry_model::config::disks::{StoragePool, THIN_POOL};
use gantry_model::config::{DiskTemplate, Volume};
use gantry_model::ids::SnapshotUuid;
use gantry_model::rpc::calls::{DiskCreate, Recovery};
use gantry_model::units::MiB;

use super::report::LogicalVolume;
use super::tools::VolumeName;
use super::{LvmStorage, OWNER_TAG, name_of};
use crate::content::discard::discard;
use crate::contract::checkpoints::{CHECKPOINT_PREFIX, DiskCheckpoints};
use crate::contract::grow::Grow;
use crate::contract::user_snapshots::UserSnapshots;
use crate::contract::{
    AllocatedSpace, Capabilities, DiskInfo, DiskIntent, PoolSpace, Storage, check_min_size,
    recover_by_finding,
};
use crate::error::StorageError;

type StorageFuture<'a, T = ()> = BoxFuture<'a, Result<T, StorageError>>;

/// The highest pool usage, in percent, that a new or grown disk may cause once it is fully written.
const USAGE_PERCENT_MAX: u64 = 90;

/// The thin volumes in all volume groups of a node.
pub struct ThinStorage(Arc<LvmStorage>);

fn space_of(pool: &LogicalVolume) -> PoolSpace {
    let total = MiB::from_bytes_floor(pool.lv_size);
    let free_percent = USAGE_PERCENT_MAX.saturating_sub(pool.data_percent.into());
    // A pool that has failed reports no usage at all.
    let is_writable = !["failed", "metadata_read_only"].contains(&pool.lv_health_status.as_str());
    let has_metadata_space = u64::from(pool.metadata_percent) < USAGE_PERCENT_MAX;
    let takes_disks = is_writable && has_metadata_space;
    PoolSpace::new(total, MiB(if takes_disks { total.0 * free_percent / 100 } else { 0 }))
}

impl ThinStorage {
    /// Creates a backend for the thin pools in the volume groups of `lvm`.
    #[must_use]
    pub fn new(lvm: Arc<LvmStorage>) -> Self {
        Self(lvm)
    }

    /// Returns a group's thin pool, after activating it and making it fail writes when it is full.
    async fn prepare_pool(&self, group: &str) -> Result<LogicalVolume, StorageError> {
        let tools = &self.0.tools;
        let name = VolumeName { group, volume: THIN_POOL };
        let reason =
            format!("there is no thin pool {name}; create it with `lvcreate -T -L SIZE {name}`");
        let pool = tools.find(name).await?.filter(LogicalVolume::is_thin_pool);
        let pool = pool.ok_or(StorageError::NotSetUp { reason: reason.clone() })?;
        if pool.lv_active && pool.lv_when_full == "error" {
            return Ok(pool);
        }
        tools.activate(name).await?;
        tools.fail_when_full(name).await?;
        tools.find(name).await?.ok_or(StorageError::NotSetUp { reason })
    }

    /// Checks that the pool has `size` free. Returns whether the pool zeroes new blocks.
    async fn check_free_space(
        &self,
        name: VolumeName<'_>,
        size: MiB,
    ) -> Result<bool, StorageError> {
        let pool = self.prepare_pool(name.group).await?;
        self.0.invalidate_volumes();
        if space_of(&pool).free < size {
            Err(StorageError::NoSpace { path: name.to_string().into(), size, source: None })
        } else {
            Ok(pool.zero)
        }
    }

    async fn query_size(&self, disk: &Volume) -> Result<Option<u64>, StorageError> {
        Ok(self.find(disk).await?.map(|found| found.size_bytes))
    }
}

impl Storage for ThinStorage {
    fn template(&self) -> DiskTemplate {
        DiskTemplate::Thin
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            grow: Some(self),
            rename: Some(&*self.0),
            snapshot: Some(self),
            user_snapshots: Some(self),
            checkpoints: Some(self),
            ..Capabilities::default()
        }
    }

    fn list_pools(&self) -> BoxFuture<'_, Result<Vec<(String, PoolSpace)>, StorageError>> {
        Box::pin(async {
            let volumes = self.0.cached_volumes().await?;
            let pools = volumes
                .iter()
                .filter(|volume| volume.lv_name == THIN_POOL && volume.is_thin_pool());
            Ok(pools.map(|pool| (pool.vg_name.clone(), space_of(pool))).collect())
        })
    }

    fn pool_space<'a>(
        &'a self,
        pool: &'a StoragePool,
    ) -> BoxFuture<'a, Result<PoolSpace, StorageError>> {
        Box::pin(async { Ok(space_of(&self.prepare_pool(pool.name()).await?)) })
    }

    fn create<'a>(
        &'a self,
        new: &'a DiskCreate,
    ) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        Box::pin(async {
            let disk = &new.disk;
            let name = name_of(&new.disk)?;
            if disk.size.0 == 0 {
                return Err(StorageError::BadSize { size: disk.size });
            }
            let mut reads_as_zeros = false;
            if self.query_size(disk).await?.is_none() {
                reads_as_zeros = self.check_free_space(name, disk.size).await?;
                self.0
                    .tools
                    .create_thin(name, disk.size, &format!("{OWNER_TAG}{}", new.owner))
                    .await?;
            }
            Ok(AllocatedSpace {
                size_bytes: check_min_size(disk, self.query_size(disk).await?)?,
                reads_as_zeros,
            })
        })
    }

    fn remove<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        self.0.remove(disk)
    }

    fn find<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Option<DiskInfo>, StorageError>> {
        self.0.find(disk)
    }

    fn attach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Device, StorageError>> {
        self.0.attach(disk)
    }

    fn allocates_on_demand(&self) -> bool {
        true
    }

    fn deallocate<'a>(
        &'a self,
        disk: &'a Volume,
        offset: MiB,
        size: MiB,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async move {
            let tools = &self.0.tools;
            let group = name_of(disk)?.group;
            // Otherwise a small write would expose old data in the rest of its chunk.
            if !self.prepare_pool(group).await?.zero {
                tools.zero_new_chunks(VolumeName { group, volume: THIN_POOL }).await?;
            }
            discard(&*tools.runner, &self.attach(disk).await?, offset, size).await;
            Ok(())
        })
    }

    fn detach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        self.0.detach(disk)
    }

    fn recover<'a>(&'a self, intent: DiskIntent<'a>) -> BoxFuture<'a, Recovery> {
        Box::pin(recover_by_finding(self, intent, false))
    }
}

impl Grow for ThinStorage {
    fn grow<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        Box::pin(async {
            let name = name_of(disk)?;
            let mut reads_as_zeros = false;
            if let Some(old) =
                self.query_size(disk).await?.filter(|bytes| *bytes < disk.size.bytes())
            {
                reads_as_zeros = self
                    .check_free_space(name, MiB(disk.size.0 - MiB::from_bytes_floor(old).0))
                    .await?;
                self.0.tools.extend(name, disk.size, &[]).await?;
            }
            Ok(AllocatedSpace {
                size_bytes: check_min_size(disk, self.query_size(disk).await?)?,
                reads_as_zeros,
            })
        })
    }
}

impl crate::Snapshot for ThinStorage {
    fn snapshot<'a>(
        &'a self,
        disk: &'a Volume,
        id: gantry_model::ids::DiskUuid,
    ) -> StorageFuture<'a, Volume> {
        Box::pin(async move {
            let snapshot = disk.snapshot(id).ok_or(StorageError::NoSnapshots(disk.template()))?;
            let tools = &self.0.tools;
            let origin = name_of(disk)?;
            let name = name_of(&snapshot)?;
            if tools.find(name).await?.is_none() {
                check_min_size(disk, self.query_size(disk).await?)?;
                self.check_free_space(origin, MiB(1)).await?;
                // Without a tag, the clone could not be activated.
                tools.clone_thin(origin, name.volume, Some("temporary")).await?;
            }
            Ok(snapshot)
        })
    }
}

/// A revert creates the new volume under this snapshot id, and then replaces the disk with it.
const REVERT_TEMP_ID: &str = "new";

impl UserSnapshots for ThinStorage {
    /// After a snapshot every write allocates a new block, so a nearly full pool is refused.
    fn prepare<'a>(
        &'a self,
        disk: &'a Volume,
        _id: SnapshotUuid,
    ) -> StorageFuture<'a, Option<std::path::PathBuf>> {
        Box::pin(async { self.check_free_space(name_of(disk)?, MiB(1)).await.map(|_| None) })
    }

    fn take<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move {
            self.0.tools.clone_thin(name_of(disk)?, &disk.snapshot_volume_name(id), None).await
        })
    }

    fn check<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move {
            let tools = &self.0.tools;
            let disk_name = name_of(disk)?;
            let volume = disk.snapshot_volume_name(id);
            let name = VolumeName { volume: &volume, ..disk_name };
            let index = disk.index;
            let location = format!("volume {name}");
            tools.find(name).await?.ok_or(StorageError::SnapshotMissing { index, location })?;
            if tools.find(disk_name).await?.is_some_and(|volume| volume.lv_device_open) {
                Err(StorageError::InUse { name: disk_name.to_string() })
            } else {
                Ok(())
            }
        })
    }

    /// Does not use `lvconvert --merge`, because that would consume the snapshot.
    fn revert<'a>(&'a self, new: &'a DiskCreate, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move {
            let tools = &self.0.tools;
            let disk = &new.disk;
            let disk_name = name_of(&new.disk)?;
            let from = disk.snapshot_volume_name(id);
            let to = disk.snapshot_volume_name(REVERT_TEMP_ID);
            let from = VolumeName { volume: &from, ..disk_name };
            let to = VolumeName { volume: &to, ..disk_name };
            tools.remove(to).await?;
            tools.clone_thin(from, to.volume, Some(&format!("{OWNER_TAG}{}", new.owner))).await?;
            if tools.find(to).await?.is_some_and(|volume| volume.lv_size < disk.size.bytes()) {
                tools.extend(to, disk.size, &[]).await?;
            }
            tools.remove(disk_name).await?;
            tools.rename(to, disk_name.volume).await
        })
    }

    fn discard<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move {
            self.0
                .tools
                .remove(VolumeName { volume: &disk.snapshot_volume_name(id), ..name_of(disk)? })
                .await
        })
    }

    fn open_snapshot<'a>(
        &'a self,
        disk: &'a Volume,
        id: SnapshotUuid,
    ) -> StorageFuture<'a, std::path::PathBuf> {
        Box::pin(async move {
            let volume = disk.snapshot_volume_name(id);
            let name = VolumeName { volume: &volume, ..name_of(disk)? };
            self.0.tools.set_active(name, true).await?;
            Ok(std::path::PathBuf::from(format!("/dev/{name}")))
        })
    }

    fn close_snapshot<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move {
            let tools = &self.0.tools;
            let volume = disk.snapshot_volume_name(id);
            let name = VolumeName { volume: &volume, ..name_of(disk)? };
            if tools.find(name).await?.is_some_and(|found| found.lv_active) {
                tools.set_active(name, false).await?;
            }
            Ok(())
        })
    }

    fn share<'a>(
        &'a self,
        from: &'a Volume,
        snapshot: Option<SnapshotUuid>,
        new: &'a DiskCreate,
    ) -> StorageFuture<'a, bool> {
        Box::pin(async move {
            let tools = &self.0.tools;
            let disk_name = name_of(from)?;
            let name = name_of(&new.disk)?;
            if disk_name.group != name.group {
                return Ok(false);
            }
            let volume = match snapshot {
                Some(id) => from.snapshot_volume_name(id),
                None => disk_name.volume.to_owned(),
            };
            let origin = VolumeName { volume: &volume, ..disk_name };
            let tag = format!("{OWNER_TAG}{}", new.owner);
            tools.remove(name).await?;
            tools.clone_thin(origin, name.volume, Some(&tag)).await?;
            self.0.invalidate_volumes();
            self.grow(&new.disk).await.map(|_| true)
        })
    }
}

fn checkpoint_volume_name(disk: &Volume, checkpoint: &str) -> String {
    disk.snapshot_volume_name(format!("{CHECKPOINT_PREFIX}{checkpoint}"))
}

impl DiskCheckpoints for ThinStorage {
    fn list_checkpoints<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a, Vec<String>> {
        Box::pin(async {
            let group = name_of(disk)?.group;
            let prefix = checkpoint_volume_name(disk, "");
            let in_group = self
                .0
                .tools
                .list_volumes_with_health()
                .await?
                .into_iter()
                .filter(|volume| volume.vg_name == group);
            Ok(in_group
                .filter_map(|volume| Some(volume.lv_name.strip_prefix(&prefix)?.to_owned()))
                .collect())
        })
    }

    fn create_checkpoint<'a>(&'a self, disk: &'a Volume, name: &'a str) -> StorageFuture<'a> {
        Box::pin(async {
            self.check_free_space(name_of(disk)?, MiB(1)).await?;
            self.0.tools.clone_thin(name_of(disk)?, &checkpoint_volume_name(disk, name), None).await
        })
    }

    fn open_checkpoint<'a>(
        &'a self,
        disk: &'a Volume,
        name: &'a str,
    ) -> StorageFuture<'a, std::path::PathBuf> {
        Box::pin(async {
            let name = VolumeName { volume: &checkpoint_volume_name(disk, name), ..name_of(disk)? };
            self.0.tools.set_active(name, true).await.map(|()| format!("/dev/{name}").into())
        })
    }

    fn close_checkpoint<'a>(&'a self, disk: &'a Volume, name: &'a str) -> StorageFuture<'a> {
        Box::pin(async {
            let name = VolumeName { volume: &checkpoint_volume_name(disk, name), ..name_of(disk)? };
            self.0.tools.set_active(name, false).await
        })
    }

    fn changed_ranges<'a>(
        &'a self,
        disk: &'a Volume,
        names: [&'a str; 2],
    ) -> StorageFuture<'a, Vec<std::ops::Range<u64>>> {
        Box::pin(async move {
            let disk_name = name_of(disk)?;
            let mut ids = [0; 2];
            for (id, checkpoint) in ids.iter_mut().zip(names) {
                let name =
                    VolumeName { volume: &checkpoint_volume_name(disk, checkpoint), ..disk_name };
                let index = disk.index;
                let location = format!("volume {name}");
                let found = self.0.tools.find(name).await?;
                *id = found.ok_or(StorageError::SnapshotMissing { index, location })?.thin_id;
            }
            self.0.tools.find_changed_ranges(disk_name.group, ids).await
        })
    }

    fn remove_checkpoint<'a>(&'a self, disk: &'a Volume, name: &'a str) -> StorageFuture<'a> {
        Box::pin(async {
            self.0
                .tools
                .remove(VolumeName {
                    volume: &checkpoint_volume_name(disk, name),
                    ..name_of(disk)?
                })
                .await
        })
    }
}
