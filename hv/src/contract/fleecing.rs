//! What a hypervisor promises that shows the disks of a running guest as they were at one moment.
//!
//! It saves what the guest overwrites in a scratch file. If that fails or hangs, the view breaks,
//! and the guest continues. It also records which parts change from each *mark* on, until the guest
//! stops or leaves the node.

use std::path::{Path, PathBuf};

use futures_util::future::BoxFuture;
use gantry_model::ids::{DiskUuid, InstanceUuid};

use crate::error::HvError;

/// What is to be shown.
pub struct ViewRequest<'a> {
    /// Whose marks these are. Of its older ones, only those in `since` remain.
    pub series: &'a str,
    /// The name of this moment.
    pub mark: &'a str,
    /// An empty file that the views may replace and remove.
    pub scratch: &'a Path,
    /// Disks that the guest uses, none of them the firmware's.
    pub disks: &'a [ViewedDisk],
}

/// One disk of a request.
pub struct ViewedDisk {
    /// Also the name of its NBD export.
    pub disk: DiskUuid,
    /// An earlier mark, and the length that the disk had then, if the changes since are enough.
    pub since: Option<(String, u64)>,
}

/// Views that can be read.
pub struct OpenViews {
    /// Where the NBD server listens.
    pub socket: PathBuf,
    /// For each disk: the dirty bitmap with its changes, if they are known. Only those parts can be
    /// read then.
    pub bitmaps: Vec<Option<String>>,
    /// If set, a read must not cross a multiple of it, and the allocation cannot be trusted.
    pub piece_bytes: Option<u64>,
}

/// Shows disks that are in use.
pub trait Views: Send + Sync {
    /// Opens views of a guest that is held, and has none. After a failure they must be closed.
    fn open<'a>(
        &'a self,
        instance: InstanceUuid,
        request: &'a ViewRequest<'a>,
    ) -> BoxFuture<'a, Result<OpenViews, HvError>>;

    /// Closes whatever there is of them; the marks stay. Succeeds if the guest does not run.
    fn close(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<(), HvError>>;
}
