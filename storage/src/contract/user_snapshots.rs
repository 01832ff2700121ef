//! The optional capability to keep user snapshots of disks and to revert to them.
//!
//! - A user snapshot lasts until it is removed, even if its disk grows or is renamed.
//! - A revert preserves the size of the disk and all its snapshots.
//! - Removing a disk also removes its snapshots.
//! - A disk that shares blocks with another disk or its snapshot is independent: writing to either,
//!   reverting it or removing it does not change the other.
//! - Every operation can be repeated after a crash.
//!
//! The caller must ensure that nothing writes to the disk during an operation, unless that only
//! reads a snapshot.

use std::path::PathBuf;

use futures_util::future::BoxFuture;
use gantry_model::config::Volume;
use gantry_model::ids::SnapshotUuid;
use gantry_model::rpc::calls::DiskCreate;

use crate::error::StorageError;

type StorageFuture<'a, T = ()> = BoxFuture<'a, Result<T, StorageError>>;

/// A backend that supports user snapshots.
pub trait UserSnapshots: Send + Sync {
    /// Checks that there is enough free space. If [`UserSnapshots::take`] would have to copy the
    /// disk, this returns an empty file of the disk's size, or a device of at least that size.
    /// Copying the whole disk into it creates the snapshot.
    fn prepare<'a>(
        &'a self,
        disk: &'a Volume,
        id: SnapshotUuid,
    ) -> StorageFuture<'a, Option<PathBuf>>;

    /// Takes a snapshot that does not exist yet, or was only prepared.
    fn take<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a>;

    /// Fails if the snapshot is missing, or there is not enough free space to revert to it.
    fn check<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a>;

    /// Restores the content of a snapshot. Space that was added since then reads as zeros.
    fn revert<'a>(&'a self, disk: &'a DiskCreate, id: SnapshotUuid) -> StorageFuture<'a>;

    /// Removes a snapshot, even an incomplete one.
    fn discard<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a>;

    /// Returns a device from which a snapshot can be read. It is smaller than the disk if that has
    /// grown since.
    fn open_snapshot<'a>(
        &'a self,
        disk: &'a Volume,
        id: SnapshotUuid,
    ) -> StorageFuture<'a, PathBuf>;

    /// Undoes [`UserSnapshots::open_snapshot`]. Succeeds if the snapshot is closed or missing.
    fn close_snapshot<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a>;

    /// Gives the newly created disk `new` the content of `from`, or of its `snapshot`, by sharing
    /// their blocks (copy-on-write). `new` keeps its size, and the additional space reads as zeros.
    ///
    /// Returns false and changes nothing if these two disks cannot share blocks. After an error or
    /// a crash, `new` may be missing until the operation is repeated.
    fn share<'a>(
        &'a self,
        from: &'a Volume,
        snapshot: Option<SnapshotUuid>,
        new: &'a DiskCreate,
    ) -> StorageFuture<'a, bool>;
}
