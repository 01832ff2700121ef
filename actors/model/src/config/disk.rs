//! Disks.

use serde::{Deserialize, Serialize};

use crate::config::disks::{DiskLocation, DiskTemplate};
use crate::ids::{DiskUuid, InstanceUuid, NodeUuid, RunEpoch};
use crate::names::InstanceName;
use crate::params::KvmParams;
use crate::units::MiB;

/// Most disks of an instance (row H146): Ganeti's limit (constant MAX_DISKS), on which names such
/// as `disk.size/15` rely. More would be refused by guests' buses anyway.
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

    /// Ganeti's word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Rw => "rw",
            Self::Ro => "ro",
        }
    }
}

/// What one replica of a mirrored disk does on its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum MirrorRole {
    /// It follows the other replica. Nothing uses it.
    Secondary,
    /// It is used here, and the other replica may be used too: while a running guest moves.
    Shared,
    /// It is used here and nowhere else.
    Primary,
}

impl MirrorRole {
    /// The word for it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Secondary => "secondary",
            Self::Shared => "shared",
            Self::Primary => "primary",
        }
    }
}

/// How one replica of a mirrored disk stands, as its node says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MirrorState {
    /// Its role; `None` where it does not even follow, as after a boot of the machine.
    pub role: Option<MirrorRole>,
    /// Whether it has all that was ever written to the disk, as far as it knows. Without a
    /// connection it cannot know what was written since.
    pub in_sync: bool,
    /// Whether it is the target of a copy that has not finished. Only a running replica knows.
    pub is_inconsistent: bool,
    /// How much it still has to get.
    pub missing: MiB,
    pub trouble: Option<ReplicaTrouble>,
}

/// Why a replica does not follow the other one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReplicaTrouble {
    /// Its own storage is missing or has failed.
    StorageFailed,
    /// It does not reach the other replica.
    Disconnected,
    /// It has stopped trying to, usually because both were written independently.
    StandAlone,
}

/// A disk of an instance, as it is configured. Nodes never see it: they get a [`Volume`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Disk {
    /// Its id; also in the names of everything made for it.
    pub uuid: DiskUuid,
    pub instance: InstanceUuid,
    /// Its place among the disks of the instance, from 0.
    pub index: u32,
    pub size: MiB,
    /// Whether the guest may write.
    pub mode: DiskMode,
    /// A name given by the user.
    pub name: Option<String>,
    pub location: DiskLocation,
    /// Set from the beginning of a growth until the disk has its size and is wiped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub growth: Option<Growth>,
    /// Set while it must not be started or backed up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damage: Option<DiskDamage>,
    /// Its first id, if a move or a conversion has given it another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<DiskUuid>,
}

/// Why the content of a disk is not what any guest has left.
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

/// A disk that belongs to no instance, and keeps its data until one attaches it (row O117).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DetachedDisk {
    /// As its last instance had it.
    pub disk: Disk,
    /// The name of that instance.
    pub owner: InstanceName,
    /// The nodes that store it; none if all nodes reach it.
    pub nodes: Vec<NodeUuid>,
}

/// A growth that has not finished. The real size is between `from` and [`Disk::size`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Growth {
    /// The size on record before.
    pub from: MiB,
    /// Where the device ended before, which may have been later.
    pub unused_from: MiB,
    /// The last run of the instance when it began. A later run may have used the new space.
    pub epoch: RunEpoch,
}

/// A small disk with the state of a part of the machine, which the guest does not see as a disk.
/// That state is so replicated, moved and captured with the other disks. The name says what it is.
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
    /// All of them, in the order in which a new instance gets them.
    pub const ALL: [Self; 2] = [Self::Variables, Self::Tpm];

    /// The one with this name.
    #[must_use]
    pub fn named(name: Option<&str>) -> Option<Self> {
        Self::ALL.into_iter().find(|disk| Some(disk.name()) == name)
    }

    /// The name that makes a disk this one.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Variables => "efivars",
            Self::Tpm => "tpmstate",
        }
    }

    /// What it holds, for messages.
    #[must_use]
    pub fn content(self) -> &'static str {
        match self {
            Self::Variables => "UEFI's variables",
            Self::Tpm => "the TPM's state",
        }
    }
}

impl KvmParams {
    /// Whether the machine has the part whose state is on this disk.
    #[must_use]
    pub fn uses(&self, disk: FirmwareDisk) -> bool {
        match disk {
            FirmwareDisk::Variables => self.has_uefi(),
            FirmwareDisk::Tpm => self.tpm,
        }
    }
}

/// The size of a new one: the smallest that every template has.
pub const FIRMWARE_DISK_SIZE: MiB = MiB(4);

/// The largest that one may be. It is overwritten if it has no such state, and policies ignore it,
/// so it must be too small for anybody's data.
pub const FIRMWARE_DISK_SIZE_MAX: MiB = MiB(64);

impl Disk {
    /// What identifies it across moves and conversions.
    #[must_use]
    pub fn lasting_id(&self) -> DiskUuid {
        self.origin.unwrap_or(self.uuid)
    }

    /// What it is, if it is a [`FirmwareDisk`].
    #[must_use]
    pub fn firmware(&self) -> Option<FirmwareDisk> {
        FirmwareDisk::named(self.name.as_deref())
    }

    /// Whether it is a [`FirmwareDisk`].
    #[must_use]
    pub fn is_firmware(&self) -> bool {
        self.firmware().is_some()
    }

    /// How it is stored.
    #[must_use]
    pub fn template(&self) -> DiskTemplate {
        self.location.template()
    }
}

/// What one node is told about a disk; see [`Instance::volume`](super::Instance::volume). The two
/// nodes of a replicated disk get different volumes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Volume {
    /// The id of the disk.
    pub uuid: DiskUuid,
    pub instance: InstanceUuid,
    /// The position among the disks of the instance, from 0.
    pub index: u32,
    /// The minimum size. A storage may round up.
    pub size: MiB,
    pub mode: DiskMode,
    /// `None` if the disk is not replicated.
    pub replica: Option<Replica>,
    /// `None` for an ordinary disk.
    pub firmware: Option<FirmwareDisk>,
    pub location: DiskLocation,
}

impl Volume {
    /// How it is stored.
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
