//! The optional capability to make an existing file the content of a disk, without a copy.

use std::fs::File;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_model::config::Volume;

use crate::error::StorageError;

/// A backend whose disks are raw files.
pub trait TakeFile: Send + Sync {
    /// Replaces the content of a new disk with that of `file`, and flushes it. It is
    /// safe to repeat. Returns `false`, and changes nothing, if the data has to be copied instead.
    ///
    /// The file keeps its old name. The caller must remove that before the disk is written to.
    ///
    /// # Errors
    /// `NotFound` if the disk does not exist, or `NoSpace` if its holes cannot be reserved.
    fn take_file<'a>(
        &'a self,
        disk: &'a Volume,
        file: &'a Arc<File>,
    ) -> BoxFuture<'a, Result<bool, StorageError>>;
}
