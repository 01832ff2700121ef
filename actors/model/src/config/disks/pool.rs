//! The places from which disks take their space.

use serde::{Deserialize, Serialize};

use super::{DiskLocation, DiskTemplate, GlusterVolume, RbdPool};
use crate::config::Defaults;

/// A storage pool, with everything that a node needs to reach it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum StoragePool {
    /// A directory, a volume group, a ZFS pool or a provider, which a node finds by its name.
    Named {
        template: DiskTemplate,
        name: String,
    },
    Rbd(RbdPool),
    Gluster(GlusterVolume),
}

impl StoragePool {
    /// The directory, volume group or provider called `name`.
    #[must_use]
    pub fn named(template: DiskTemplate, name: &str) -> Self {
        Self::Named { template, name: name.to_owned() }
    }

    /// The pool of new disks. `chosen` is the volume group or provider that a user has named.
    #[must_use]
    pub fn for_new_disks(
        template: DiskTemplate,
        chosen: Option<&str>,
        defaults: Defaults<'_>,
    ) -> Self {
        let name = chosen.unwrap_or_else(|| (template.rules().pool)(defaults.cluster));
        match template {
            DiskTemplate::Rbd => Self::Rbd(RbdPool::for_new_disks(defaults)),
            DiskTemplate::Gluster => Self::Gluster(GlusterVolume::for_new_disks(name, defaults)),
            DiskTemplate::San => Self::named(template, &super::san::group_for_new_disks(defaults)),
            DiskTemplate::Zfs => Self::named(template, &super::zfs::pool_for_new_disks(defaults)),
            _ => Self::named(template, name),
        }
    }

    /// The template of the disks in this pool.
    #[must_use]
    pub fn template(&self) -> DiskTemplate {
        match self {
            Self::Named { template, .. } => *template,
            Self::Rbd(_) => DiskTemplate::Rbd,
            Self::Gluster(_) => DiskTemplate::Gluster,
        }
    }

    /// The name by which its own tools know it. Empty if the cluster has no such pool.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Named { name, .. } => name,
            Self::Rbd(pool) => &pool.name,
            Self::Gluster(volume) => &volume.name,
        }
    }
}

/// A description for messages, such as `xenvg` or `Ceph pool vms`.
impl std::fmt::Display for StoragePool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Named { template: DiskTemplate::San, name } => write!(f, "SAN group {name}"),
            Self::Named { template: DiskTemplate::Zfs, name } => write!(f, "ZFS pool {name}"),
            Self::Named { name, .. } => f.write_str(name),
            Self::Rbd(pool) => write!(f, "Ceph pool {}", pool.name),
            Self::Gluster(volume) => write!(f, "Gluster volume {}", volume.name),
        }
    }
}

impl DiskLocation {
    /// The pool that holds this disk. For a file, its name is the path of the file itself.
    #[must_use]
    pub fn storage_pool(&self) -> StoragePool {
        let rbd = RbdPool::containing(self).map(StoragePool::Rbd);
        let gluster = || GlusterVolume::containing(self).map(StoragePool::Gluster);
        rbd.or_else(gluster).unwrap_or_else(|| StoragePool::named(self.template(), self.pool()))
    }
}
