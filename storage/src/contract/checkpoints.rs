//! Changed-block tracking for incremental backups.
//!
//! - A checkpoint is a snapshot that lasts from one backup to the next. It does not appear in the
//!   configuration.
//! - Removing a disk also removes its checkpoints.
//! - Every range that [`DiskCheckpoints::changed_ranges`] omits is identical in both checkpoints,
//!   no matter what happened to the disk in between.

use std::ops::Range;
use std::path::PathBuf;

use futures_util::future::BoxFuture;
use gantry_model::config::Volume;

use crate::error::StorageError;

type StorageFuture<'a, T = ()> = BoxFuture<'a, Result<T, StorageError>>;

/// The name prefix that distinguishes checkpoints from other snapshots.
pub(crate) const CHECKPOINT_PREFIX: &str = "backup-";

/// A backend whose disks can have checkpoints. Their names consist of letters, digits and hyphens.
pub trait DiskCheckpoints: Send + Sync {
    /// Lists the names of a disk's checkpoints.
    fn list_checkpoints<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a, Vec<String>>;

    /// Creates a checkpoint, which must not exist yet. A guest may be writing to the disk.
    fn create_checkpoint<'a>(&'a self, disk: &'a Volume, name: &'a str) -> StorageFuture<'a>;

    /// Returns a device from which the checkpoint can be read.
    fn open_checkpoint<'a>(&'a self, disk: &'a Volume, name: &'a str)
    -> StorageFuture<'a, PathBuf>;

    /// Removes the checkpoint's device, if it exists.
    fn close_checkpoint<'a>(&'a self, disk: &'a Volume, name: &'a str) -> StorageFuture<'a>;

    /// Returns the byte ranges that may differ between two checkpoints, in ascending order. The
    /// older checkpoint comes first in `names`.
    fn changed_ranges<'a>(
        &'a self,
        disk: &'a Volume,
        names: [&'a str; 2],
    ) -> StorageFuture<'a, Vec<Range<u64>>>;

    /// Removes an existing checkpoint.
    fn remove_checkpoint<'a>(&'a self, disk: &'a Volume, name: &'a str) -> StorageFuture<'a>;
}
