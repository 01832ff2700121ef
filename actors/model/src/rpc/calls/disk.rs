//! Calls to disk actors.

use serde::{Deserialize, Serialize};

use crate::config::disks::DiskLocation;
use crate::config::{MirrorRole, Volume};
use crate::ids::{DiskUuid, NodeUuid};
use crate::names::InstanceName;
use crate::units::{MiB, Millis};

/// Makes the storage of a disk, of full size. Done again, it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskCreate {
    pub disk: Volume,
    /// The name of its instance. Storage that can label a disk shows it to the administrator.
    pub owner: InstanceName,
}

/// What a storage has made of a [`DiskCreate`] or a [`DiskGrow`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Allocation {
    /// The size of the device, which may have been rounded up.
    pub size: MiB,
    /// Whether the new space reads as zeros. If not, it may hold data of a disk that was removed.
    pub reads_as_zeros: bool,
}

/// Removes the storage of a disk. Done again, it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskRemove {
    pub disk: Volume,
}

/// Copies an image to the start of a disk and flushes it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskWriteImage {
    pub disk: Volume,
    /// Absolute path of the image on that node.
    pub image: String,
}

/// Overwrites a part of a disk with zeros and flushes it (D59).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskWipe {
    pub disk: Volume,
    /// Where the part begins.
    pub offset: MiB,
    pub size: MiB,
}

/// Gives the storage of a disk another name: so a volume that exists becomes a disk of an instance.
/// Done again, it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskRename {
    /// The disk at its new place.
    pub disk: Volume,
    pub from: DiskLocation,
    /// The name of its instance, as in [`DiskCreate`]; none if it belongs to none any more.
    pub owner: Option<InstanceName>,
}

/// Makes a disk as large as it says here. A disk that is large enough stays as it is.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskGrow {
    /// The disk, with its new size.
    pub disk: Volume,
}

/// Gives the replica of a mirrored disk on this node a role. Done again, it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskSetRole {
    pub disk: Volume,
    pub role: MirrorRole,
    /// To be used here although the other replica may have what this one lacks, which is lost then.
    pub force: bool,
}

/// Waits until the replica of a mirrored disk on this node has all that the other one has.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskAwaitSync {
    pub disk: Volume,
    /// Answer with the progress after this time, instead of waiting for the end.
    pub report_after: Option<Millis>,
}

/// Changes the replica of a mirrored disk on this node, but not its role. Done again, it changes
/// nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskChangeReplica {
    pub disk: Volume,
    pub change: ReplicaChange,
}

/// What happens to a replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ReplicaChange {
    /// It is started if it is not running, and connects to the other replica.
    Connect,
    /// The same, and the call fails unless its data are current. So it can be the source for a new
    /// replica.
    Verify,
    /// Nothing changes, and the call fails at once unless it is connected. Only the replica that a
    /// guest has written to knows whether all writes have arrived: the other one notices a failed
    /// link seconds later.
    Confirm,
    /// It is started and, unless it is connected, records that it is behind. It is not used then
    /// until it has caught up, or somebody accepts the loss.
    Outdate,
    /// It gets new, empty storage, and copies everything from the other replica.
    Renew {
        /// Tells the new storage from the old one when the call is repeated.
        mark: uuid::Uuid,
        /// The name of its instance, as in [`DiskCreate`].
        owner: InstanceName,
        /// Whether the old storage stays until [`ReplicaChange::DropOld`].
        keeps_old: bool,
    },
    /// After a split brain, it gives up its own writes and copies from the other replica. It must
    /// not be in use.
    Discard,
    /// It lets go of storage that has failed, so that the storage can be removed.
    DetachStorage,
    /// The storage that a renewal has kept is removed.
    DropOld,
    /// It is made of a disk that is not mirrored yet, with its data, as the source of the first
    /// sync.
    Adopt { owner: InstanceName },
    /// It stops being a replica, and its data stay as a disk that is not mirrored.
    Release,
}

/// Makes a disk usable on this node and answers with its path, or takes it out of use, together
/// with its replication. Done again, it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskActivate {
    pub disk: Volume,
    pub active: bool,
}

/// Ends when no other node can write to a disk on shared storage any more, as far as the storage
/// can ensure that.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskFence {
    pub disk: Volume,
}

/// Copies a disk of this node to the start of another one and flushes it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskCopy {
    /// The disk that is overwritten.
    pub disk: Volume,
    pub from: Volume,
}

/// Lets one other node read a disk of this node, or ends that. The node forgets it when its daemon
/// restarts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskOffer {
    pub disk: Volume,
    pub to: Option<NodeUuid>,
}

/// Copies a part of a disk that another node offers to the same place of a disk on this node,
/// flushes it, and reads it back. Answers with the number of bytes that were sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskFetch {
    /// The disk that is overwritten.
    pub disk: Volume,
    pub offset: MiB,
    pub size: MiB,
    /// Whether the part reads as zeros already, so that holes need not be written.
    pub is_blank: bool,
    /// The disk that is offered.
    pub from: DiskUuid,
    pub source: NodeUuid,
    /// Where that node listens, as `host:port`.
    pub source_address: String,
    /// The level of deflate for the data on their way, from 1 to 9. With 0 they are sent as is.
    pub compression: u8,
}

impl DiskWriteImage {
    /// The instance whose actor downloads the image, so that it can be cut short.
    pub(crate) fn downloads_for(&self) -> Option<crate::ids::InstanceUuid> {
        crate::config::images::is_download(&self.image).then_some(self.disk.instance)
    }
}
