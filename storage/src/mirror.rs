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
//! - A replica that is in use keeps its role through every [`ReplicaChange`], and its guest runs
//!   on.

use futures_util::future::BoxFuture;
use gantry_model::ids::DiskUuid;
use gantry_model::node_calls::ReplicaChange;
use gantry_model::objects::{MirrorRole, MirrorState, Volume};

use crate::error::StorageError;

/// Disks with a replica on each of two nodes, seen from one of them.
pub trait Mirror: Send + Sync {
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
