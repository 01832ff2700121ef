//! Snapshots, reverts and clones.
//!
//! ZFS rolls back only to the newest snapshot, and destroys no volume whose snapshots have clones.
//! So a revert replaces the volume with a clone of the snapshot, and a volume that still has
//! snapshots is *retired* instead of destroyed: it is renamed, and goes with its last snapshot.
//!
//! | name | what it is |
//! | --- | --- |
//! | `DISK` | the volume of a disk |
//! | `DISK.retired.GUID` | an earlier one |
//! | `DISK@SNAPSHOT`, `DISK.retired.GUID@SNAPSHOT` | a user snapshot |
//! | `DISK.open.SNAPSHOT` | a clone through which that is read |
//! | `DISK.reverted` | the clone that is about to replace the volume |

use std::collections::BTreeSet;
use std::path::PathBuf;

use gantry_model::config::Volume;
use gantry_model::ids::{DiskUuid, SnapshotUuid};
use gantry_model::rpc::calls::DiskCreate;
use gantry_model::units::MiB;

use super::tools::Dataset;
use super::{StorageFuture, ZfsDisk, ZfsStorage, parent_in};
use crate::contract::grow::Grow;
use crate::contract::snapshot::Snapshot;
use crate::contract::user_snapshots::UserSnapshots;
use crate::contract::{Storage, check_min_size};
use crate::error::StorageError;

const RETIRED: &str = ".retired.";
const OPEN: &str = ".open.";
const REVERTED: &str = ".reverted";

/// Whether a volume is removed with a disk, or without anybody's help.
pub(super) fn is_internal(volume: &str) -> bool {
    volume.contains(RETIRED) || volume.contains(OPEN) || volume.ends_with(REVERTED)
}

/// The retired volumes that have no snapshot left.
fn find_unused(all: &[Dataset]) -> Vec<&str> {
    let snapshots = all.iter().map(Dataset::split).filter(|(_, snapshot)| snapshot.is_some());
    let needed: BTreeSet<&str> = snapshots.map(|(volume, _)| volume).collect();
    let volumes = all.iter().map(|dataset| dataset.split().0);
    volumes.filter(|volume| volume.contains(RETIRED) && !needed.contains(volume)).collect()
}

impl ZfsDisk<'_> {
    /// Whether `dataset` is one of this disk's volumes, or a snapshot of one.
    fn owns(&self, dataset: &Dataset) -> bool {
        let suffix = dataset.split().0.strip_prefix(&self.volume);
        suffix.is_some_and(|suffix| suffix.is_empty() || suffix.starts_with('.'))
    }

    fn reader(&self, id: SnapshotUuid) -> String {
        format!("{}{OPEN}{id}", self.volume)
    }
}

impl ZfsStorage {
    /// Lists all of Gantry's volumes and snapshots in a pool, oldest first.
    async fn list_all(&self, pool: &str) -> Result<Vec<Dataset>, StorageError> {
        match self.tools.list("volume,snapshot", "2", &parent_in(pool)).await? {
            Some(all) => Ok(all),
            None => self.require_pool(pool).await.map(|_| Vec::new()),
        }
    }

    async fn find_snapshot(
        &self,
        disk: &ZfsDisk<'_>,
        id: SnapshotUuid,
    ) -> Result<Option<Dataset>, StorageError> {
        let id = id.to_string();
        let mut all = self.list_all(disk.pool).await?.into_iter();
        Ok(all.find(|found| disk.owns(found) && found.split().1 == Some(&id) && !found.is_deferred))
    }

    async fn require_snapshot(
        &self,
        volume: &Volume,
        id: SnapshotUuid,
    ) -> Result<Dataset, StorageError> {
        let disk = ZfsDisk::new(volume)?;
        self.find_snapshot(&disk, id).await?.ok_or_else(|| StorageError::SnapshotMissing {
            index: volume.index,
            location: format!("snapshot {}@{id}", disk.volume),
        })
    }

    /// Destroys the retired volumes that nothing needs. Each may have been the last clone of a
    /// snapshot of another one.
    async fn destroy_unused(&self, pool: &str) -> Result<(), StorageError> {
        loop {
            let all = self.list_all(pool).await?;
            let unused = find_unused(&all);
            if unused.is_empty() {
                return Ok(());
            }
            for volume in unused {
                // The volume may be another disk's, and the next removal tries again.
                if let Err(error) = self.tools.destroy_volume(volume).await {
                    tracing::warn!(%error, "an unused volume keeps its space");
                    return Ok(());
                }
            }
        }
    }

    /// Frees the name of a disk's volume. Its snapshots stay.
    async fn retire(&self, disk: &ZfsDisk<'_>) -> Result<(), StorageError> {
        let own = self.tools.list("volume,snapshot", "1", &disk.volume).await?.unwrap_or_default();
        let (snapshots, volumes): (Vec<_>, Vec<_>) =
            own.iter().partition(|dataset| dataset.split().1.is_some());
        let Some(volume) = volumes.first() else { return Ok(()) };
        let Some(newest) = snapshots.last() else {
            return self.tools.destroy_volume(&disk.volume).await;
        };
        self.check_unclaimed(disk).await?;
        let retired = format!("{}{RETIRED}{:x}", disk.volume, volume.guid);
        self.tools.rename(&disk.volume, &retired).await?;
        let newest = newest.name.replacen(&disk.volume, &retired, 1);
        if let Err(error) = self.tools.roll_back(&newest).await {
            tracing::warn!(%error, "a replaced volume keeps the space of its last writes");
        }
        Ok(())
    }

    /// Removes a disk with all its snapshots, also those that other programs have taken.
    pub(super) async fn remove_versions(&self, disk: &ZfsDisk<'_>) -> Result<(), StorageError> {
        self.check_unclaimed(disk).await?;
        let _changing = self.versions_lock.lock().await;
        for dataset in self.list_all(disk.pool).await?.iter().filter(|found| disk.owns(found)) {
            match dataset.split() {
                (_, Some(_)) => self.tools.destroy_snapshot(&dataset.name).await?,
                (volume, None) if volume != disk.volume && !volume.contains(RETIRED) => {
                    self.tools.destroy_volume(volume).await?;
                }
                (_, None) => {}
            }
        }
        self.retire(disk).await?;
        self.destroy_unused(disk.pool).await
    }

    /// Creates the volume `new` with the present content of `from`.
    async fn clone_present(&self, from: &ZfsDisk<'_>, new: &Volume) -> Result<(), StorageError> {
        let snapshot = format!("{}@clone.{}", from.volume, new.uuid);
        self.tools.destroy_snapshot(&snapshot).await?;
        self.tools.snapshot(&snapshot).await?;
        let cloned = self.tools.clone(&snapshot, &ZfsDisk::new(new)?.volume).await;
        cloned.and(self.tools.destroy_snapshot(&snapshot).await)
    }
}

impl Snapshot for ZfsStorage {
    fn snapshot<'a>(&'a self, disk: &'a Volume, id: DiskUuid) -> StorageFuture<'a, Volume> {
        Box::pin(async move {
            let copy = disk.snapshot(id).ok_or(StorageError::NoSnapshots(disk.template()))?;
            if self.find(&copy).await?.is_none() {
                check_min_size(disk, self.query_size(disk).await?)?;
                self.clone_present(&ZfsDisk::new(disk)?, &copy).await?;
            }
            Ok(copy)
        })
    }
}

impl UserSnapshots for ZfsStorage {
    /// After a snapshot every write takes new space, so a full pool is refused.
    fn prepare<'a>(
        &'a self,
        disk: &'a Volume,
        _id: SnapshotUuid,
    ) -> StorageFuture<'a, Option<PathBuf>> {
        Box::pin(async { self.check_space(&ZfsDisk::new(disk)?, MiB(1)).await.map(|_| None) })
    }

    fn take<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move {
            self.tools.snapshot(&format!("{}@{id}", ZfsDisk::new(disk)?.volume)).await
        })
    }

    fn check<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move {
            self.require_snapshot(disk, id).await?;
            let disk = ZfsDisk::new(disk)?;
            self.check_space(&disk, MiB(1)).await?;
            self.check_unclaimed(&disk).await
        })
    }

    fn revert<'a>(&'a self, new: &'a DiskCreate, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move {
            let disk = ZfsDisk::new(&new.disk)?;
            let _changing = self.versions_lock.lock().await;
            let snapshot = self.require_snapshot(&new.disk, id).await?;
            let reverted = format!("{}{REVERTED}", disk.volume);
            self.tools.destroy_volume(&reverted).await?;
            self.tools.clone(&snapshot.name, &reverted).await?;
            if snapshot.size_bytes < new.disk.size.bytes() {
                self.tools.resize(&reverted, new.disk.size.bytes()).await?;
            }
            self.retire(&disk).await?;
            self.tools.rename(&reverted, &disk.volume).await?;
            self.destroy_unused(disk.pool).await
        })
    }

    fn discard<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move {
            let disk = ZfsDisk::new(disk)?;
            let _changing = self.versions_lock.lock().await;
            let Some(snapshot) = self.find_snapshot(&disk, id).await? else { return Ok(()) };
            self.tools.destroy_volume(&disk.reader(id)).await?;
            self.tools.destroy_snapshot(&snapshot.name).await?;
            self.destroy_unused(disk.pool).await
        })
    }

    fn open_snapshot<'a>(
        &'a self,
        disk: &'a Volume,
        id: SnapshotUuid,
    ) -> StorageFuture<'a, PathBuf> {
        Box::pin(async move {
            let reader = ZfsDisk::new(disk)?.reader(id);
            if self.tools.list("volume", "0", &reader).await?.is_none() {
                let snapshot = self.require_snapshot(disk, id).await?;
                self.tools.clone(&snapshot.name, &reader).await?;
            }
            self.tools.await_device(&reader).await
        })
    }

    fn close_snapshot<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move { self.tools.destroy_volume(&ZfsDisk::new(disk)?.reader(id)).await })
    }

    fn share<'a>(
        &'a self,
        from: &'a Volume,
        snapshot: Option<SnapshotUuid>,
        new: &'a DiskCreate,
    ) -> StorageFuture<'a, bool> {
        Box::pin(async move {
            let source = ZfsDisk::new(from)?;
            let target = ZfsDisk::new(&new.disk)?;
            // A clone in another file system would keep its origin's key, and escape its cleanup.
            if source.pool != target.pool {
                return Ok(false);
            }
            self.tools.destroy_volume(&target.volume).await?;
            match snapshot {
                Some(id) => {
                    let snapshot = self.require_snapshot(from, id).await?;
                    self.tools.clone(&snapshot.name, &target.volume).await?;
                }
                None => self.clone_present(&source, &new.disk).await?,
            }
            self.grow(&new.disk).await.map(|_| true)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retired_volume_stays_as_long_as_it_has_a_snapshot() {
        let names = ["a", "a.retired.1", "a.retired.1@s", "a.retired.2", "b"];
        let dataset = |name: &str| Dataset {
            name: format!("tank/gantry/{name}"),
            size_bytes: 0,
            guid: 0,
            is_deferred: true,
        };
        assert_eq!(find_unused(&names.map(dataset)), ["tank/gantry/a.retired.2"]);
    }
}
