//! The `blockdev` template: block devices that an administrator has attached to all nodes.

use super::{Backing, DiskKind, DiskLocation, Features, Reach, Rules};
use crate::params::is_normalized_abs_path;

/// Only device names below this directory are the same on every node and after every boot.
const STABLE_NAMES_DIR: &str = "/dev/disk/";

/// Such a disk is always adopted, and keeps its path.
pub(crate) const RULES: Rules = Rules {
    features: Features { backing: Backing::ExistingDevices, adopts: true, ..Features::NONE },
    ganeti_name: "blockdev",
    reach: Reach::Everywhere,
    kind: DiskKind::BlockDevice,
    pool: |_| STABLE_NAMES_DIR,
    locate: |_| DiskLocation::Blockdev { path: STABLE_NAMES_DIR.to_owned() },
    pool_of: path,
    id: |location| vec![("DRIVER", "manual".into()), ("ID", path(location).into())],
};

fn path(location: &DiskLocation) -> &str {
    if let DiskLocation::Blockdev { path } = location { path } else { "" }
}

/// A device path that is not stable. The message is meant to be printed after the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("is not a path below {STABLE_NAMES_DIR}")]
pub struct InvalidDevicePath;

/// Checks that the device at `path` may be adopted as a disk.
///
/// # Errors
/// [`InvalidDevicePath`] unless it is a plain path below `/dev/disk/`.
pub fn check_device_path(path: &str) -> Result<(), InvalidDevicePath> {
    if path.starts_with(STABLE_NAMES_DIR) && is_normalized_abs_path(path) {
        Ok(())
    } else {
        Err(InvalidDevicePath)
    }
}
