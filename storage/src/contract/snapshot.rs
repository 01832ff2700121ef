//! What a storage promises that can take snapshots of disks.
//!
//! - A snapshot has the content that its disk had at one moment, even if a guest is writing.
//! - It stays valid however much of the disk is overwritten afterwards.
//! - It is a volume: it is found, attached, copied and removed like a disk. Remove it before its
//!   disk grows or is removed.

use futures_util::future::BoxFuture;
use gantry_model::config::Volume;
use gantry_model::ids::DiskUuid;

use crate::error::StorageError;

/// Disks that can have snapshots.
pub trait Snapshot: Send + Sync {
    /// Takes [`Volume::snapshot`] of `disk`. Repeated with the same `id`, it returns the first one,
    /// so it is safe to call again after a crash.
    ///
    /// # Errors
    /// When the disk does not exist or there is not enough free space.
    fn snapshot<'a>(
        &'a self,
        disk: &'a Volume,
        id: DiskUuid,
    ) -> BoxFuture<'a, Result<Volume, StorageError>>;
}
