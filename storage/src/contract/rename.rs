//! The optional capability to rename disks.
//!
//! It is used to adopt a volume that an administrator has created, with its content.
//!
//! - Renaming is idempotent.
//! - Renaming never overwrites a disk: it fails if the new name is taken.

use futures_util::future::BoxFuture;
use gantry_model::rpc::calls::DiskRename;

use crate::error::StorageError;

/// A backend whose disks can be renamed.
pub trait Rename: Send + Sync {
    /// Renames a disk and sets its owner.
    ///
    /// # Errors
    /// `NotFound` if no disk has the old name, `InUse`, or `Conflict` if the new name is taken.
    fn rename<'a>(&'a self, rename: &'a DiskRename) -> BoxFuture<'a, Result<(), StorageError>>;
}
