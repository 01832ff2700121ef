//! Maps the names of DRBD resources to disks.
//!
//! A resource is normally named after its disk. One in Ganeti's style is named after its minor,
//! which says nothing about the disk, so a file with that name records whose it is. The files are
//! in `/run`, and vanish with the resources when the machine reboots.

use std::path::Path;

use gantry_host::CommandRunner;
use gantry_host::fs::durable;
use gantry_model::ids::DiskUuid;

use crate::error::StorageError;

/// `fence-peer.sh` reads it too.
pub(super) const OWNERS_DIR: &str = "/run/gantry-drbd-owners";

const GANETI_PREFIX: &str = "resource";

pub(super) fn ganeti_name(minor: u16) -> String {
    format!("{GANETI_PREFIX}{minor}")
}

/// Returns the disk that a resource belongs to, or `None` if it is not one of Gantry's.
pub(super) fn find_owner(runner: &dyn CommandRunner, name: &str) -> Option<DiskUuid> {
    if !name.starts_with(GANETI_PREFIX) {
        return name.parse().ok();
    }
    runner.read_kernel_file(&Path::new(OWNERS_DIR).join(name)).ok()?.parse().ok()
}

pub(super) fn set_owner(name: &str, disk: DiskUuid) -> Result<(), StorageError> {
    let path = Path::new(OWNERS_DIR).join(name);
    std::fs::create_dir_all(OWNERS_DIR)
        .and_then(|()| durable::write(&path, disk.to_string().as_bytes()))
        .map_err(|source| StorageError::Io { attempt: "write", path, source })
}
