//! What a shared storage promises that can keep a lost node from writing.

use futures_util::future::BoxFuture;
use gantry_model::config::Volume;

use crate::error::StorageError;

/// A node that is marked offline may still run a guest.
pub trait Fence: Send + Sync {
    /// Called when a guest has opened the disk, for a storage that forgets a silent client.
    ///
    /// # Errors
    /// When that cannot be recorded.
    fn note_clients<'a>(&'a self, _disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async { Ok(()) })
    }

    /// Ends when no earlier client can write to the disk. Their other disks are not affected.
    /// Returns lines for the job's log.
    ///
    /// # Errors
    /// When a client may still write.
    fn fence<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Vec<String>, StorageError>>;
}
