//! Classic (copy-on-write) LVM snapshots. Thin snapshots are in `thin.rs`.

use futures_util::future::BoxFuture;
use gantry_model::config::Volume;
use gantry_model::ids::DiskUuid;
use gantry_model::units::MiB;

use super::{LvmStorage, name_of};
use crate::contract::snapshot::Snapshot;
use crate::error::StorageError;

impl Snapshot for LvmStorage {
    fn snapshot<'a>(
        &'a self,
        disk: &'a Volume,
        id: DiskUuid,
    ) -> BoxFuture<'a, Result<Volume, StorageError>> {
        Box::pin(async move {
            let origin = name_of(disk)?;
            let snapshot = disk.snapshot(id).ok_or(StorageError::NoSnapshots(disk.template()))?;
            let name = name_of(&snapshot)?;
            match self.tools.find(name).await? {
                Some(found) if found.origin == origin.volume => return Ok(snapshot),
                // LVM starts by creating an ordinary volume. It was interrupted after that step.
                Some(found) if found.origin.is_empty() => self.tools.remove(name).await?,
                Some(_) | None => {}
            }
            let size = cow_size(MiB::from_bytes_floor(self.require_volume(disk).await?.lv_size));
            self.tools.activate(origin).await?;
            let taken = self.tools.snapshot(origin, name.volume, size).await;
            self.set_cached_pools(None);
            taken.map(|()| snapshot)
        })
    }
}

/// A snapshot that overflows is lost, so it gets space for the whole origin and for its exception
/// tables, which take 16 bytes per 4 KiB chunk. LVM reduces a size that is larger than it can use.
fn cow_size(origin: MiB) -> MiB {
    MiB(origin.0 + origin.0 / 32 + 1)
}
