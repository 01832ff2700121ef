//! The `thin` template: disks that are thin volumes in a pool that the administrator has created.
//!
//! A pool may be overcommitted, but each new disk must fit into the remaining space. A tenth of the
//! pool is reserved for running guests.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::Device;
use gantry_model::config::disks::THIN_POOL;
use gantry_model::config::{DiskTemplate, Volume};
use gantry_model::ids::SnapshotUuid;
use gantry_model::rpc::calls::{DiskCreate, Recovery};
use gantry_model::units::MiB;

use super::report::LogicalVolume;
use super::tools::Name;
use super::{LvmStorage, OWNER_TAG, name_of};
use crate::content::discard::discard;
use crate::contract::checkpoints::{MARK_PREFIX, Marks};
use crate::contract::grow::Grow;
use crate::contract::user_snapshots::KeptSnapshots;
use crate::contract::{
    Allocated, Capabilities, DiskIntent, Found, Room, Storage, check_holds, recover_by_finding,
};
use crate::error::StorageError;

type Done<'a, T = ()> = BoxFuture<'a, Result<T, StorageError>>;

/// The highest pool usage, in percent, that a new or grown disk may cause once it is fully written.
const FULL_MAX: u64 = 90;

/// The thin volumes in all volume groups of a node.
pub struct ThinStorage(Arc<LvmStorage>);

fn room_of(pool: &LogicalVolume) -> Room {
    let total = MiB::from_bytes_floor(pool.lv_size);
    let free_percent = FULL_MAX.saturating_sub(pool.data_percent.into());
    let has_metadata_space = u64::from(pool.metadata_percent) < FULL_MAX;
    Room::of(total, MiB(if has_metadata_space { total.0 * free_percent / 100 } else { 0 }))
}

impl ThinStorage {
    /// Creates a backend for the thin pools in the volume groups of `lvm`.
    #[must_use]
    pub fn new(lvm: Arc<LvmStorage>) -> Self {
        Self(lvm)
    }

    /// Returns a group's thin pool, after activating it and making it fail writes when it is full.
    async fn pool(&self, group: &str) -> Result<LogicalVolume, StorageError> {
        let tools = &self.0.tools;
        let name = Name { group, volume: THIN_POOL };
        let why =
            format!("there is no thin pool {name}; create it with `lvcreate -T -L SIZE {name}`");
        let pool = tools.find(name).await?.filter(LogicalVolume::is_thin_pool);
        let pool = pool.ok_or(StorageError::NotSetUp { why: why.clone() })?;
        if pool.lv_active && pool.lv_when_full == "error" {
            return Ok(pool);
        }
        tools.activate(name).await?;
        tools.fail_when_full(name).await?;
        tools.find(name).await?.ok_or(StorageError::NotSetUp { why })
    }

    /// Checks that the pool has `size` free. Returns whether the pool zeroes new blocks.
    async fn check_room(&self, name: Name<'_>, size: MiB) -> Result<bool, StorageError> {
        let pool = self.pool(name.group).await?;
        self.0.forget_listing();
        if room_of(&pool).free < size {
            Err(StorageError::NoSpace { path: name.to_string().into(), size, source: None })
        } else {
            Ok(pool.zero)
        }
    }

    async fn size(&self, disk: &Volume) -> Result<Option<u64>, StorageError> {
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
            kept: Some(self),
            marks: Some(self),
            ..Capabilities::default()
        }
    }

    fn pools(&self) -> BoxFuture<'_, Result<Vec<(String, Room)>, StorageError>> {
        Box::pin(async {
            let volumes = self.0.listing().await?;
            let pools = volumes
                .iter()
                .filter(|volume| volume.lv_name == THIN_POOL && volume.is_thin_pool());
            Ok(pools.map(|pool| (pool.vg_name.clone(), room_of(pool))).collect())
        })
    }

    fn room<'a>(&'a self, pool: &'a str) -> BoxFuture<'a, Result<Room, StorageError>> {
        Box::pin(async { Ok(room_of(&self.pool(pool).await?)) })
    }

    fn create<'a>(&'a self, new: &'a DiskCreate) -> BoxFuture<'a, Result<Allocated, StorageError>> {
        Box::pin(async {
            let disk = &new.disk;
            let name = name_of(&new.disk)?;
            if disk.size.0 == 0 {
                return Err(StorageError::BadSize { size: disk.size });
            }
            let mut reads_as_zeros = false;
            if self.size(disk).await?.is_none() {
                reads_as_zeros = self.check_room(name, disk.size).await?;
                self.0
                    .tools
                    .create_thin(name, disk.size, &format!("{OWNER_TAG}{}", new.owner))
                    .await?;
            }
            Ok(Allocated { size_bytes: check_holds(disk, self.size(disk).await?)?, reads_as_zeros })
        })
    }

    fn remove<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async {
            let tools = &self.0.tools;
            let group = name_of(disk)?.group;
            let prefix = beside(disk, "");
            for volume in tools.health().await? {
                if volume.vg_name == group && volume.lv_name.starts_with(&prefix) {
                    tools.remove(Name { group, volume: &volume.lv_name }).await?;
                }
            }
            self.0.remove(disk).await
        })
    }

    fn find<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Option<Found>, StorageError>> {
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
            if !self.pool(group).await?.zero {
                tools.zero_new_chunks(Name { group, volume: THIN_POOL }).await?;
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
    fn grow<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Allocated, StorageError>> {
        Box::pin(async {
            let name = name_of(disk)?;
            let mut reads_as_zeros = false;
            if let Some(old) = self.size(disk).await?.filter(|bytes| *bytes < disk.size.bytes()) {
                reads_as_zeros =
                    self.check_room(name, MiB(disk.size.0 - MiB::from_bytes_floor(old).0)).await?;
                self.0.tools.extend(name, disk.size, &[]).await?;
            }
            Ok(Allocated { size_bytes: check_holds(disk, self.size(disk).await?)?, reads_as_zeros })
        })
    }
}

impl crate::Snapshot for ThinStorage {
    fn snapshot<'a>(
        &'a self,
        disk: &'a Volume,
        id: gantry_model::ids::DiskUuid,
    ) -> Done<'a, Volume> {
        Box::pin(async move {
            let snapshot = disk.snapshot(id).ok_or(StorageError::NoSnapshots(disk.template()))?;
            let tools = &self.0.tools;
            let origin = name_of(disk)?;
            let name = name_of(&snapshot)?;
            if tools.find(name).await?.is_none() {
                check_holds(disk, self.size(disk).await?)?;
                self.check_room(origin, MiB(1)).await?;
                // Without a tag, the clone could not be activated.
                tools.clone_thin(origin, name.volume, Some("temporary")).await?;
            }
            Ok(snapshot)
        })
    }
}

/// The name of the volume for one of a disk's snapshots.
fn beside(disk: &Volume, id: impl std::fmt::Display) -> String {
    format!("{}.snap.{id}", disk.uuid)
}

/// A revert creates the new volume under this snapshot id, and then replaces the disk with it.
const REVERTING: &str = "new";

impl KeptSnapshots for ThinStorage {
    /// After a snapshot every write allocates a new block, so a nearly full pool is refused.
    fn prepare<'a>(
        &'a self,
        disk: &'a Volume,
        _id: SnapshotUuid,
    ) -> Done<'a, Option<std::path::PathBuf>> {
        Box::pin(async { self.check_room(name_of(disk)?, MiB(1)).await.map(|_| None) })
    }

    fn take<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> Done<'a> {
        Box::pin(
            async move { self.0.tools.clone_thin(name_of(disk)?, &beside(disk, id), None).await },
        )
    }

    fn check<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> Done<'a> {
        Box::pin(async move {
            let tools = &self.0.tools;
            let disk_name = name_of(disk)?;
            let volume = beside(disk, id);
            let name = Name { volume: &volume, ..disk_name };
            let index = disk.index;
            let place = format!("volume {name}");
            tools.find(name).await?.ok_or(StorageError::SnapshotMissing { index, place })?;
            if tools.find(disk_name).await?.is_some_and(|volume| volume.lv_device_open) {
                Err(StorageError::InUse { name: disk_name.to_string() })
            } else {
                Ok(())
            }
        })
    }

    /// Does not use `lvconvert --merge`, because that would consume the snapshot.
    fn revert<'a>(&'a self, new: &'a DiskCreate, id: SnapshotUuid) -> Done<'a> {
        Box::pin(async move {
            let tools = &self.0.tools;
            let disk = &new.disk;
            let disk_name = name_of(&new.disk)?;
            let from = beside(disk, id);
            let to = beside(disk, REVERTING);
            let from = Name { volume: &from, ..disk_name };
            let to = Name { volume: &to, ..disk_name };
            tools.remove(to).await?;
            tools.clone_thin(from, to.volume, Some(&format!("{OWNER_TAG}{}", new.owner))).await?;
            if tools.find(to).await?.is_some_and(|volume| volume.lv_size < disk.size.bytes()) {
                tools.extend(to, disk.size, &[]).await?;
            }
            tools.remove(disk_name).await?;
            tools.rename(to, disk_name.volume).await
        })
    }

    fn discard<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> Done<'a> {
        Box::pin(async move {
            self.0.tools.remove(Name { volume: &beside(disk, id), ..name_of(disk)? }).await
        })
    }
}

fn volume_of(disk: &Volume, checkpoint: &str) -> String {
    beside(disk, format!("{MARK_PREFIX}{checkpoint}"))
}

impl Marks for ThinStorage {
    fn marks<'a>(&'a self, disk: &'a Volume) -> Done<'a, Vec<String>> {
        Box::pin(async {
            let group = name_of(disk)?.group;
            let prefix = volume_of(disk, "");
            let in_group =
                self.0.tools.health().await?.into_iter().filter(|volume| volume.vg_name == group);
            Ok(in_group
                .filter_map(|volume| Some(volume.lv_name.strip_prefix(&prefix)?.to_owned()))
                .collect())
        })
    }

    fn mark<'a>(&'a self, disk: &'a Volume, name: &'a str) -> Done<'a> {
        Box::pin(async {
            self.check_room(name_of(disk)?, MiB(1)).await?;
            self.0.tools.clone_thin(name_of(disk)?, &volume_of(disk, name), None).await
        })
    }

    fn open_mark<'a>(&'a self, disk: &'a Volume, name: &'a str) -> Done<'a, std::path::PathBuf> {
        Box::pin(async {
            let name = Name { volume: &volume_of(disk, name), ..name_of(disk)? };
            self.0.tools.set_active(name, true).await.map(|()| format!("/dev/{name}").into())
        })
    }

    fn close_mark<'a>(&'a self, disk: &'a Volume, name: &'a str) -> Done<'a> {
        Box::pin(async {
            let name = Name { volume: &volume_of(disk, name), ..name_of(disk)? };
            self.0.tools.set_active(name, false).await
        })
    }

    fn changes<'a>(
        &'a self,
        disk: &'a Volume,
        names: [&'a str; 2],
    ) -> Done<'a, Vec<std::ops::Range<u64>>> {
        Box::pin(async move {
            let disk_name = name_of(disk)?;
            let mut ids = [0; 2];
            for (id, checkpoint) in ids.iter_mut().zip(names) {
                let name = Name { volume: &volume_of(disk, checkpoint), ..disk_name };
                let index = disk.index;
                let place = format!("volume {name}");
                let found = self.0.tools.find(name).await?;
                *id = found.ok_or(StorageError::SnapshotMissing { index, place })?.thin_id;
            }
            self.0.tools.delta(disk_name.group, ids).await
        })
    }

    fn unmark<'a>(&'a self, disk: &'a Volume, name: &'a str) -> Done<'a> {
        Box::pin(async {
            self.0.tools.remove(Name { volume: &volume_of(disk, name), ..name_of(disk)? }).await
        })
    }
}
