//! Invariant: every acknowledged job ends exactly once. It is never lost, and its record does not
//! change after it has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gantry_engine::state::ClusterState;
use gantry_model::ids::JobId;
use gantry_model::jobs::JobRecord;

/// The jobs that were seen to end, across all restarts of the leader.
#[derive(Default)]
pub struct History {
    ended: BTreeMap<JobId, Arc<JobRecord>>,
}

impl History {
    /// Checks that no ended job has changed. Call it with every state.
    pub fn observe(&mut self, state: &ClusterState) -> Vec<String> {
        let mut violations = Vec::new();
        for (id, record) in &state.jobs {
            match self.ended.get(id) {
                Some(first) if first != record => {
                    violations.push(format!(
                        "job {id} had ended as {} and is {} now",
                        first.status(),
                        record.status()
                    ));
                }
                Some(_) => {}
                None if record.status().is_final() && record.end.is_some() => {
                    self.ended.insert(*id, record.clone());
                }
                None => {}
            }
        }
        violations
    }
}

/// Checks that every acknowledged job exists and has ended. Call it once the cluster is idle.
#[must_use]
pub fn check_all_ended(state: &ClusterState, acknowledged: &BTreeSet<JobId>) -> Vec<String> {
    let mut violations = Vec::new();
    for id in acknowledged {
        match state.jobs.get(id) {
            None => violations.push(format!("job {id} was acknowledged and is lost")),
            Some(job) if !job.status().is_final() || job.end.is_none() => {
                violations.push(format!("job {id} has not ended: {}", job.status()));
            }
            Some(_) => {}
        }
    }
    violations
}
