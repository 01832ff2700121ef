//! Disks of instances, and the volumes that nodes see of them.

use serde::{Deserialize, Serialize};

use crate::config::disks::{DiskLocation, DiskTemplate};
use crate::ids::{DiskUuid, InstanceUuid, NodeUuid, RunEpoch};
use crate::names::InstanceName;
use crate::opcodes::DiskRequest;
use crate::params::KvmParams;
use crate::units::MiB;

/// Maximum number of disks per instance. This is Ganeti's `MAX_DISKS`, on which field names such as
/// `disk.size/15` rely. The guest's buses would not accept more anyway.
pub const DISKS_MAX: u32 = 16;

/// Whether a guest may write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DiskMode {
    /// Read and write.
    #[default]
    Rw,
    /// Read only.
    Ro,
}

impl DiskMode {
    pub(crate) fn is_rw(&self) -> bool {
        *self == Self::Rw
    }

    /// The name that Ganeti uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Rw => "rw",
            Self::Ro => "ro",
        }
    }
}

/// The current role of one replica of a mirrored disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum MirrorRole {
    /// The replica follows its peer and is not in use.
    Secondary,
    /// Both replicas may be in use, as during a live migration.
    Shared,
    /// Only this replica is in use.
    Primary,
}

impl MirrorRole {
    /// The name of the role in messages.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Secondary => "secondary",
            Self::Shared => "shared",
            Self::Primary => "primary",
        }
    }
}

/// The status of one replica of a mirrored disk, as its node reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MirrorState {
    /// `None` if the replica is not active, for example after a reboot of the node.
    pub role: Option<MirrorRole>,
    /// Whether the replica believes that it has all writes. While it is disconnected, it cannot
    /// know about later writes.
    pub in_sync: bool,
    /// Whether it is the target of an unfinished sync. Only an active replica knows this.
    pub is_inconsistent: bool,
    /// The amount of data that remains to be synced.
    pub missing: MiB,
    pub trouble: Option<ReplicaProblem>,
}

/// Why a replica is not following its peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ReplicaProblem {
    /// Its own storage is missing or has failed.
    StorageFailed,
    /// It cannot reach its peer.
    Disconnected,
    /// It has stopped trying to connect, usually after a split brain.
    StandAlone,
}

/// A disk of an instance, as it is configured. Nodes never see it: they get a [`Volume`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Disk {
    /// Also part of the names of the disk's files and volumes.
    pub uuid: DiskUuid,
    pub instance: InstanceUuid,
    /// The position among the disks of the instance, from 0.
    pub index: u32,
    pub size: MiB,
    /// Whether the guest may write.
    pub mode: DiskMode,
    /// A name given by the user.
    pub name: Option<String>,
    pub location: DiskLocation,
    /// Set from the start of `grow-disk` until the disk has its new size and is wiped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub growth: Option<Growth>,
    /// Set while the disk's content is unusable, which blocks starts and backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damage: Option<DiskDamage>,
    /// The disk's original id, if a move or a conversion has given it a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<DiskUuid>,
}

/// Why the content of a disk is unusable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DiskDamage {
    /// A restore has begun to overwrite it, and has not finished.
    PartlyRestored,
    /// A reinstallation has begun to overwrite it, and has not finished.
    PartlyInstalled,
    /// Its volume was removed together with a failed device.
    Lost,
}

/// A disk that belongs to no instance. It keeps its data until it is attached again.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DetachedDisk {
    /// The disk as it was configured in its last instance.
    pub disk: Disk,
    /// The name of that instance.
    pub owner: InstanceName,
    /// The nodes that store the disk; empty for shared storage.
    pub nodes: Vec<NodeUuid>,
    /// The serial number that the guest saw, which the next one sees too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serial: Option<super::machine::DeviceLabel>,
    /// Whether a failover or the removal of a replica has left it, so that `drop-old-disks`
    /// deletes it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_superseded: bool,
    /// Set if it was deleted, and is in the bin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion: Option<super::bin::Deletion>,
}

/// An unfinished `grow-disk`. The real size is between `from` and [`Disk::size`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Growth {
    /// The configured size before the growth.
    pub from: MiB,
    /// The real size of the device before the growth, which may be larger than `from`.
    pub unused_from: MiB,
    /// The instance's run epoch when the growth started. A later run may have used the new space.
    pub epoch: RunEpoch,
}

/// A small disk that stores firmware state and is not visible as a disk in the guest. The state is
/// thus replicated, moved and backed up with the other disks. The disk's name determines its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum FirmwareDisk {
    /// UEFI's variables, such as the boot order and the keys of secure boot.
    Variables,
    /// The keys and counters of the TPM.
    Tpm,
}

impl FirmwareDisk {
    /// All kinds, in the order in which a new instance gets them.
    pub const ALL: [Self; 2] = [Self::Variables, Self::Tpm];

    /// The kind of firmware disk that has this name, if any.
    #[must_use]
    pub fn from_name(name: Option<&str>) -> Option<Self> {
        Self::ALL.into_iter().find(|disk| Some(disk.name()) == name)
    }

    /// The reserved disk name for this kind.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Variables => "efivars",
            Self::Tpm => "tpmstate",
        }
    }

    /// Describes the content, for messages.
    #[must_use]
    pub fn content(self) -> &'static str {
        match self {
            Self::Variables => "UEFI's variables",
            Self::Tpm => "the TPM's state",
        }
    }
}

impl KvmParams {
    /// Whether the guest has the device whose state this disk stores.
    #[must_use]
    pub fn uses(&self, disk: FirmwareDisk) -> bool {
        match disk {
            FirmwareDisk::Variables => self.has_uefi(),
            FirmwareDisk::Tpm => self.tpm,
        }
    }
}

/// The size of a new firmware disk: the smallest that every template supports.
pub const FIRMWARE_DISK_SIZE: MiB = MiB(4);

/// Maximum size of a firmware disk. Such a disk is overwritten if it contains no firmware state,
/// and policies ignore it, so it must be too small for user data.
pub const FIRMWARE_DISK_SIZE_MAX: MiB = MiB(64);

impl Disk {
    /// The request that creates such a disk, apart from its place in a storage. Backups, clones and
    /// `instance info` all read a disk through this.
    #[must_use]
    pub fn to_request(&self) -> DiskRequest {
        DiskRequest {
            size: self.size,
            mode: self.mode,
            name: self.name.clone(),
            ..DiskRequest::default()
        }
    }

    /// An id that stays the same across moves and conversions.
    #[must_use]
    pub fn stable_id(&self) -> DiskUuid {
        self.origin.unwrap_or(self.uuid)
    }

    /// The kind of [`FirmwareDisk`], if this is one.
    #[must_use]
    pub fn firmware(&self) -> Option<FirmwareDisk> {
        FirmwareDisk::from_name(self.name.as_deref())
    }

    /// Whether it is a [`FirmwareDisk`].
    #[must_use]
    pub fn is_firmware(&self) -> bool {
        self.firmware().is_some()
    }

    #[must_use]
    pub fn template(&self) -> DiskTemplate {
        self.location.template()
    }
}

/// A node's view of a disk; see [`Instance::volume`](super::Instance::volume). The two
/// nodes of a replicated disk get different volumes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Volume {
    /// The id of the disk.
    pub uuid: DiskUuid,
    pub instance: InstanceUuid,
    /// The position among the disks of the instance, from 0.
    pub index: u32,
    /// The minimum size. The storage backend may round it up.
    pub size: MiB,
    pub mode: DiskMode,
    /// `None` if the disk is not replicated.
    pub replica: Option<Replica>,
    /// `None` for an ordinary disk.
    pub firmware: Option<FirmwareDisk>,
    pub location: DiskLocation,
}

impl Volume {
    #[must_use]
    pub fn template(&self) -> DiskTemplate {
        self.location.template()
    }
}

/// Which replica of a disk a node holds according to the configuration. Its [`MirrorRole`] says
/// whether it is in use at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Replica {
    /// On the primary node. When it is created, it is the source of the first sync.
    Primary,
    /// On the secondary node. When it is created, it is outdated until it has been synced.
    Secondary,
}
