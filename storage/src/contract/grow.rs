//! The optional capability to grow disks.
//!
//! - The new size is absolute. A disk that is already large enough is unchanged, so disks never
//!   shrink and growing is idempotent.
//! - The content is preserved. The backend reports whether the added space reads as zeros.
//! - Growing is atomic: after a failure, the disk has its old size.
//! - A disk can grow while a guest uses it. The guest sees the new size once its hypervisor has
//!   been notified.

use futures_util::future::BoxFuture;
use gantry_model::config::Volume;

use crate::contract::AllocatedSpace;
use crate::error::StorageError;

/// A backend whose disks can grow.
pub trait Grow: Send + Sync {
    /// Grows a disk to at least `disk.size`.
    ///
    /// # Errors
    /// Fails if the disk does not exist (`NotFound`) or there is not enough free space.
    fn grow<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>>;
}
