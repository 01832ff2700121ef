//! Where nodes keep disks, as `gnt-node list-storage` and `volumes` show it.

use serde::{Deserialize, Serialize};

use crate::config::disks::DiskTemplate;
use crate::units::MiB;

/// A kind of storage unit (row O113; the others come with their storage).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum StorageKind {
    /// Directories of a node.
    File,
    /// Directories that all nodes share.
    #[serde(rename = "sharedfile")]
    SharedFile,
    /// Disks and partitions that LVM uses.
    LvmPv,
    /// Volume groups.
    LvmVg,
}

impl StorageKind {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::File, Self::SharedFile, Self::LvmPv, Self::LvmVg];

    /// Ganeti's word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::SharedFile => "sharedfile",
            Self::LvmPv => "lvm-pv",
            Self::LvmVg => "lvm-vg",
        }
    }

    /// From Ganeti's word.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == word)
    }

    /// Where the disks of a template are, if nodes can list that.
    #[must_use]
    pub fn of_template(template: DiskTemplate) -> Option<Self> {
        match template {
            DiskTemplate::File => Some(Self::File),
            DiskTemplate::SharedFile => Some(Self::SharedFile),
            other => other.is_on_lvm().then_some(Self::LvmVg),
        }
    }

    /// The template whose disks are there.
    #[must_use]
    pub fn template(self) -> DiskTemplate {
        match self {
            Self::File => DiskTemplate::File,
            Self::SharedFile => DiskTemplate::SharedFile,
            Self::LvmPv | Self::LvmVg => DiskTemplate::Plain,
        }
    }
}

impl std::fmt::Display for StorageKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}

/// The devices of a volume group, as exclusive storage counts them (row D103).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Spindles {
    pub total: u32,
    /// Those that are empty and can take data.
    pub free: u32,
}

/// A directory with the scripts of an external storage provider (rows X60, X85).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProviderReport {
    pub name: String,
    pub path: String,
    /// Why it cannot be used.
    pub problem: Option<String>,
    /// The names of its parameters, with their descriptions.
    pub parameters: Vec<(String, String)>,
    /// Whether it has the optional script `snapshot`.
    pub has_snapshots: bool,
}

/// A storage unit of a node (rows D110, D111).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StorageUnit {
    /// A directory, a device, a volume group.
    pub name: String,
    pub size: MiB,
    pub used: MiB,
    /// What new disks can have.
    pub free: MiB,
    /// Whether new disks may be there.
    pub allocatable: bool,
}

/// A part of a logical volume: one for each device that it is on.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct VolumeReport {
    /// The device; empty if it is missing.
    pub device: String,
    pub group: String,
    pub name: String,
    /// The size of the whole volume.
    pub size: MiB,
    /// Whether a device is missing that has data of it.
    pub partial: bool,
}

/// Fields of a segment of a logical volume, by their names in `lvs`.
pub type VolumeDetails = std::collections::BTreeMap<String, String>;

/// What is on a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskUse {
    /// Nothing that anybody would recognise.
    Empty,
    /// Data that nothing on the machine uses now, such as `partitions` or `ext4`.
    Data(String),
    /// It is in use, such as `mounted at /`.
    Used(String),
}

/// A disk of the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachineDisk {
    /// Its device, `/dev/sdb`.
    pub path: String,
    pub size: MiB,
    /// What its maker calls it; may be empty.
    pub model: String,
    /// Whether it can be taken out, as a USB stick can.
    pub removable: bool,
    /// What is on it.
    pub used: DiskUse,
}
