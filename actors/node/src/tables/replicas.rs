//! The last report of this node's replicas to the master.

use gantry_model::config::replicas::ReplicaStatus;
use gantry_model::ids::Revision;
use tokio::sync::{Mutex, Notify};
use tokio::time::Instant;

/// The node's exchange with the master about its replicas.
#[derive(Default)]
pub(crate) struct ReplicaReports {
    /// Locked from observing the replicas until the master has answered.
    pub(crate) last: Mutex<LastReport>,
    /// Notified when a call may have started a replica.
    pub(crate) changed: Notify,
}

#[derive(Default)]
pub(crate) struct LastReport {
    pub(crate) revision: Revision,
    /// `None` until a master has answered.
    pub(crate) wants_fencing: Option<bool>,
    /// The replicas as last observed.
    pub(crate) seen: Vec<ReplicaStatus>,
    /// When the master acknowledged `seen`, unless the report must be repeated.
    pub(crate) acknowledged: Option<Instant>,
}
