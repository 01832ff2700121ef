//! What this node has last told the master about its replicas.

use gantry_model::config::replicas::ReplicaStatus;
use gantry_model::ids::Revision;
use tokio::sync::{Mutex, Notify};
use tokio::time::Instant;

/// The node's exchange with the master about its replicas.
#[derive(Default)]
pub(crate) struct ReplicaReports {
    /// Held from an observation to its answer.
    pub(crate) last: Mutex<LastReport>,
    /// Told when a call may have started a replica.
    pub(crate) changed: Notify,
}

#[derive(Default)]
pub(crate) struct LastReport {
    pub(crate) revision: Revision,
    /// `None` until a master has answered.
    pub(crate) wants_fencing: Option<bool>,
    /// What the node saw last.
    pub(crate) seen: Vec<ReplicaStatus>,
    /// When the master took that, if it need not hear it again.
    pub(crate) acknowledged: Option<Instant>,
}
