//! The node call that fills the disk of a clone from a disk that the same node can read.

use serde::{Deserialize, Serialize};

use crate::config::Volume;
use crate::ids::SnapshotUuid;
use crate::names::InstanceName;
use crate::units::MiB;

/// Which content of a volume is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DiskVersion {
    /// The disk itself. No guest may use it.
    Current,
    /// A user snapshot of the disk.
    Snapshot(SnapshotUuid),
    /// The volume is a temporary snapshot from an [`InstanceCapture`](super::InstanceCapture).
    Captured,
}

/// What a disk holds before it is overwritten with a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TargetContent {
    /// It reads as zeros, so holes need not be written.
    Zeros,
    /// It may hold anything.
    Unknown,
    /// It holds another version of the same disk. Only the blocks that differ are written, so the
    /// others stay shared with its snapshots.
    EarlierVersion,
}

/// Gives a newly created disk the content of another disk, which does not change. Idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskClone {
    /// The disk that is overwritten.
    pub disk: Volume,
    pub from: Volume,
    pub version: DiskVersion,
    pub action: CloneAction,
}

/// What a [`DiskClone`] does.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum CloneAction {
    /// Shares all blocks (copy-on-write) if the storage can, and answers whether it has.
    Share {
        /// The name of the new instance, as in [`DiskCreate`](super::DiskCreate).
        owner: InstanceName,
    },
    /// Copies a range, flushes it, and reads it back. Both disks stay attached; a
    /// [`DiskOffer`](super::DiskOffer) to no node closes a snapshot.
    Copy { offset: MiB, size: MiB, target: TargetContent },
}
