//! What a storage promises whose disks can have snapshots that users keep.
//!
//! - Such a snapshot lasts until it is removed, also while its disk grows or gets another name.
//! - A revert keeps the size of the disk, and all snapshots.
//! - The snapshots of a disk are removed with it.
//! - Every operation can be repeated after a crash.
//!
//! Deliberately absent: reading a snapshot (see [`Snapshot`](crate::Snapshot)), and guests. The
//! caller makes sure that nothing writes to the disk meanwhile.

use std::path::PathBuf;

use futures_util::future::BoxFuture;
use gantry_model::config::Volume;
use gantry_model::ids::SnapshotUuid;
use gantry_model::rpc::calls::DiskCreate;

use crate::error::StorageError;

type Done<'a, T = ()> = BoxFuture<'a, Result<T, StorageError>>;

/// Disks that can have lasting snapshots.
pub trait KeptSnapshots: Send + Sync {
    /// Checks that there is room. If [`KeptSnapshots::take`] would have to copy the disk, this
    /// returns an empty file of its size: once the disk is copied into it, that is the snapshot.
    fn prepare<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> Done<'a, Option<PathBuf>>;

    /// Takes a snapshot that does not exist yet, or was only prepared.
    fn take<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> Done<'a>;

    /// Fails if the snapshot is missing, or there is no room to revert to it.
    fn check<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> Done<'a>;

    /// Gives the disk the content of a snapshot. What the disk has grown by since reads as zeros.
    fn revert<'a>(&'a self, disk: &'a DiskCreate, id: SnapshotUuid) -> Done<'a>;

    /// Removes a snapshot, or what there is of it.
    fn discard<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> Done<'a>;
}
