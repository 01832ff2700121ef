//! What a storage promises whose disks can become larger.
//!
//! - The new size is absolute. A disk that already has it, or is larger, stays as it is: nothing
//!   ever shrinks, and repeating a growth is harmless.
//! - Content is kept. Whether what is added reads as zeros, the storage says.
//! - All or nothing: a growth that fails leaves the disk as large as it was.
//! - A disk can grow while a guest uses it. The guest sees the new size once its hypervisor is
//!   told.

use futures_util::future::BoxFuture;
use gantry_model::config::Volume;

use crate::contract::Allocated;
use crate::error::StorageError;

/// Disks that can become larger.
pub trait Grow: Send + Sync {
    /// Makes a disk at least as large as `disk` says.
    ///
    /// # Errors
    /// When the disk does not exist or there is not enough free space.
    fn grow<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Allocated, StorageError>>;
}
