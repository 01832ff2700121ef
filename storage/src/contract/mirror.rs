//! What a storage promises whose disks have a replica on each of two nodes.
//!
//! - Each replica is asked on its own node, and has a role there ([`MirrorRole`]). It is made with
//!   [`Storage::create`](crate::Storage::create) on each node, and follows the other from then on.
//! - [`Storage::attach`](crate::Storage::attach) makes a replica the primary one, unless it is
//!   shared: then it stays so. [`Storage::detach`](crate::Storage::detach) makes it follow again.
//! - Only a replica that is primary or shared is written to; the other gets the same.
//! - A shared replica becomes the primary one alone only after the other follows, as DRBD has it: a
//!   migration that could not close the new node's replica leaves both shared, and its guest runs
//!   on.
//! - A replica that lacks something is not used, unless the other one is there to give it.
//! - Before a replica is used without its peer, the [`Arbiter`] is asked.
//! - A replica that is in use keeps its role through every [`ReplicaChange`], and its guest runs
//!   on.

use std::sync::{Arc, Mutex, PoisonError};

use futures_util::future::BoxFuture;
use gantry_model::config::replicas::ReplicaStatus;
use gantry_model::config::{MirrorRole, MirrorState, Volume};
use gantry_model::errors::Fault;
use gantry_model::ids::DiskUuid;
use gantry_model::rpc::calls::ReplicaChange;

use crate::error::StorageError;

/// Knows more about a replica than its own metadata: in a cluster, it asks the log.
pub trait Arbiter: Send + Sync {
    /// Records that the running replica of this disk is about to be used. It is asked before a
    /// promotion without a current peer, and after every promotion.
    ///
    /// # Errors
    /// When the replica is stale, or that cannot be ruled out.
    fn permit(&self, disk: DiskUuid) -> BoxFuture<'_, Result<(), Fault>>;
}

/// The arbiter of a storage. A node that restarts its actors sets a new one.
#[derive(Default)]
pub(crate) struct ArbiterSlot(Mutex<Option<Arc<dyn Arbiter>>>);

impl ArbiterSlot {
    pub(crate) fn set(&self, arbiter: Arc<dyn Arbiter>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(arbiter);
    }

    pub(crate) async fn permit(&self, disk: DiskUuid) -> Result<(), StorageError> {
        let arbiter = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let Some(arbiter) = arbiter else { return Ok(()) };
        arbiter.permit(disk).await.map_err(|fault| StorageError::NotPermitted(Box::new(fault)))
    }
}

/// One loss of the peer, after which a fenced replica holds its writes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suspension {
    pub(crate) disk: DiskUuid,
    /// Tells it from later ones.
    pub(crate) id: u32,
}

/// A running replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedReplica {
    /// It is a request if there are suspensions.
    pub status: ReplicaStatus,
    /// Those that began before the status was read.
    pub suspensions: Vec<Suspension>,
}

/// Disks with a replica on each of two nodes, seen from one of them.
pub trait Mirror: Send + Sync {
    /// Sets who is asked before a replica is used. Until then, only the replica's own metadata
    /// decide, which is not safe in a cluster.
    fn set_arbiter(&self, arbiter: Arc<dyn Arbiter>);

    /// All replicas that run on this node.
    ///
    /// # Errors
    /// When they cannot be listed.
    fn observe(&self) -> BoxFuture<'_, Result<Vec<ObservedReplica>, StorageError>>;

    /// Sets whether a primary replica suspends writes when it loses its peer.
    ///
    /// # Errors
    /// When it does not run, or the node cannot do that.
    fn set_fencing(&self, disk: DiskUuid, is_on: bool) -> BoxFuture<'_, Result<(), StorageError>>;

    /// Lets a suspended replica write alone. This has no effect if it has met its peer since.
    ///
    /// # Errors
    /// When the replica cannot be told.
    fn resume(&self, suspension: Suspension) -> BoxFuture<'_, Result<(), StorageError>>;

    /// Gives this replica a role; done again, it changes nothing. `force` takes it as it is: what
    /// only the other replica has is lost.
    ///
    /// # Errors
    /// When it is not there, is to be used and lacks something, or is to be used alone while both
    /// are shared.
    fn set_role<'a>(
        &'a self,
        disk: &'a Volume,
        role: MirrorRole,
        force: bool,
    ) -> BoxFuture<'a, Result<(), StorageError>>;

    /// Makes a change of this replica; done again, it changes nothing. [`ReplicaChange::Verify`]
    /// only connects, and [`ReplicaChange::Confirm`] does nothing: the caller looks at the state.
    ///
    /// # Errors
    /// When its storage is missing, or a renewal would take the only current data from a guest.
    fn change<'a>(
        &'a self,
        disk: &'a Volume,
        change: &'a ReplicaChange,
    ) -> BoxFuture<'a, Result<(), StorageError>>;

    /// Stops this replica, which has no role afterwards. Its data stay.
    ///
    /// # Errors
    /// When something has it open.
    fn stop<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>>;

    /// Stops all replicas on this node, even those of disks that it no longer knows, and returns
    /// their ids.
    ///
    /// # Errors
    /// When one is in use. The others are stopped all the same.
    fn stop_all(&self) -> BoxFuture<'_, Result<Vec<DiskUuid>, StorageError>>;

    /// How this replica stands now. What it still has to get changes as long as it gets something:
    /// whoever waits for it gives up otherwise.
    ///
    /// # Errors
    /// When it is not there, or that cannot be found out.
    fn state<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<MirrorState, StorageError>>;
}
