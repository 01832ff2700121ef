//! Image fleecing: point-in-time exports of a running guest's disks, for backups.
//!
//! Before the guest overwrites data, the hypervisor saves the old data in a scratch file. If that
//! fails or hangs, the export breaks and the guest keeps running. The hypervisor also tracks the
//! [changes](crate::changes) since each checkpoint.

use std::path::{Path, PathBuf};

use futures_util::future::BoxFuture;
use gantry_model::config::change_tracking::WriteMark;
use gantry_model::ids::{DiskUuid, InstanceUuid};

use crate::changes::{ChangeRecord, Changes, CheckpointRequest};
use crate::error::HvError;

/// Which disks to export, and which checkpoints to use.
pub struct FleecingRequest<'a> {
    /// The checkpoint to create on each disk.
    pub checkpoint: &'a CheckpointRequest,
    /// An empty scratch file, which the hypervisor may replace and remove.
    pub scratch: &'a Path,
    /// Disks that the guest uses, excluding the firmware's disk.
    pub disks: &'a [FleecingDisk],
}

/// One disk to export.
pub struct FleecingDisk {
    /// The disk's UUID, which is also the name of its NBD export.
    pub disk: DiskUuid,
    /// What the log knows of its writers. Without that, its changes are not tracked.
    pub mark: Option<WriteMark>,
    /// Its path, if it is a file.
    pub file: Option<PathBuf>,
}

/// The NBD exports of the fleecing images.
pub struct FleecingExports {
    /// Where the NBD server listens.
    pub socket: PathBuf,
    /// For each disk, its changes since the base of the checkpoint, if they are known.
    pub changes: Vec<Option<DirtyExport>>,
    /// If set, reads must not cross a multiple of this size, and allocation status is unreliable.
    pub read_boundary_bytes: Option<u64>,
}

/// The changes of a disk, in two parts.
pub struct DirtyExport {
    /// Those of earlier runs of the guest.
    pub earlier: Changes,
    /// The dirty bitmap of the disk's export that has those of this run.
    pub bitmap: String,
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

    /// Continues a closed record from the node that this guest has migrated from. `file` is the
    /// disk's path, if it is a file. Fails unless the guest's writes since its arrival are known.
    fn continue_changes(
        &self,
        instance: InstanceUuid,
        disk: DiskUuid,
        file: Option<PathBuf>,
        record: ChangeRecord,
    ) -> BoxFuture<'_, Result<(), HvError>>;
}
