//! Image files in a Gluster volume, which each node mounts (rows D6, D39, D50, S31).

use super::{DiskKind, DiskLocation, NewDisk, Reach, Rules};

/// Below it nodes mount volumes, unless the cluster names another directory (row S34).
pub const GLUSTER_DIRECTORY: &str = "/var/run/gantry/gluster";

pub(super) const RULES: Rules = Rules {
    in_ganeti: "gluster",
    reach: Reach::Everywhere,
    kind: DiskKind::File,
    pool_option: None,
    adopts: false,
    pool: |cluster| &cluster.settings.gluster_storage_dir,
    locate,
    pool_of: path,
    id: |location| vec![("DRIVER", "loop".into()), ("ID", path(location).into())],
};

fn locate(new: &NewDisk<'_>) -> DiskLocation {
    let parameter = |name| new.defaults.disk_parameter("gluster", name);
    let (NewDisk { pool, uuid, index, .. }, volume) = (new, parameter("volume"));
    DiskLocation::Gluster {
        host: parameter("host"),
        port: parameter("port").parse().unwrap_or_default(),
        path: format!("{pool}/{volume}/ganeti/{uuid}.{index}"),
        volume,
    }
}

fn path(location: &DiskLocation) -> &str {
    if let DiskLocation::Gluster { path, .. } = location { path } else { "" }
}
