//! User snapshots of `plain` and `drbd` disks: full copies in logical volumes of their own.
//!
//! LVM's copy-on-write snapshots need as much space if they must never overflow. They would also
//! multiply each write of the guest by their number, for as long as they exist.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use futures_util::future::BoxFuture;
use gantry_host::BulkWriter;
use gantry_model::config::Volume;
use gantry_model::ids::SnapshotUuid;
use gantry_model::rpc::calls::{DiskCreate, TargetContent};
use gantry_model::units::MiB;

use super::tools::VolumeName;
use super::{LvmStorage, name_of};
use crate::content::transfer::copy_range;
use crate::content::{attach, io_error, open, with_device};
use crate::contract::Storage;
use crate::contract::user_snapshots::UserSnapshots;
use crate::error::StorageError;

type StorageFuture<'a, T = ()> = BoxFuture<'a, Result<T, StorageError>>;

const SNAPSHOT_TAG: &str = "gantry+snapshot";

/// A backend whose disks have their data in a logical volume of the node. That gives it snapshots.
pub(crate) trait OnLogicalVolumes: Storage {
    fn lvm(&self) -> &LvmStorage;
}

impl OnLogicalVolumes for LvmStorage {
    fn lvm(&self) -> &LvmStorage {
        self
    }
}

fn snapshot_volume(disk: &Volume, id: SnapshotUuid) -> Result<Volume, StorageError> {
    disk.snapshot_volume(id).ok_or(StorageError::NoSnapshots(disk.template()))
}

fn measure(mut device: &File) -> io::Result<u64> {
    let size_bytes = device.seek(SeekFrom::End(0))?;
    device.rewind().map(|()| size_bytes)
}

/// Copies the disk, and zeroes the rest of the snapshot's volume.
fn capture(disk: &Path, snapshot: &Path) -> io::Result<()> {
    let size_bytes = measure(&File::open(snapshot)?)?;
    copy_range(disk, snapshot, 0..size_bytes, TargetContent::Unknown)
}

/// Writes only the blocks that differ, because DRBD sends each write to the other node.
fn restore(snapshot: &Path, disk: &File) -> io::Result<()> {
    let content = File::open(snapshot)?.chain(io::repeat(0));
    BulkWriter::new(disk).update(0..measure(disk)?, content)?;
    disk.sync_all()
}

impl LvmStorage {
    /// Creates the volume for a snapshot unless it exists, and returns its device. It is at least
    /// as large as the disk's data volume, all of which the guest may see.
    async fn create_snapshot_volume(
        &self,
        disk: &Volume,
        id: SnapshotUuid,
    ) -> Result<PathBuf, StorageError> {
        let data = disk.data_volume().ok_or(StorageError::NoSnapshots(disk.template()))?;
        let size = MiB(self.require_volume(&data).await?.lv_size.div_ceil(MiB(1).bytes()));
        let volume = Volume { size, ..snapshot_volume(disk, id)? };
        if self.tools.find(name_of(&volume)?).await?.is_none() {
            let created = self.run_lvcreate(&volume, SNAPSHOT_TAG.to_owned()).await;
            self.set_cached_pools(None);
            created?;
        }
        attach(self, &volume).await
    }

    async fn open_snapshot_volume(
        &self,
        disk: &Volume,
        id: SnapshotUuid,
    ) -> Result<PathBuf, StorageError> {
        let volume = snapshot_volume(disk, id)?;
        let name = name_of(&volume)?;
        let found = self.tools.find(name).await?;
        let Some(found) = found.filter(|found| found.lv_health_status != "partial") else {
            let location = format!("volume {name}");
            return Err(StorageError::SnapshotMissing { index: disk.index, location });
        };
        if !found.lv_active {
            self.tools.activate(name).await?;
        }
        Ok(PathBuf::from(format!("/dev/{name}")))
    }

    /// Removes the volumes of all snapshots of a disk, thin or not.
    pub(crate) async fn remove_snapshots(&self, disk: &Volume) -> Result<(), StorageError> {
        let group = disk.location.pool();
        let prefix = disk.snapshot_volume_name("");
        for volume in self.tools.list_volumes_with_health().await? {
            if volume.vg_name == group && volume.lv_name.starts_with(&prefix) {
                self.tools.remove(VolumeName { group, volume: &volume.lv_name }).await?;
            }
        }
        Ok(())
    }
}

impl<S: OnLogicalVolumes> UserSnapshots for S {
    fn prepare<'a>(
        &'a self,
        disk: &'a Volume,
        id: SnapshotUuid,
    ) -> StorageFuture<'a, Option<PathBuf>> {
        Box::pin(async move {
            let snapshot = self.lvm().create_snapshot_volume(disk, id).await?;
            let path = snapshot.clone();
            let disk_bytes = disk.size.bytes();
            // The copy ends with the disk. Behind it lie the data of removed disks, which a revert
            // would give to the guest once its disk has grown.
            let zero_padding = move || {
                let volume = open(&path)?;
                measure(&volume)
                    .and_then(|end| BulkWriter::new(&volume).zero(disk_bytes..end))
                    .and_then(|()| volume.sync_all())
                    .map_err(io_error("wipe", &path))
            };
            crate::content::run(&*self.lvm().blocking, "prepare a snapshot", zero_padding).await?;
            Ok(Some(snapshot))
        })
    }

    fn take<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move {
            let snapshot = self.lvm().create_snapshot_volume(disk, id).await?;
            let copy = move |device: &Path| {
                capture(device, &snapshot).map_err(io_error("copy a disk to", &snapshot))
            };
            with_device(&*self.lvm().blocking, self, disk, "take a snapshot", copy).await
        })
    }

    fn check<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move {
            self.lvm().open_snapshot_volume(disk, id).await?;
            let location = disk.location.to_string();
            match self.find(disk).await? {
                None => Err(StorageError::NotFound { disk: disk.uuid, location }),
                Some(found) if found.in_use => Err(StorageError::InUse { name: location }),
                Some(_) => Ok(()),
            }
        })
    }

    fn revert<'a>(&'a self, new: &'a DiskCreate, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move {
            let snapshot = self.lvm().open_snapshot_volume(&new.disk, id).await?;
            let write = move |device: &Path| {
                restore(&snapshot, &open(device)?).map_err(io_error("revert", device))
            };
            with_device(&*self.lvm().blocking, self, &new.disk, "revert a disk", write).await
        })
    }

    fn discard<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move {
            let removed = self.lvm().tools.remove(name_of(&snapshot_volume(disk, id)?)?).await;
            self.lvm().set_cached_pools(None);
            removed
        })
    }

    fn open_snapshot<'a>(
        &'a self,
        disk: &'a Volume,
        id: SnapshotUuid,
    ) -> StorageFuture<'a, PathBuf> {
        Box::pin(self.lvm().open_snapshot_volume(disk, id))
    }

    /// The volume stays active, like that of a disk.
    fn close_snapshot<'a>(&'a self, _disk: &'a Volume, _id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async { Ok(()) })
    }

    fn share<'a>(
        &'a self,
        _from: &'a Volume,
        _snapshot: Option<SnapshotUuid>,
        _new: &'a DiskCreate,
    ) -> StorageFuture<'a, bool> {
        Box::pin(async { Ok(false) })
    }
}
