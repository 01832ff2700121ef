//! Disk templates: everything that one means to the master is in its file.
//!
//! Adding one: a file with its [`Rules`], and an entry in the table below. What its disks are on a
//! node is the business of its storage.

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
mod rbd;
mod sharedfile;
mod temporary;
mod thin;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::blockdev::{InvalidDevicePath, check_device_path};
pub use self::drbd::{
    DrbdBarriers, DrbdLink, DrbdOverrides, DrbdParams, DrbdProtocol, PORT_FIRST, PORT_LAST,
    PORT_SPARE_LAST, SharedSecret, drbd_metadata_for, drbd_size_max,
};
pub use self::ext::{ExtOverrides, ExtParams, ExtParamsError, PROVIDER, check_ext_params};
pub use self::features::{Backing, Features, Fencing, Lookup};
pub use self::gluster::{GLUSTER_DIRECTORY, GlusterAccess, GlusterOverrides, GlusterParams};
pub use self::health::DiskTrouble;
pub use self::parameters::{DISK_PARAMETERS, DiskAccess, DiskOverrides, disk_parameters_of};
pub use self::plain::{
    LvmNameError, PlainOverrides, PlainParams, check_group_name, check_volume_name,
};
pub use self::rbd::{RbdOverrides, RbdParams};
pub use self::thin::THIN_POOL;
use crate::config::{Cluster, Defaults};
use crate::ids::DiskUuid;
use crate::names::InstanceName;
use crate::params::InheritedValue;

/// What a disk template means to the master.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The name of the template of Ganeti's that behaves like it: its own, except for the fakes.
    pub in_ganeti: &'static str,
    /// Which nodes can run an instance with such disks.
    pub reach: Reach,
    /// What such a disk is on its node.
    pub kind: DiskKind,
    pub features: Features,
    /// The cluster's pool for such disks: a directory, a volume group. Empty if it has none, or if
    /// such disks need none.
    pub pool: fn(&Cluster) -> &str,
    /// Where a new disk will be.
    pub locate: fn(&NewDisk<'_>) -> DiskLocation,
    /// The pool of an existing disk.
    pub pool_of: fn(&DiskLocation) -> &str,
    /// What identifies a disk in its storage, with the names that Ganeti gives to the parts.
    pub id: fn(&DiskLocation) -> Vec<(&'static str, String)>,
}

/// Which nodes can run an instance with certain disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// The node that has them.
    Node,
    /// Two nodes, each of which has a replica.
    Pair,
    /// Every node.
    Everywhere,
}

/// What a disk is on its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskKind {
    /// An entry in a list: it holds no data.
    Record,
    /// A file.
    File,
    /// A block device.
    BlockDevice,
}

/// A disk that is to be created.
#[derive(Clone, Copy, Debug)]
pub struct NewDisk<'a> {
    pub uuid: DiskUuid,
    /// Its place among the disks of the instance, from 0.
    pub index: u32,
    /// The name of the instance.
    pub instance: &'a InstanceName,
    /// The pool that it comes from.
    pub pool: &'a str,
    /// The directory below that of the cluster, where disks are files.
    pub directory: Option<&'a str>,
    /// The provider of external storage, and its parameters.
    pub ext_params: &'a BTreeMap<String, String>,
    /// The parameters of the cluster and of the instance's node group.
    pub defaults: Defaults<'a>,
}

/// The key by which one disk chooses how guests reach it, among [`NewDisk::ext_params`].
pub const ACCESS: &str = "access";

impl NewDisk<'_> {
    /// Whether the hypervisor connects to the storage directly (rows D37, D40).
    fn is_userspace(&self, inherited: DiskAccess) -> bool {
        let own = self.ext_params.get(ACCESS).and_then(|text| DiskAccess::parse(text));
        own.unwrap_or(inherited) == DiskAccess::Userspace
    }
}

/// The table of templates: `Name "word" = file { fields of its location }`.
macro_rules! templates {
    ($(
        $(#[$doc:meta])* $name:ident $word:literal = $file:ident
        $({ $($(#[$field_doc:meta])* $field:ident: $type:ty,)* })?
    )*) => {
        /// How the disks of an instance are stored (row O106).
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
            /// All of them.
            pub const ALL: [Self; 1 + [$($word),*].len()] = [Self::Diskless, $(Self::$name),*];

            /// Ganeti's word.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    Self::Diskless => "diskless",
                    $(Self::$name => $word,)*
                }
            }

            /// What it means to the master.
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

        /// Ganeti's names for these templates as a JSON list, each name once.
pub(crate) fn templates_in_ganeti(templates: &[DiskTemplate]) -> Value {
    let mut seen = BTreeSet::new();
    let names = templates.iter().map(|template| template.in_ganeti());
    names.filter(|name| seen.insert(*name)).collect()
}

impl DiskLocation {
            /// How it is stored.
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
        /// Absolute.
        path: String,
    }
    /// Image files in a directory that all nodes share.
    SharedFile "sharedfile" = sharedfile {
        /// Absolute, the same on every node.
        path: String,
    }
    /// Logical volumes of LVM.
    Plain "plain" = plain {
        group: String,
        /// The name of the volume.
        name: String,
        /// Over how many physical volumes it should be spread.
        stripes: u32,
        /// How many physical volumes it has to itself instead, with exclusive storage.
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
    /// Images in a Ceph cluster.
    Rbd "rbd" = rbd {
        pool: String,
        /// Empty for the default one.
        namespace: String,
        name: String,
        /// The client's id; empty for Ceph's default.
        user: String,
        /// Whether the hypervisor connects by itself, instead of through the kernel.
        userspace: bool,
    }
    /// Image files in a Gluster volume.
    Gluster "gluster" = gluster {
        /// The server that describes the volume.
        host: String,
        port: u16,
        volume: String,
        /// Absolute; the volume is mounted two levels above it.
        path: String,
    }
    /// Volumes of an external provider.
    Ext "ext" = ext {
        provider: String,
        name: String,
        parameters: BTreeMap<String, String>,
        /// Whether the hypervisor uses the provider's URI, instead of its device.
        userspace: bool,
        /// The name that the user has given to the disk. Only set in what a node is told.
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

impl DiskTemplate {
    /// What its storage can do.
    #[must_use]
    pub fn features(self) -> &'static Features {
        &self.rules().features
    }

    /// Whether each disk has a replica on a second node, which can take the instance over.
    #[must_use]
    pub fn is_mirrored(self) -> bool {
        self.rules().reach == Reach::Pair
    }

    /// Whether every node can run an instance with such disks, as they are.
    #[must_use]
    pub fn is_everywhere(self) -> bool {
        self.rules().reach == Reach::Everywhere
    }

    /// Whether the disks are files below a directory of the cluster.
    #[must_use]
    pub fn is_files(self) -> bool {
        self.features().backing == Backing::Directory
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

    /// The template of Ganeti's that behaves like it, for tools that know no others.
    #[must_use]
    pub fn in_ganeti(self) -> &'static str {
        self.rules().in_ganeti
    }

    /// From Ganeti's word.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|template| template.as_str() == word)
    }
}

impl std::fmt::Display for DiskTemplate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}

impl DiskLocation {
    /// A logical volume that exists.
    #[must_use]
    pub fn volume(group: String, name: String) -> Self {
        Self::Plain { group, name, stripes: 1, spindles: None }
    }

    /// The volume or device called `name` that a new disk of `template` adopts.
    #[must_use]
    pub fn adopted(template: DiskTemplate, pool: &str, name: String) -> Self {
        if template.is_allocated() {
            Self::volume(pool.to_owned(), name)
        } else {
            Self::Blockdev { path: name }
        }
    }

    /// Whether the hypervisor connects to the storage itself, without a device on the node.
    #[must_use]
    pub fn is_userspace(&self) -> bool {
        matches!(self, Self::Rbd { userspace: true, .. } | Self::Ext { userspace: true, .. })
    }

    /// Gives the logical volume that holds its data another name, if it has such a volume.
    pub fn rename_data_volume(&mut self, new_name: &str) {
        if let Self::Plain { name, .. } | Self::Drbd { name, .. } = self {
            new_name.clone_into(name);
        }
    }

    /// How many physical volumes it has to itself, if any.
    #[must_use]
    pub fn spindles(&self) -> Option<u32> {
        if let Self::Plain { spindles, .. } = self { *spindles } else { None }
    }

    /// With what a user has chosen for this one disk, as far as its template has that.
    #[must_use]
    pub fn with(mut self, metavg: Option<&String>, wanted: Option<u32>) -> Self {
        match (&mut self, metavg) {
            (Self::Drbd { meta_group, .. }, Some(metavg)) => meta_group.clone_from(metavg),
            (Self::Plain { spindles, .. }, _) => *spindles = wanted.or(*spindles),
            _ => {}
        }
        self
    }

    /// Where the disk belongs once its instance is called `name`; `None` if its storage does not
    /// record that name.
    #[must_use]
    pub fn for_owner(&self, name: &InstanceName) -> Option<Self> {
        let mut moved = self.clone();
        if let Self::File { path } | Self::SharedFile { path } = &mut moved {
            let (directory, file) = path.rsplit_once('/')?;
            *path = format!("{}/{name}/{file}", directory.rsplit_once('/')?.0);
        }
        let template = self.template();
        let records = template.is_files() || template.is_on_lvm() || template == DiskTemplate::Ext;
        records.then_some(moved)
    }

    /// The place of a copy with the id `disk`, where disks are stored on one node or by a provider.
    #[must_use]
    pub fn named_after(&self, disk: DiskUuid, index: u32) -> Self {
        let mut copy = self.clone();
        match &mut copy {
            Self::Plain { name, .. } | Self::Thin { name, .. } => {
                *name = format!("{disk}.disk{index}");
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

    /// The pool that it takes its space from: a directory, a volume group.
    #[must_use]
    pub fn pool(&self) -> &str {
        (self.template().rules().pool_of)(self)
    }

    /// What identifies it in its storage, with the names that Ganeti gives to the parts.
    #[must_use]
    pub fn id(&self) -> Vec<(&'static str, String)> {
        (self.template().rules().id)(self)
    }
}

/// For people: `file /srv/disks/a`, `volume xenvg/a`.
impl std::fmt::Display for DiskLocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.template().rules().kind {
            DiskKind::Record => f.write_str("record"),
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
        for template in DiskTemplate::ALL.into_iter().filter(|one| *one != DiskTemplate::Diskless) {
            let rules = template.rules();
            let pool = (rules.pool)(&cluster);
            let new = NewDisk {
                uuid: DiskUuid(Uuid::nil()),
                index: 3,
                instance: &instance,
                pool,
                directory: None,
                ext_params: &BTreeMap::new(),
                defaults: Defaults::of(&cluster),
            };
            let location = (rules.locate)(&new);
            assert_eq!(location.template(), template);
            assert!(location.pool().starts_with(pool), "{location:?}");
            let holds_data = rules.kind != DiskKind::Record;
            assert_eq!(!location.id().is_empty(), holds_data, "{template}");
        }
    }
}
