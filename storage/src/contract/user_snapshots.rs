//! The optional capability to keep user snapshots of disks and to revert to them.
//!
//! - A user snapshot lasts until it is removed, even if its disk grows or is renamed.
//! - A revert preserves the size of the disk and all its snapshots.
//! - Removing a disk also removes its snapshots.
//! - Every operation can be repeated after a crash.
//!
//! User snapshots cannot be read; [`Snapshot`](crate::Snapshot) provides readable ones. The caller
//! must ensure that nothing writes to the disk during an operation.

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
    /// disk, this returns an empty file of the disk's size. Copying the disk into that file creates
    /// the snapshot.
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
}
