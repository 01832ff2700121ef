//! The `file` template: image files in a local directory of the node.

use super::{Backing, DiskKind, DiskLocation, Features, NewDisk, Reach, Rules};

/// Ganeti's default file driver.
const DRIVER: &str = "loop";

pub(crate) const RULES: Rules = Rules {
    features: Features {
        backing: Backing::Directory,
        user_snapshots: true,
        pool_setting: Some("file_storage_dir"),
        ..Features::NONE
    },
    ganeti_name: "file",
    reach: Reach::Node,
    kind: DiskKind::File,
    pool: |cluster| &cluster.file_storage_dir,
    locate: |new| DiskLocation::File { path: new_disk_path(new) },
    pool_of: disk_path,
    id: |location| vec![("DRIVER", DRIVER.into()), ("ID", disk_path(location).into())],
};

/// The path of a new disk, in the same layout as in Ganeti.
pub(crate) fn new_disk_path(new: &NewDisk<'_>) -> String {
    let NewDisk { uuid, index, instance, pool, directory, .. } = new;
    let subdirectory = directory.map_or(String::new(), |directory| format!("{directory}/"));
    format!("{pool}/{subdirectory}{instance}/{uuid}.file.disk{index}")
}

/// The path of an existing disk. It also serves as the pool: its file system has the free space.
pub(crate) fn disk_path(location: &DiskLocation) -> &str {
    match location {
        DiskLocation::File { path } | DiskLocation::SharedFile { path } => path,
        _ => "",
    }
}
