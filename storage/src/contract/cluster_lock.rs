//! The optional capability of a backend whose metadata all nodes share, and only one may change.

use std::convert::Infallible;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_model::errors::Fault;

/// A lock that one node of the cluster holds at a time. A backend makes one call at a time.
pub trait ClusterLock: Send + Sync {
    /// Takes the lock, and waits a while if another node has it. This node may hold it already.
    ///
    /// # Errors
    /// A fault if the lock stays taken or the master does not answer. This node may then hold it.
    fn acquire(&self) -> BoxFuture<'_, Result<(), Fault>>;

    /// Releases the lock if this node holds it, and cancels its unanswered requests for it.
    ///
    /// # Errors
    /// A fault if the master does not answer.
    fn release(&self) -> BoxFuture<'_, Result<(), Fault>>;
}

/// A backend that changes its metadata only under a [`ClusterLock`].
pub trait SharedMetadata: Send + Sync {
    /// Lets the backend use `lock`. It changes nothing unless the returned future is being polled,
    /// which releases the lock after each change, and after those of an earlier process.
    fn serve(&self, lock: Arc<dyn ClusterLock>) -> BoxFuture<'_, Infallible>;
}
