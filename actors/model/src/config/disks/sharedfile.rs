//! The `sharedfile` template: image files in a directory that all nodes share.

use super::{Backing, DiskLocation, Features, Fencing, Reach, Rules, file};

pub(crate) const RULES: Rules = Rules {
    features: Features {
        backing: Backing::Directory,
        user_snapshots: true,
        fencing: Fencing::LockLease,
        pool_setting: Some("shared_file_storage_dir"),
        pool_has_owner: true,
        ..Features::NONE
    },
    ganeti_name: "sharedfile",
    reach: Reach::Everywhere,
    pool: |cluster| &cluster.shared_file_storage_dir,
    locate: |new| DiskLocation::SharedFile { path: file::new_disk_path(new) },
    ..file::RULES
};
