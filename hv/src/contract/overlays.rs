//! What a hypervisor promises that runs a guest before its disks have their content.
//!
//! The guest reads from an NBD server and writes to a temporary overlay. Meanwhile the caller
//! copies the server's content to the disk. If the server goes away, the guest's reads wait for the
//! next one. The overlay ends with the guest.

use std::os::unix::net::UnixListener;
use std::path::Path;

use futures_util::future::BoxFuture;
use gantry_model::ids::{DiskUuid, InstanceUuid};

use crate::contract::migration::Progress;
use crate::error::HvError;

type Done<'a, T = ()> = BoxFuture<'a, Result<T, HvError>>;

/// Every method can be repeated, and fails if the guest does not run.
pub trait Overlays: Send + Sync {
    /// A new socket for the server of a disk.
    fn listen(&self, instance: InstanceUuid, disk: DiskUuid) -> Done<'_, UnixListener>;

    /// Puts an overlay in the place of a disk of a guest that has not executed yet. The server must
    /// answer. `scratch` is replaced and removed.
    fn cover<'a>(&'a self, instance: InstanceUuid, disk: DiskUuid, scratch: &'a Path) -> Done<'a>;

    /// Copies the overlay onto the disk, in the background. `None` once the guest uses the disk.
    fn merge(&self, instance: InstanceUuid, disk: DiskUuid) -> Done<'_, Option<Progress>>;
}
