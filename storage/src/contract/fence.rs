//! Fencing for shared storage: prevents an unreachable node from writing to a disk.

use futures_util::future::BoxFuture;
use gantry_model::config::Volume;

use crate::error::StorageError;

/// A backend that can fence clients. A node that is marked offline may still be running a guest.
pub trait Fence: Send + Sync {
    /// Records the current clients after a guest has opened the disk. Needed for storage that
    /// forgets a client when it stops responding.
    ///
    /// # Errors
    /// The backend's tool error if the clients cannot be recorded.
    fn record_clients<'a>(&'a self, _disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async { Ok(()) })
    }

    /// Waits until no earlier client can write to the disk. The clients' other disks are not
    /// affected. Returns lines for the job's log.
    ///
    /// # Errors
    /// Any error means that a client may still be able to write.
    fn fence<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Vec<String>, StorageError>>;
}
