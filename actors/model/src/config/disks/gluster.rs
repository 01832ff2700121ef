//! The `gluster` template: image files in a Gluster volume that each node mounts.

use serde::{Deserialize, Serialize};

use super::{DiskKind, DiskLocation, Features, Lookup, NewDisk, Reach, Rules};
use crate::params::{InheritedValue, inherited_params};

inherited_params! {
    /// The parameters of new `gluster` disks.
    GlusterParams, GlusterOverrides {
        access "access": GlusterAccess = GlusterAccess::Kernelspace;
        /// The server that describes the volume.
        host "host": String = "127.0.0.1".to_owned();
        /// The port of that server.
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

/// The default directory below which nodes mount Gluster volumes.
pub const GLUSTER_DIRECTORY: &str = "/var/run/gantry/gluster";

pub(crate) const RULES: Rules = Rules {
    features: Features {
        // A guest's device for Gluster has fewer features than the others, and cannot change.
        live_conversion: false,
        ignores_write_zeroes: true,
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
