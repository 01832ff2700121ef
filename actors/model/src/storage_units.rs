//! Storage units and volumes of nodes, as `gnt-node list-storage` and `gnt-node volumes` show them.

use serde::{Deserialize, Serialize};

use crate::config::disks::DiskTemplate;
use crate::units::MiB;

/// A kind of storage unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum StorageKind {
    /// Directories of a node.
    File,
    /// Directories that all nodes share.
    #[serde(rename = "sharedfile")]
    SharedFile,
    /// LVM physical volumes.
    LvmPv,
    /// Volume groups.
    LvmVg,
    /// Pools of a Ceph cluster.
    Rados,
    /// Gluster volumes.
    Gluster,
    /// ZFS pools.
    Zfs,
    /// Volume groups on a SAN.
    San,
}

impl StorageKind {
    pub const ALL: [Self; 8] = [
        Self::File,
        Self::SharedFile,
        Self::LvmPv,
        Self::LvmVg,
        Self::Rados,
        Self::Gluster,
        Self::Zfs,
        Self::San,
    ];

    /// Ganeti's name for the storage type.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::SharedFile => "sharedfile",
            Self::LvmPv => "lvm-pv",
            Self::LvmVg => "lvm-vg",
            Self::Rados => "rados",
            Self::Gluster => "gluster",
            Self::Zfs => "zfs",
            Self::San => "san",
        }
    }

    /// Parses Ganeti's name for a storage type.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == word)
    }

    /// The kind of unit that holds the disks of `template`, if nodes can list such units.
    #[must_use]
    pub fn for_template(template: DiskTemplate) -> Option<Self> {
        match template {
            DiskTemplate::File => Some(Self::File),
            DiskTemplate::SharedFile => Some(Self::SharedFile),
            DiskTemplate::Rbd => Some(Self::Rados),
            DiskTemplate::Gluster => Some(Self::Gluster),
            DiskTemplate::Zfs => Some(Self::Zfs),
            DiskTemplate::San => Some(Self::San),
            other => other.is_on_lvm().then_some(Self::LvmVg),
        }
    }

    /// The kinds that hold the disks of `templates`, each once.
    #[must_use]
    pub fn for_templates(templates: &[DiskTemplate]) -> Vec<Self> {
        let kinds: Vec<_> = templates.iter().copied().filter_map(Self::for_template).collect();
        Self::ALL.into_iter().filter(|kind| kinds.contains(kind)).collect()
    }

    /// The disk template that uses this kind of unit.
    #[must_use]
    pub fn template(self) -> DiskTemplate {
        match self {
            Self::File => DiskTemplate::File,
            Self::SharedFile => DiskTemplate::SharedFile,
            Self::LvmPv | Self::LvmVg => DiskTemplate::Plain,
            Self::Rados => DiskTemplate::Rbd,
            Self::Gluster => DiskTemplate::Gluster,
            Self::Zfs => DiskTemplate::Zfs,
            Self::San => DiskTemplate::San,
        }
    }
}

impl std::fmt::Display for StorageKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}

/// The number of physical volumes in a volume group, as exclusive storage counts them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Spindles {
    pub total: u32,
    /// The physical volumes that are empty and allocatable.
    pub free: u32,
}

/// An external storage provider, which is a directory of scripts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ProviderReport {
    pub name: String,
    pub path: String,
    /// Why the provider is unusable, if it is.
    pub problem: Option<String>,
    /// The names of its parameters, with their descriptions.
    pub parameters: Vec<(String, String)>,
    /// Whether it has the optional script `snapshot`.
    pub has_snapshots: bool,
}

impl ProviderReport {
    /// Returns a warning if `parameters.list` lacks `key`. Public providers read parameters that
    /// they do not list, and list families as `prefix*`.
    #[must_use]
    pub fn warn_if_unlisted(&self, key: &str) -> Option<String> {
        let key = key.to_lowercase();
        let mut names = self.parameters.iter().map(|(name, _)| name.to_lowercase());
        let is_listed = names.any(|name| match name.strip_suffix('*') {
            Some(prefix) => key.starts_with(prefix),
            None => key == name,
        });
        let provider = &self.name;
        (!is_listed)
            .then(|| format!("Provider {provider} lists no parameter {key}, and may ignore it"))
    }
}

/// A storage unit of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StorageUnit {
    /// A directory, a device, a volume group, a Ceph pool or a Gluster volume.
    pub name: String,
    pub size: MiB,
    pub used: MiB,
    /// The space that is available for new disks.
    pub free: MiB,
    /// Whether new disks may be created on this unit.
    pub allocatable: bool,
}

/// The part of a logical volume that is on one physical volume.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VolumeReport {
    /// The device; empty if it is missing.
    pub device: String,
    pub group: String,
    pub name: String,
    /// The size of the whole volume.
    pub size: MiB,
    /// Whether any of the volume's data is on a missing device.
    pub partial: bool,
}

/// Fields of a segment of a logical volume, by their names in `lvs`.
pub type VolumeDetails = std::collections::BTreeMap<String, String>;

/// The current use of a physical disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskUse {
    /// The disk has no recognizable content.
    Empty,
    /// The disk has data that is not in use, such as `partitions` or `ext4`.
    Data(String),
    /// The disk is in use, for example `mounted at /`.
    Used(String),
}

/// A physical disk of the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachineDisk {
    /// The device path, such as `/dev/sdb`.
    pub path: String,
    pub size: MiB,
    /// The manufacturer's model name; may be empty.
    pub model: String,
    /// Whether the disk is removable, like a USB stick.
    pub removable: bool,
    pub used: DiskUse,
}
