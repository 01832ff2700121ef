//! Node calls that disk actors handle.

use serde::{Deserialize, Serialize};

use crate::config::disks::DiskLocation;
use crate::config::{BulkAddress, MirrorRole, StreamCount, Volume};
use crate::ids::{DiskUuid, NodeUuid};
use crate::names::InstanceName;
use crate::units::{MiB, Millis};

/// Creates the storage of a disk at its full size. Idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskCreate {
    pub disk: Volume,
    /// The name of the instance. Backends that support labels show it to the administrator.
    pub owner: InstanceName,
}

/// The result of a [`DiskCreate`] or a [`DiskGrow`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Allocation {
    /// The size of the device, which may have been rounded up.
    pub size: MiB,
    /// Whether the new space reads as zeros. If not, it may hold data of a disk that was removed.
    pub reads_as_zeros: bool,
}

/// Removes the storage of a disk. Idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskRemove {
    pub disk: Volume,
    /// Whether this undoes a [`DiskCreate`], which may never have reached the node. A volume
    /// that the node has not created then stays, even if it has the disk's name.
    pub undoes_creation: bool,
}

/// Copies an image to the start of a disk and flushes it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskWriteImage {
    pub disk: Volume,
    /// The absolute path of the image on the node, or a URL.
    pub image: String,
}

/// Overwrites a range of a disk with zeros and flushes it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskWipe {
    pub disk: Volume,
    pub offset: MiB,
    pub size: MiB,
}

/// Renames the storage of a disk, for example to adopt an existing volume. Idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskRename {
    /// The disk at its new location.
    pub disk: Volume,
    pub from: DiskLocation,
    /// The name of the instance, as in [`DiskCreate`]; `None` if the disk no longer belongs to one.
    pub owner: Option<InstanceName>,
}

/// Grows a disk to the given size. A disk that is already large enough is left unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskGrow {
    /// The disk, with its new size.
    pub disk: Volume,
}

/// Sets the role of this node's replica of a mirrored disk. Idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskSetRole {
    pub disk: Volume,
    pub role: MirrorRole,
    /// Use this replica even if the other one may have newer data, which is then lost.
    pub force: bool,
}

/// Waits until this node's replica of a mirrored disk has caught up with the other replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskAwaitSync {
    pub disk: Volume,
    /// Return the progress after this time, instead of waiting until the sync is complete.
    pub report_after: Option<Millis>,
}

/// Changes this node's replica of a mirrored disk, but not its role. Idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskChangeReplica {
    pub disk: Volume,
    pub change: ReplicaChange,
}

/// What a [`DiskChangeReplica`] does.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ReplicaChange {
    /// Starts the replica if necessary, and connects it to its peer.
    Connect,
    /// Like `Connect`, but fails unless the replica is up to date and can thus be the sync source
    /// for a new replica.
    Verify,
    /// Changes nothing, but fails immediately unless the replica is connected. Only the replica
    /// that the guest wrote to knows whether all writes have arrived, because its peer notices a
    /// failed link seconds later.
    Confirm,
    /// Starts the replica and, unless it is connected, marks it as outdated. An outdated replica is
    /// not used until it has caught up or an operator accepts the data loss.
    Outdate,
    /// Gives the replica new, empty storage, and starts a full sync from its peer.
    Renew {
        /// Distinguishes the new storage from the old storage when the call is repeated.
        mark: uuid::Uuid,
        /// The name of the instance, as in [`DiskCreate`].
        owner: InstanceName,
        /// Whether to keep the old storage until [`ReplicaChange::DropOld`].
        keeps_old: bool,
    },
    /// Resolves a split brain: discards the replica's own writes and syncs from its peer. The
    /// replica must not be in use.
    Discard,
    /// Detaches failed backing storage, so that it can be removed.
    DetachStorage,
    /// Removes the old storage that [`ReplicaChange::Renew`] kept.
    DropOld,
    /// Turns an unmirrored disk into a replica. Its data is the source of the initial sync.
    Adopt { owner: InstanceName },
    /// Turns the replica into an unmirrored disk with the same data.
    Release,
}

/// Activates a disk on this node and returns its path, or deactivates the disk and its replication.
/// Idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskActivate {
    pub disk: Volume,
    pub active: bool,
}

/// Fences a disk on shared storage. Returns when no other node can write to the disk, as far as the
/// storage can guarantee that.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskFence {
    pub disk: Volume,
}

/// Copies a disk to the start of another disk on the same node, and flushes the destination.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskCopy {
    /// The disk that is overwritten.
    pub disk: Volume,
    pub from: Volume,
}

/// Allows one other node to read a disk of this node; `to: None` revokes that. The permission does
/// not survive a daemon restart. Revoking it also closes a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskOffer {
    pub disk: Volume,
    pub version: super::DiskVersion,
    pub to: Option<NodeUuid>,
}

/// Copies a range of a disk that another node offers to the same offset of a local disk, flushes
/// it, and reads it back. Returns the number of bytes that were transferred.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskFetch {
    /// The disk that is overwritten.
    pub disk: Volume,
    pub offset: MiB,
    pub size: MiB,
    pub target: super::TargetContent,
    /// The disk that the source node offers.
    pub from: DiskUuid,
    /// The version of `from` that it offers.
    pub version: super::DiskVersion,
    pub source: NodeUuid,
    pub source_address: BulkAddress,
    /// The most streams to use.
    pub streams: StreamCount,
    /// The deflate level for the transfer, from 1 to 9, or 0 for no compression.
    pub compression: u8,
}

impl DiskWriteImage {
    /// The instance whose actor downloads the image, so that the download can be canceled. Returns
    /// `None` if the image is not downloaded.
    pub(crate) fn downloading_instance(&self) -> Option<crate::ids::InstanceUuid> {
        crate::config::images::is_download(&self.image).then_some(self.disk.instance)
    }
}
