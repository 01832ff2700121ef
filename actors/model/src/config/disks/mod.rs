//! Disk templates as the master sees them, with one file per template.
//!
//! To add a template, write a file with its [`Rules`] and add it to the tables below. The
//! storage backend implements the disks on the node.

mod blockdev;
mod diskless;
mod drbd;
mod ext;
mod fake;
mod fake_mirrored;
mod features;
mod file;
mod gluster;
mod health;
mod parameters;
mod plain;
mod pool;
mod rbd;
mod san;
mod sharedfile;
mod temporary;
mod thin;
mod zfs;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub use self::blockdev::{InvalidDevicePath, check_device_path};
pub use self::drbd::{
    DrbdBarriers, DrbdLink, DrbdOverrides, DrbdParams, DrbdProtocol, GANETI_METADATA_SIZE,
    PORT_FIRST, PORT_LAST, PORT_SPARE_LAST, SharedSecret, drbd_metadata_size, drbd_size_max,
};
pub use self::ext::{
    EXT_POOL, ExtOverrides, ExtParams, ExtParamsError, PROVIDER, check_ext_params,
};
pub use self::features::{Backing, Features, Fencing, Lookup};
pub use self::gluster::{
    GLUSTER_DIRECTORY, GlusterAccess, GlusterOverrides, GlusterParams, GlusterVolume,
};
pub use self::health::DiskProblem;
pub use self::parameters::{DiskAccess, DiskDefaults, disk_parameters_of};
use self::parameters::{disk_overrides, is_default};
pub use self::plain::{
    LvmNameError, PlainOverrides, PlainParams, check_group_name, check_volume_name,
};
pub use self::pool::StoragePool;
pub use self::rbd::{RbdOverrides, RbdParams, RbdPool};
pub use self::san::{SanGroupName, SanOverrides, SanParams};
pub use self::thin::THIN_POOL;
pub use self::zfs::{ZFS_DATASET, ZfsOverrides, ZfsParams, ZfsPoolName};
use crate::config::{Cluster, Defaults};
use crate::ids::DiskUuid;
use crate::names::InstanceName;
use crate::params::{InheritedOverrides, InheritedSpec, InheritedValue};

/// How the master handles a disk template.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The name of the equivalent Ganeti template. It differs only for templates that Ganeti lacks.
    pub ganeti_name: &'static str,
    /// Which nodes can run an instance with such disks.
    pub reach: Reach,
    /// What such a disk is on its node.
    pub kind: DiskKind,
    pub features: Features,
    /// Returns the cluster's pool for such disks, such as a directory or a volume group. Empty if
    /// the cluster has none or the disks need none.
    pub pool: fn(&Cluster) -> &str,
    /// Computes the location of a new disk.
    pub locate: fn(&NewDisk<'_>) -> DiskLocation,
    /// Returns the pool of an existing disk.
    pub pool_of: fn(&DiskLocation) -> &str,
    /// Returns the parts of a disk's logical id, with Ganeti's names for them.
    pub id: fn(&DiskLocation) -> Vec<(&'static str, String)>,
}

/// Which nodes can run an instance with certain disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// Only the node that stores the disks.
    Node,
    /// Two nodes, each of which has a replica.
    Pair,
    /// Every node.
    Everywhere,
}

/// What a disk is on its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskKind {
    /// A disk of the fake backend: only a record, which holds no data.
    Fake,
    /// A file.
    File,
    /// A block device.
    BlockDevice,
}

/// A disk that is to be created.
#[derive(Clone, Copy, Debug)]
pub struct NewDisk<'a> {
    pub uuid: DiskUuid,
    /// The position among the disks of the instance, from 0.
    pub index: u32,
    /// The name of the instance.
    pub instance: &'a InstanceName,
    /// The pool to allocate from.
    pub pool: &'a str,
    /// For file-based disks: a subdirectory of the cluster's storage directory.
    pub directory: Option<&'a str>,
    /// The provider of external storage, and its parameters.
    pub ext_params: &'a BTreeMap<String, String>,
    /// The parameters of the cluster and of the instance's node group.
    pub defaults: Defaults<'a>,
}

/// The key in [`NewDisk::ext_params`] that overrides the access mode for one disk.
pub const ACCESS: &str = "access";

impl NewDisk<'_> {
    /// Whether the hypervisor connects to the storage directly.
    fn is_userspace(&self, inherited: DiskAccess) -> bool {
        let overridden = self.ext_params.get(ACCESS).and_then(|text| DiskAccess::parse(text));
        overridden.unwrap_or(inherited) == DiskAccess::Userspace
    }
}

/// Declares the templates. Each entry is `Variant "name" = module { fields of its location }`.
macro_rules! templates {
    ($(
        $(#[$doc:meta])* $name:ident $word:literal = $file:ident
        $({ $($(#[$field_doc:meta])* $field:ident: $type:ty,)* })?
    )*) => {
        /// How the disks of an instance are stored.
        #[derive(
            Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        pub enum DiskTemplate {
            /// No disks.
            #[serde(rename = "diskless")]
            Diskless,
            $($(#[$doc])* #[serde(rename = $word)] $name,)*
        }

        impl DiskTemplate {
            /// All templates.
            pub const ALL: [Self; 1 + [$($word),*].len()] = [Self::Diskless, $(Self::$name),*];

            /// The name of the template in commands and in the configuration.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    Self::Diskless => "diskless",
                    $(Self::$name => $word,)*
                }
            }

            /// How the master handles this template.
            #[must_use]
            pub fn rules(self) -> &'static Rules {
                match self {
                    Self::Diskless => &diskless::RULES,
                    $(Self::$name => &$file::RULES,)*
                }
            }
        }

        /// Where the data of a disk is.
        #[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        pub enum DiskLocation {
            $($(#[$doc])* #[serde(rename = $word)]
            $name $({ $($(#[$field_doc])* $field: $type,)* })?,)*
        }

        impl DiskLocation {
            /// The template of a disk at this location.
            #[must_use]
            pub fn template(&self) -> DiskTemplate {
                match self { $(Self::$name { .. } => DiskTemplate::$name,)* }
            }
        }
    };
}

templates! {
    /// Image files in a directory of the node.
    File "file" = file {
        /// An absolute path.
        path: String,
    }
    /// Image files in a directory that all nodes share.
    SharedFile "sharedfile" = sharedfile {
        /// An absolute path, the same on every node.
        path: String,
    }
    /// Logical volumes of LVM.
    Plain "plain" = plain {
        group: String,
        /// The name of the volume.
        name: String,
        /// The number of physical volumes to stripe over.
        stripes: u32,
        /// With exclusive storage, the number of dedicated physical volumes. Replaces `stripes`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        spindles: Option<u32>,
    }
    /// DRBD on logical volumes of two nodes.
    Drbd "drbd" = drbd {
        group: String,
        /// The name of the volume with the data.
        name: String,
        meta_group: String,
        /// The name of the volume with DRBD's metadata.
        meta_name: String,
        link: Box<DrbdLink>,
    }
    /// Thin volumes of LVM, in the pool [`THIN_POOL`] of their group.
    Thin "thin" = thin {
        group: String,
        name: String,
    }
    /// Sparse ZFS volumes, in the file system [`ZFS_DATASET`] of their pool.
    Zfs "zfs" = zfs {
        /// A pool, or a file system in one.
        pool: String,
        name: String,
    }
    /// Logical volumes in a volume group on a SAN, which all nodes see.
    San "san" = san {
        group: String,
        name: String,
    }
    /// Images in a Ceph cluster.
    Rbd "rbd" = rbd {
        pool: String,
        /// Empty for the default namespace.
        namespace: String,
        name: String,
        /// The client's id; empty for Ceph's default.
        user: String,
        /// Whether the hypervisor connects directly, instead of through the kernel.
        userspace: bool,
    }
    /// Image files in a Gluster volume.
    Gluster "gluster" = gluster {
        /// The servers that describe the volume, separated by `+`.
        host: String,
        port: u16,
        volume: String,
        /// An absolute path. The volume is mounted two levels above it.
        path: String,
    }
    /// Volumes of an external provider.
    Ext "ext" = ext {
        provider: String,
        name: String,
        parameters: BTreeMap<String, String>,
        /// Whether the hypervisor uses the provider's URI, instead of its device.
        userspace: bool,
        /// The name that the user has given to the disk. Set only in calls to nodes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        label: Option<String>,
    }
    /// Block devices that exist on all nodes.
    Blockdev "blockdev" = blockdev {
        path: String,
    }
    /// Disks that exist only in a record, for tests.
    Fake "fake" = fake
    /// Disks that exist only in a record, with a replica on each of two nodes.
    FakeMirrored "fake-mirrored" = fake_mirrored
}

disk_overrides! {
    drbd: DrbdOverrides,
    ext: ExtOverrides,
    gluster: GlusterOverrides,
    plain: PlainOverrides,
    rbd: RbdOverrides,
    san: SanOverrides,
    zfs: ZfsOverrides,
}

/// The parameters of each template that has any or that Ganeti has, sorted by template.
pub const DISK_PARAMETERS: &[(&str, &[InheritedSpec])] = &[
    ("blockdev", &[]),
    ("diskless", &[]),
    ("drbd", DrbdParams::SPECS),
    ("ext", ExtParams::SPECS),
    ("file", &[]),
    ("gluster", GlusterParams::SPECS),
    ("plain", PlainParams::SPECS),
    ("rbd", RbdParams::SPECS),
    ("san", SanParams::SPECS),
    ("sharedfile", &[]),
    ("zfs", ZfsParams::SPECS),
];

/// Returns Ganeti's names for these templates as a JSON list without duplicates.
pub(crate) fn ganeti_template_names(templates: &[DiskTemplate]) -> Value {
    let mut seen = BTreeSet::new();
    let names = templates.iter().map(|template| template.ganeti_name());
    names.filter(|name| seen.insert(*name)).collect()
}

impl DiskTemplate {
    /// The capabilities of the template's storage.
    #[must_use]
    pub fn features(self) -> &'static Features {
        &self.rules().features
    }

    /// Whether each disk has a replica on a second node, which can take the instance over.
    #[must_use]
    pub fn is_mirrored(self) -> bool {
        self.rules().reach == Reach::Pair
    }

    /// Whether every node can run an instance with such disks without copying them.
    #[must_use]
    pub fn is_reachable_everywhere(self) -> bool {
        self.rules().reach == Reach::Everywhere
    }

    /// Whether the disks are files below a directory of the cluster.
    #[must_use]
    pub fn is_file_based(self) -> bool {
        self.features().backing == Backing::Directory
    }

    /// Whether the disks are in a storage cluster or a SAN, which all nodes reach over a network.
    #[must_use]
    pub fn is_in_storage_cluster(self) -> bool {
        self.features().lookup == Lookup::Remote
    }

    /// Whether disk parameters name the pool, so that each node group can have its own.
    #[must_use]
    pub fn has_pool_parameters(self) -> bool {
        self.is_in_storage_cluster() || self.features().backing == Backing::ZfsPool
    }

    /// Whether users can keep snapshots of such disks.
    #[must_use]
    pub fn has_snapshots(self) -> bool {
        self.features().user_snapshots
    }

    /// Whether Gantry creates and grows such disks. The others can only be adopted.
    #[must_use]
    pub fn is_allocated(self) -> bool {
        self.features().backing != Backing::ExistingDevices
    }

    /// Whether the disks take their space from volume groups.
    #[must_use]
    pub fn is_on_lvm(self) -> bool {
        self.features().backing == Backing::VolumeGroup
    }

    /// The name of the equivalent Ganeti template, for tools that know only those.
    #[must_use]
    pub fn ganeti_name(self) -> &'static str {
        self.rules().ganeti_name
    }

    /// The inverse of [`Self::as_str`].
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|template| template.as_str() == name)
    }
}

impl std::fmt::Display for DiskTemplate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}

/// The name of a disk's volume in LVM or ZFS.
fn volume_name(disk: DiskUuid, index: u32) -> String {
    format!("{disk}.disk{index}")
}

impl DiskLocation {
    /// The location of an existing logical volume.
    #[must_use]
    pub fn from_logical_volume(group: String, name: String) -> Self {
        Self::Plain { group, name, stripes: 1, spindles: None }
    }

    /// The volume or device called `name` that a new disk of `template` adopts.
    #[must_use]
    pub fn from_adopted(template: DiskTemplate, pool: &str, name: String) -> Self {
        if template.is_allocated() {
            Self::from_logical_volume(pool.to_owned(), name)
        } else {
            Self::Blockdev { path: name }
        }
    }

    /// Whether the hypervisor connects to the storage itself, without a device on the node.
    #[must_use]
    pub fn is_userspace(&self) -> bool {
        matches!(self, Self::Rbd { userspace: true, .. } | Self::Ext { userspace: true, .. })
    }

    /// Changes the name of the data volume, if the disk is `plain` or `drbd`.
    pub fn rename_data_volume(&mut self, new_name: &str) {
        if let Self::Plain { name, .. } | Self::Drbd { name, .. } = self {
            new_name.clone_into(name);
        }
    }

    /// The number of dedicated physical volumes, with exclusive storage.
    #[must_use]
    pub fn spindles(&self) -> Option<u32> {
        if let Self::Plain { spindles, .. } = self { *spindles } else { None }
    }

    /// Applies the user's `metavg` and `spindles` options, if the template supports them.
    #[must_use]
    pub fn with_disk_options(mut self, metavg: Option<&String>, n_spindles: Option<u32>) -> Self {
        match (&mut self, metavg) {
            (Self::Drbd { meta_group, .. }, Some(metavg)) => meta_group.clone_from(metavg),
            (Self::Plain { spindles, .. }, _) => *spindles = n_spindles.or(*spindles),
            _ => {}
        }
        self
    }

    /// The disk's location after its instance is renamed to `name`. `None` if the storage does not
    /// record the instance name.
    #[must_use]
    pub fn after_instance_rename(&self, name: &InstanceName) -> Option<Self> {
        let mut moved = self.clone();
        if let Self::File { path } | Self::SharedFile { path } = &mut moved {
            let (directory, file) = path.rsplit_once('/')?;
            *path = format!("{}/{name}/{file}", directory.rsplit_once('/')?.0);
        }
        let template = self.template();
        let records_name =
            template.is_file_based() || template.is_on_lvm() || template == DiskTemplate::Ext;
        records_name.then_some(moved)
    }

    /// The location of a copy with the id `disk`, for node-local and `ext` disks.
    #[must_use]
    pub fn copy_location(&self, disk: DiskUuid, index: u32) -> Self {
        let mut copy = self.clone();
        match &mut copy {
            Self::Plain { name, .. } | Self::Thin { name, .. } | Self::Zfs { name, .. } => {
                *name = volume_name(disk, index);
            }
            Self::Ext { name, .. } => *name = format!("{disk}.ext.disk{index}"),
            Self::File { path } => {
                let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
                *path = format!("{directory}/{disk}.file.disk{index}");
            }
            _ => {}
        }
        copy
    }

    /// The pool that the disk is allocated from, such as a directory or a volume group.
    #[must_use]
    pub fn pool(&self) -> &str {
        (self.template().rules().pool_of)(self)
    }

    /// The parts of the disk's logical id, with Ganeti's names for them.
    #[must_use]
    pub fn id(&self) -> Vec<(&'static str, String)> {
        (self.template().rules().id)(self)
    }
}

/// A description for messages, such as `file /srv/disks/a` or `volume xenvg/a`.
impl std::fmt::Display for DiskLocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.template().rules().kind {
            DiskKind::Fake => f.write_str("record"),
            DiskKind::File => write!(f, "file {}", self.pool()),
            DiskKind::BlockDevice if !self.template().is_allocated() => {
                write!(f, "device {}", self.pool())
            }
            DiskKind::BlockDevice => {
                let parts: Vec<_> = self.id().into_iter().take(2).map(|(_, part)| part).collect();
                write!(f, "volume {}", parts.join("/"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::ids::ClusterUuid;
    use crate::names::ClusterName;
    use crate::units::Timestamp;

    #[test]
    fn every_template_locates_its_own_disks() {
        let name = ClusterName::new("cluster.t").expect("valid");
        let mut cluster = Cluster::new(ClusterUuid(Uuid::nil()), name, Timestamp(0));
        cluster.file_storage_dir = "/srv/disks".into();
        cluster.shared_file_storage_dir = "/srv/shared".into();
        cluster.settings.vg_name = Some("vg0".into());
        let instance = InstanceName::new("web1.t").expect("valid");
        for template in
            DiskTemplate::ALL.into_iter().filter(|template| *template != DiskTemplate::Diskless)
        {
            let rules = template.rules();
            let pool = (rules.pool)(&cluster);
            let new = NewDisk {
                uuid: DiskUuid(Uuid::nil()),
                index: 3,
                instance: &instance,
                pool,
                directory: None,
                ext_params: &BTreeMap::from([(PROVIDER.to_owned(), pool.to_owned())]),
                defaults: Defaults::for_cluster(&cluster),
            };
            let location = (rules.locate)(&new);
            assert_eq!(location.template(), template);
            assert!(location.pool().starts_with(pool), "{location:?}");
            if template.is_in_storage_cluster() {
                let expected = StoragePool::for_new_disks(template, None, new.defaults);
                assert_eq!(location.storage_pool(), expected);
            }
            let holds_data = rules.kind != DiskKind::Fake;
            assert_eq!(!location.id().is_empty(), holds_data, "{template}");
        }
    }
}
