//! The optional capability to replicate each disk between two nodes.
//!
//! - Each replica is managed on its own node and has a [`MirrorRole`] there.
//!   [`Storage::create`](crate::Storage::create) creates it on each node, as a secondary.
//! - [`Storage::attach`](crate::Storage::attach) promotes a replica to primary, unless it is
//!   shared (dual-primary). [`Storage::detach`](crate::Storage::detach) demotes it again.
//! - Only a primary or shared replica accepts writes, and it replicates them to its peer.
//! - As in DRBD, a shared replica becomes the only primary only after its peer has been demoted. If
//!   a migration cannot close the replica on the target node, both replicas stay shared and the
//!   guest keeps running.
//! - An outdated replica is not used unless its peer is available to supply the missing data.
//! - The [`Arbiter`] must agree before a replica is used without its peer.
//! - A replica that is in use keeps its role through every [`ReplicaChange`], and its guest keeps
//!   running.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_model::config::replicas::ReplicaStatus;
use gantry_model::config::{MirrorRole, MirrorState, Volume};
use gantry_model::errors::Fault;
use gantry_model::ids::DiskUuid;
use gantry_model::rpc::calls::ReplicaChange;
use parking_lot::Mutex;

use crate::error::StorageError;

/// Decides whether a replica may be used. In a cluster it consults the Raft log, which knows more
/// than the replica's own metadata.
pub trait Arbiter: Send + Sync {
    /// Records that this node's running replica of `disk` is about to be used. Called before a
    /// promotion without an up-to-date peer, and after every promotion.
    ///
    /// # Errors
    /// A fault if the replica is stale or may be stale.
    fn request_use(&self, disk: DiskUuid) -> BoxFuture<'_, Result<(), Fault>>;
}

/// Holds a backend's arbiter. A node replaces the arbiter when it restarts its actors.
#[derive(Default)]
pub(crate) struct ArbiterSlot(Mutex<Option<Arc<dyn Arbiter>>>);

impl ArbiterSlot {
    pub(crate) fn set(&self, arbiter: Arc<dyn Arbiter>) {
        *self.0.lock() = Some(arbiter);
    }

    pub(crate) async fn request_use(&self, disk: DiskUuid) -> Result<(), StorageError> {
        let arbiter = self.0.lock().clone();
        let Some(arbiter) = arbiter else { return Ok(()) };
        arbiter.request_use(disk).await.map_err(|fault| StorageError::NotPermitted(Box::new(fault)))
    }
}

/// A suspension of writes on a fenced replica, caused by one loss of the connection to its peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suspension {
    pub(crate) disk: DiskUuid,
    /// Distinguishes this suspension from later ones of the same disk.
    pub(crate) id: u32,
}

/// The observed state of a running replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedReplica {
    /// The status to report. `is_request` is set if there are suspensions.
    pub status: ReplicaStatus,
    /// The suspensions that began before the status was read.
    pub suspensions: Vec<Suspension>,
}

/// A backend that replicates each disk between two nodes, seen from one of these nodes.
pub trait Mirror: Send + Sync {
    /// Sets the arbiter that must agree before a replica is used. Without an arbiter only the
    /// replica's own metadata decides, which is not safe in a cluster.
    fn set_arbiter(&self, arbiter: Arc<dyn Arbiter>);

    /// Lists all replicas that are running on this node.
    ///
    /// # Errors
    /// `DrbdUnusable` or `Io` if the replicas cannot be listed.
    fn observe(&self) -> BoxFuture<'_, Result<Vec<ObservedReplica>, StorageError>>;

    /// Sets whether a primary replica suspends writes when it loses its peer.
    ///
    /// # Errors
    /// `DrbdUnusable` or `Io` if the replica is not running or the node does not support fencing.
    fn set_fencing(&self, disk: DiskUuid, is_on: bool) -> BoxFuture<'_, Result<(), StorageError>>;

    /// Resumes writes without the peer. Has no effect if the replica has reconnected in between.
    ///
    /// # Errors
    /// `Io` if the replica cannot be notified.
    fn resume(&self, suspension: Suspension) -> BoxFuture<'_, Result<(), StorageError>>;

    /// Sets the role of this node's replica. This is idempotent. `force` promotes even an outdated
    /// replica, which loses any data that only the peer has.
    ///
    /// # Errors
    /// `NotFound` if the replica does not exist, `Outdated` or `Inconsistent` if it cannot be
    /// promoted, and `StillShared` if it is to be the only primary while both replicas are shared.
    fn set_role<'a>(
        &'a self,
        disk: &'a Volume,
        role: MirrorRole,
        force: bool,
    ) -> BoxFuture<'a, Result<(), StorageError>>;

    /// Applies a change to this node's replica. This is idempotent. [`ReplicaChange::Verify`] only
    /// connects, and [`ReplicaChange::Confirm`] does nothing: the caller then checks the state.
    ///
    /// # Errors
    /// Fails if the backing storage is missing, or if renewing the replica would destroy the only
    /// up-to-date data of a guest.
    fn change<'a>(
        &'a self,
        disk: &'a Volume,
        change: &'a ReplicaChange,
    ) -> BoxFuture<'a, Result<(), StorageError>>;

    /// Stops this node's replica, which then has no role. Its data is preserved.
    ///
    /// # Errors
    /// `InUse` if a process has the device open.
    fn stop<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>>;

    /// Stops all replicas on this node, even those of disks that the node no longer knows, and
    /// returns their ids.
    ///
    /// # Errors
    /// Fails if a replica is in use. The other replicas are still stopped.
    fn stop_all(&self) -> BoxFuture<'_, Result<Vec<DiskUuid>, StorageError>>;

    /// Returns the current state of this node's replica. `missing` must keep changing while a
    /// resync makes progress, because callers treat a constant value as a stall.
    ///
    /// # Errors
    /// Fails if the replica does not exist or cannot be inspected.
    fn state<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<MirrorState, StorageError>>;
}
