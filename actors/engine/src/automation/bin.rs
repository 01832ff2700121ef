//! Purges what has been in the bin for its time.

use std::collections::BTreeMap;

use gantry_model::config::bin::BinEntry;
use gantry_model::opcodes::NewJob;
use gantry_model::reasons::Reason;
use gantry_model::units::{Millis, Timestamp};
use uuid::Uuid;

use crate::state::ClusterState;

/// The time between two attempts to purge an entry. A lower value fills the list of jobs while a
/// storage is broken.
const RETRY_DELAY: Millis = Millis(3_600_000);

/// Maximum number of jobs for one call. More would crowd out those of users.
const JOBS_MAX: usize = 50;

/// Decides which entries of the bin to purge. A new master only makes one attempt too many.
#[derive(Debug, Default)]
pub struct BinScheduler {
    last_attempts: BTreeMap<Uuid, Timestamp>,
}

impl BinScheduler {
    /// Returns the jobs that are due. An entry waits while one of its nodes is offline.
    pub fn poll(&mut self, state: &ClusterState, now: Timestamp) -> Vec<NewJob> {
        self.last_attempts.retain(|_, at| !at.has_passed(RETRY_DELAY, now));
        let is_drained =
            state.cluster.as_ref().is_some_and(|cluster| cluster.settings.queue_drained);
        if is_drained || state.has_ended() {
            return Vec::new();
        }
        let is_offline = |name: &String| state.find_node(name).is_ok_and(|node| node.offline);
        let is_due = |entry: &BinEntry| {
            entry.deletion.until <= now
                && !self.last_attempts.contains_key(&entry.uuid)
                && !entry.nodes.iter().any(is_offline)
        };
        let due = Vec::from_iter(state.bin().into_iter().rev().filter(is_due).take(JOBS_MAX));
        self.last_attempts.extend(due.iter().map(|entry| (entry.uuid, now)));
        let to_job = |entry: BinEntry| {
            let mut request = entry.purge(false);
            request.common.reason.push(Reason::new("gantry:bin", "its time has ended", now));
            NewJob { ops: vec![request] }
        };
        due.into_iter().map(to_job).collect()
    }
}
