//! What a storage promises whose disks have a half on each of two nodes.
//!
//! - Each half is asked on its own node, and has a role there ([`MirrorRole`]). It is made with
//!   [`Storage::create`](crate::Storage::create) on each node, and follows the other from then on.
//! - [`Storage::attach`](crate::Storage::attach) makes a half the primary one, unless it is shared:
//!   then it stays so. [`Storage::detach`](crate::Storage::detach) makes it follow again.
//! - Only a half that is primary or shared is written to; the other gets the same.
//! - A shared half becomes the primary one alone only after the other follows, as DRBD has it: a
//!   migration that could not close the new node's half leaves both shared, and its guest runs on.
//! - A half that lacks something is not used, unless the other one is there to give it.

use futures_util::future::BoxFuture;
use gantry_model::objects::{MirrorRole, MirrorState, Volume};

use crate::error::StorageError;

/// Disks with a half on each of two nodes, seen from one of them.
pub trait Mirror: Send + Sync {
    /// Gives this half a role; done again, it changes nothing. `force` takes it as it is: what only
    /// the other half has is lost.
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

    /// How this half stands now. What it still has to get changes as long as it gets something:
    /// whoever waits for it gives up otherwise.
    ///
    /// # Errors
    /// When it is not there, or that cannot be found out.
    fn state<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<MirrorState, StorageError>>;
}
