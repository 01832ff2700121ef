//! An attached disk.

use std::path::PathBuf;

/// How an attached disk is reached on its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Device {
    /// A file or a block device.
    Path(PathBuf),
    /// The hypervisor connects to the storage by itself, as the location of the disk says.
    Network,
    /// No data: an entry in the list of a fake storage.
    Record,
}
