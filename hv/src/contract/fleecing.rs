//! Image fleecing: point-in-time exports of a running guest's disks, for backups.
//!
//! Before the guest overwrites data, the hypervisor saves the old data in a scratch file. If that
//! fails or hangs, the export breaks and the guest keeps running. The hypervisor also tracks the
//! changes since each checkpoint, until the guest stops or leaves the node.

use std::path::{Path, PathBuf};

use futures_util::future::BoxFuture;
use gantry_model::ids::{DiskUuid, InstanceUuid};

use crate::error::HvError;

/// Which disks to export, and which checkpoints to use.
pub struct FleecingRequest<'a> {
    /// The series that owns the checkpoints. Its older checkpoints are deleted unless in `since`.
    pub series: &'a str,
    /// The name of the new checkpoint.
    pub checkpoint: &'a str,
    /// An empty scratch file, which the hypervisor may replace and remove.
    pub scratch: &'a Path,
    /// Disks that the guest uses, excluding the firmware's disk.
    pub disks: &'a [FleecingDisk],
}

/// One disk to export.
pub struct FleecingDisk {
    /// The disk's UUID, which is also the name of its NBD export.
    pub disk: DiskUuid,
    /// For an incremental backup: the base checkpoint, and the disk's length in bytes at that time.
    pub since: Option<(String, u64)>,
}

/// The NBD exports of the fleecing images.
pub struct FleecingExports {
    /// Where the NBD server listens.
    pub socket: PathBuf,
    /// For each disk, the dirty bitmap of its changes, if they are known. With a bitmap, only the
    /// dirty parts can be read.
    pub bitmaps: Vec<Option<String>>,
    /// If set, reads must not cross a multiple of this size, and allocation status is unreliable.
    pub read_boundary_bytes: Option<u64>,
}

/// Exports point-in-time images of disks that are in use.
pub trait Fleecing: Send + Sync {
    /// Opens the exports. The guest must be quiesced and have none open. Call `close` on failure.
    fn open<'a>(
        &'a self,
        instance: InstanceUuid,
        request: &'a FleecingRequest<'a>,
    ) -> BoxFuture<'a, Result<FleecingExports, HvError>>;

    /// Closes any open exports and keeps the checkpoints. Succeeds if the guest is not running.
    fn close(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<(), HvError>>;
}
