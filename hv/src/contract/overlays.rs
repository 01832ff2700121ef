//! Overlays that let a guest run while its disks are still being restored.
//!
//! The guest reads from an NBD server and writes to a temporary overlay. Meanwhile the caller
//! copies the server's content to the disk. If the server goes away, the guest's reads block until
//! a new one is available. The overlay is lost when the guest exits.

use std::os::unix::net::UnixListener;
use std::path::Path;

use futures_util::future::BoxFuture;
use gantry_model::ids::{DiskUuid, InstanceUuid};

use crate::contract::migration::Progress;
use crate::error::HvError;

type HvFuture<'a, T = ()> = BoxFuture<'a, Result<T, HvError>>;

/// Manages overlays. All methods are idempotent, and fail if the guest is not running.
pub trait Overlays: Send + Sync {
    /// Creates the socket on which the NBD server for a disk must listen.
    fn listen(&self, instance: InstanceUuid, disk: DiskUuid) -> HvFuture<'_, UnixListener>;

    /// Replaces a disk with an overlay before the guest has executed. The NBD server must already
    /// be serving. The file `scratch` is replaced and later removed.
    fn insert_overlay<'a>(
        &'a self,
        instance: InstanceUuid,
        disk: DiskUuid,
        scratch: &'a Path,
    ) -> HvFuture<'a>;

    /// Merges the overlay into the disk in the background. `None` once the guest uses the disk.
    fn merge(&self, instance: InstanceUuid, disk: DiskUuid) -> HvFuture<'_, Option<Progress>>;
}
