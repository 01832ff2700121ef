//! Checks all invariants of an idle cluster.

use std::collections::BTreeSet;

use gantry_engine::state::ClusterState;
use gantry_model::ids::JobId;
use gantry_store::ArchiveLookup;

use crate::{SimCluster, invariants};

impl SimCluster {
    /// Returns the acknowledged jobs, except those that are archived as ended.
    async fn unarchived_jobs(&self, state: &ClusterState) -> BTreeSet<JobId> {
        let mut current = self.acknowledged_jobs();
        for id in self.acknowledged_jobs().into_iter().filter(|id| !state.jobs.contains_key(id)) {
            match self.store().find_archived_job(id).await.expect("the history can be read") {
                ArchiveLookup::Found(job) if job.status().is_final() && job.end.is_some() => {
                    current.remove(&id);
                }
                ArchiveLookup::Found(_) | ArchiveLookup::BeingFetched | ArchiveLookup::Unknown => {}
            }
        }
        current
    }

    /// Waits until all jobs have ended, and checks all invariants. Returns the violations,
    /// including those that were recorded earlier.
    ///
    /// # Panics
    /// If the jobs do not end.
    pub async fn check_invariants(&self) -> Vec<String> {
        self.wait_until_idle().await;
        let state = self.state();
        let rows = self.client().query_locks().await.expect("the lock actor answers");
        let guests = self.guests();
        let running = guests.list_guests().await.expect("a store in memory");
        let disks = self.disks().disks().await.expect("a store in memory");
        let (mut violations, n_states) = self.monitor.report();
        assert!(n_states > 0, "nobody watched the log");
        violations.extend(guests.violations().await.expect("a store in memory"));
        violations.extend(self.disks().violations().await.expect("a store in memory"));
        violations.extend(invariants::exclusive_owners::check_rows(&rows));
        violations.extend(invariants::released_locks::check_rows(&state, &rows));
        violations.extend(invariants::guest_once::check(&running));
        violations.extend(invariants::guests_match_config::check(&state, &running));
        let current = self.unarchived_jobs(&state).await;
        violations.extend(invariants::jobs_end_once::check_all_ended(&state, &current));
        violations.extend(invariants::disks_in_place::check(&state, &disks));
        violations.extend(invariants::replicas_in_role::check(&state, &disks));
        violations.extend(invariants::no_orphans::check(&state, &disks, &running));
        violations
    }

    /// Asserts that [`Self::check_invariants`] finds no violation.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub async fn assert_invariants(&self) {
        let violations = self.check_invariants().await;
        assert!(
            violations.is_empty(),
            "seed {}:\n{}",
            self.environment.seed,
            violations.join("\n")
        );
    }
}
