//! What a storage promises whose disks can get another name.
//!
//! So a volume that an administrator has made becomes a disk of an instance, with its content.
//!
//! - Absolute: done again, it changes nothing and succeeds.
//! - Nothing is overwritten: a name that is taken is refused.

use futures_util::future::BoxFuture;
use gantry_model::rpc::calls::DiskRename;

use crate::error::StorageError;

/// Disks that can get another name.
pub trait Rename: Send + Sync {
    /// Gives a disk its new name, and its owner.
    ///
    /// # Errors
    /// When there is no disk of the old name, something uses it, or the new name is taken.
    fn rename<'a>(&'a self, rename: &'a DiskRename) -> BoxFuture<'a, Result<(), StorageError>>;
}
