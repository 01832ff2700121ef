//! The `gluster` template: image files in a Gluster volume that each node mounts.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{DiskKind, DiskLocation, Features, Fencing, Lookup, NewDisk, Reach, Rules};
use crate::config::Defaults;
use crate::params::{InheritedValue, inherited_params};

inherited_params! {
    /// The parameters of new `gluster` disks.
    GlusterParams, GlusterOverrides {
        access "access": GlusterAccess = GlusterAccess::Kernelspace;
        /// The servers that describe the volume, separated by `+`. They are tried in this order.
        host "host": String = "127.0.0.1".to_owned();
        /// The port of those servers.
        port "port": u16 = 24_007;
        volume "volume": String = "gv0".to_owned();
    }
}

/// How a guest reaches a disk in Gluster. Ganeti also has `userspace`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum GlusterAccess {
    /// Through a mount of its node.
    Kernelspace,
}

impl InheritedValue for GlusterAccess {
    const EXPECTED: &'static str = "kernelspace, because QEMU 11 has no driver for Gluster";

    fn parse(text: &str) -> Option<Self> {
        (text == "kernelspace").then_some(Self::Kernelspace)
    }

    fn to_text(&self) -> String {
        "kernelspace".to_owned()
    }
}

/// A Gluster volume, and where the nodes mount it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GlusterVolume {
    pub name: String,
    /// The servers that describe the volume, in the order in which they are tried.
    pub hosts: Vec<String>,
    pub port: u16,
    /// An absolute path.
    pub mount_point: String,
}

impl GlusterVolume {
    pub(super) fn for_new_disks(directory: &str, defaults: Defaults<'_>) -> Self {
        let GlusterParams { host, port, volume, .. } = defaults.disk_overrides().gluster().filled();
        let mount_point = format!("{directory}/{volume}");
        Self { name: volume, hosts: split_hosts(&host), port, mount_point }
    }

    /// The volume that holds a disk; `None` for a disk of another template.
    #[must_use]
    pub fn containing(location: &DiskLocation) -> Option<Self> {
        let DiskLocation::Gluster { host, port, volume, path } = location else { return None };
        let mount_point = Path::new(path).ancestors().nth(2).unwrap_or(Path::new(""));
        let mount_point = mount_point.display().to_string();
        Some(Self { name: volume.clone(), hosts: split_hosts(host), port: *port, mount_point })
    }
}

fn split_hosts(hosts: &str) -> Vec<String> {
    hosts.split('+').map(str::to_owned).collect()
}

/// The default directory below which nodes mount Gluster volumes.
pub const GLUSTER_DIRECTORY: &str = "/var/run/gantry/gluster";

pub(crate) const RULES: Rules = Rules {
    features: Features {
        // A guest's device for Gluster has fewer features than the others, and cannot change.
        live_conversion: false,
        ignores_write_zeroes: true,
        fencing: Fencing::LockLease,
        lookup: Lookup::Remote,
        pool_setting: Some("gluster_storage_dir"),
        ..Features::NONE
    },
    ganeti_name: "gluster",
    reach: Reach::Everywhere,
    kind: DiskKind::File,
    pool: |cluster| &cluster.settings.gluster_storage_dir,
    locate,
    pool_of: path,
    id: |location| vec![("DRIVER", "loop".into()), ("ID", path(location).into())],
};

fn locate(new: &NewDisk<'_>) -> DiskLocation {
    let NewDisk { pool, uuid, index, .. } = new;
    let GlusterParams { host, port, volume, .. } = new.defaults.disk_overrides().gluster().filled();
    DiskLocation::Gluster {
        host,
        port,
        path: format!("{pool}/{volume}/ganeti/{uuid}.{index}"),
        volume,
    }
}

fn path(location: &DiskLocation) -> &str {
    if let DiskLocation::Gluster { path, .. } = location { path } else { "" }
}
