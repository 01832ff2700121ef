//! The optional capability to take temporary snapshots of disks.
//!
//! - A snapshot has the content of its disk at one point in time, even if a guest is writing.
//! - It stays valid no matter how much of the disk is overwritten afterwards.
//! - It is a volume, so it can be found, attached, copied and removed like a disk. Remove it before
//!   growing or removing its disk.

use futures_util::future::BoxFuture;
use gantry_model::config::Volume;
use gantry_model::ids::DiskUuid;

use crate::error::StorageError;

/// A backend that can take temporary snapshots.
pub trait Snapshot: Send + Sync {
    /// Creates the volume that [`Volume::snapshot`] describes. A second call with the same `id`
    /// returns the existing snapshot, so it is safe to retry after a crash.
    ///
    /// # Errors
    /// Fails if the disk does not exist (`NotFound`) or there is not enough free space.
    fn snapshot<'a>(
        &'a self,
        disk: &'a Volume,
        id: DiskUuid,
    ) -> BoxFuture<'a, Result<Volume, StorageError>>;
}
