//! Invariant: a finished job holds no lock and waits for none.

use gantry_engine::state::ClusterState;
use gantry_model::jobs::locks::LockRow;

/// Checks the locks in the cluster state. This holds at every revision.
#[must_use]
pub fn check_state(state: &ClusterState) -> Vec<String> {
    let finished = state.locks.keys().filter(|job| !state.unfinished.contains(*job));
    finished.map(|job| format!("job {job} has ended and holds locks in the log")).collect()
}

/// Checks the rows of the lock table. This only holds once all jobs have ended.
#[must_use]
pub fn check_rows(state: &ClusterState, rows: &[LockRow]) -> Vec<String> {
    let mut violations = Vec::new();
    for row in rows {
        let waiting = row.pending.iter().flat_map(|(_, jobs)| jobs);
        for job in row.owners.iter().chain(waiting) {
            if !state.unfinished.contains(job) {
                violations.push(format!("job {job} has ended and is in the table at {}", row.name));
            }
        }
    }
    violations
}
