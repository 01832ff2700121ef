//! Live block copy, and quiescing of guests.
//!
//! 1. The copies start and catch up. From then on they mirror the guest's writes with a small lag.
//! 2. The guest is quiesced, and the remaining writes are copied. Only now may the configuration
//!    refer to the copies, because after a crash the guest can start from either set of disks.
//! 3. The guest switches to the copies, or the copies are finished and no longer change.
//!
//! A failed copy never affects the guest's own disks.

use std::path::PathBuf;

use futures_util::future::BoxFuture;
use gantry_model::config::Volume;
use gantry_model::ids::{DiskUuid, InstanceUuid};
use uuid::Uuid;

use crate::contract::Device;
use crate::contract::migration::{Endpoint, MigrationChannel, Progress};
use crate::error::HvError;

type HvFuture<'a, T = ()> = BoxFuture<'a, Result<T, HvError>>;

/// One disk to copy.
pub struct DiskCopy<'a> {
    /// The guest's disk to copy from.
    pub from: DiskUuid,
    /// Identifies the copy: the UUID of the new disk, or any other unique value.
    pub id: Uuid,
    /// The destination, which must have exactly the size that the guest sees.
    pub target: CopyTarget<'a>,
    /// Set if a remote target holds this checkpoint of the running guest. [`LiveCopy::begin`] then
    /// copies the later changes before it returns, and nothing else.
    pub since: Option<crate::changes::Checkpoint>,
}

/// Where a copy is written.
pub enum CopyTarget<'a> {
    /// A disk that is attached to this node, and that the guest can switch to.
    Disk(&'a Volume, Device),
    /// An empty file, which stays sparse.
    File(PathBuf),
    /// A block device with any content. It may be larger than the disk.
    Device(PathBuf),
    /// The disk with the copy's id, exported by [`LiveCopy::export`] on another node.
    Remote(&'a dyn MigrationChannel),
}

/// Copies disks that are in use. All methods are idempotent.
pub trait LiveCopy: Send + Sync {
    /// Starts these copies, and abandons any others.
    fn begin<'a>(&'a self, instance: InstanceUuid, copies: &'a [DiskCopy<'a>]) -> HvFuture<'a>;

    /// Returns `None` once all copies have caught up. Fails if a copy has failed or none exists.
    fn progress(&self, instance: InstanceUuid) -> HvFuture<'_, Option<Progress>>;

    /// The size of a disk as the guest sees it, in bytes. Only this much is copied.
    fn length(&self, instance: InstanceUuid, disk: DiskUuid) -> HvFuture<'_, u64>;

    /// Finishes the copies of a quiesced guest. On success, they are complete and flushed.
    fn finish(&self, instance: InstanceUuid) -> HvFuture<'_>;

    /// Replaces the disks of a quiesced guest with their copies, and closes the old disks.
    fn switch<'a>(
        &'a self,
        instance: InstanceUuid,
        disks: &'a [(DiskUuid, Volume)],
    ) -> HvFuture<'a>;

    /// Cancels and closes all copies. Succeeds if the guest is not running.
    ///
    /// If the guest was quiesced for a switch, the configuration may already refer to the copies,
    /// so the guest must not write to its old disks. Such copies are canceled only if they are
    /// listed in `unwanted`.
    fn abandon<'a>(&'a self, instance: InstanceUuid, unwanted: &'a [Uuid]) -> HvFuture<'a>;

    /// Exports the disks of an incoming guest, so that the source node can write to them.
    fn export(&self, instance: InstanceUuid) -> HvFuture<'_, Endpoint>;

    /// Ends the export. Fails unless the guest's memory has arrived, so that it can be resumed.
    fn end_export(&self, instance: InstanceUuid) -> HvFuture<'_>;
}

/// The result of freezing the file systems of a quiesced guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Freeze {
    /// No freeze was requested, or the guest has no agent channel.
    NotTried,
    /// The file systems are flushed and frozen.
    Frozen,
    /// The agent did not answer, refused, or was frozen by another program, as the text says.
    Failed(String),
}

/// Why a guest is quiesced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuiesceReason {
    /// For a snapshot. The guest agent, if there is one, freezes the file systems first.
    Snapshot,
    /// Like `Snapshot`, without a freeze: the guest would continue from its memory frozen.
    SnapshotWithMemory,
    /// To compare the disks with their copies. Fails unless the copies are complete.
    Comparison,
    /// To switch to the copies of the disks. Fails unless the copies are complete.
    Switch,
}

/// Briefly stops guests from writing.
pub trait Quiesce: Send + Sync {
    /// Pauses a guest and waits until all its writes have reached its disks. The guest stays
    /// quiesced across daemon restarts.
    fn quiesce(&self, instance: InstanceUuid, reason: QuiesceReason) -> HvFuture<'_, Freeze>;

    /// Ends the quiescing. A guest that was paused before stays paused. Succeeds if the guest is
    /// not quiesced or not running.
    fn release(&self, instance: InstanceUuid) -> HvFuture<'_>;
}
