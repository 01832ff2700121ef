//! Image files in a directory of the node (row D72).

use super::{Backing, DiskKind, DiskLocation, Features, NewDisk, Reach, Rules};

/// The driver of disks in files, of which Ganeti has one for each hypervisor; this is its default.
const DRIVER: &str = "loop";

pub(crate) const RULES: Rules = Rules {
    features: Features {
        backing: Backing::Directory,
        user_snapshots: true,
        pool_setting: Some("file_storage_dir"),
        ..Features::NONE
    },
    in_ganeti: "file",
    reach: Reach::Node,
    kind: DiskKind::File,
    pool: |cluster| &cluster.file_storage_dir,
    locate: |new| DiskLocation::File { path: path(new) },
    pool_of: file,
    id: |location| vec![("DRIVER", DRIVER.into()), ("ID", file(location).into())],
};

/// As in Ganeti (row D50).
pub(crate) fn path(new: &NewDisk<'_>) -> String {
    let NewDisk { uuid, index, instance, pool, directory, .. } = new;
    let below = directory.map_or(String::new(), |directory| format!("{directory}/"));
    format!("{pool}/{below}{instance}/{uuid}.file.disk{index}")
}

/// The path of a disk. Its file system says what is free there.
pub(crate) fn file(location: &DiskLocation) -> &str {
    match location {
        DiskLocation::File { path } | DiskLocation::SharedFile { path } => path,
        _ => "",
    }
}
