//! Checks invariants on every state that a Raft member publishes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gantry_model::ids::{MasterTerm, Revision};
use gantry_store::{Snapshot, Store};
use parking_lot::{Mutex, MutexGuard};
use tokio::task::JoinHandle;

use crate::invariants::{exclusive_owners, jobs_end_once, released_locks};

/// The states of all Raft members are compared at every Nth revision. Comparing all of them would
/// take a third of the simulation's time, and states that have diverged stay different.
const COMPARISON_INTERVAL: u64 = 16;

/// How many states are kept for comparison with slower Raft members. A member that is further
/// behind is checked by the store itself, at its snapshots.
const STATES_KEPT: usize = 32;

#[derive(Default)]
struct Observations {
    /// The latest states, by revision. Every Raft member must reach the same ones.
    states: BTreeMap<Revision, Snapshot>,
    ended: jobs_end_once::History,
    violations: Vec<String>,
    n_states: u64,
    terms: BTreeSet<MasterTerm>,
}

/// Watches the log of a cluster across all restarts.
#[derive(Clone, Default)]
pub(crate) struct Monitor(Arc<Mutex<Observations>>);

impl Monitor {
    /// Spawns a task that checks every state of `store` until it is aborted or the store stops.
    pub(crate) fn follow(&self, store: &Store) -> JoinHandle<()> {
        let monitor = self.clone();
        let store = store.clone();
        let mut revision = store.revision_watch();
        tokio::task::spawn_local(async move {
            loop {
                monitor.check(&store);
                if revision.changed().await.is_err() {
                    return;
                }
            }
        })
    }

    fn check(&self, store: &Store) {
        let state = store.snapshot();
        let mut seen = self.observations();
        seen.n_states += 1;
        seen.terms.insert(state.term);
        let mut violations = exclusive_owners::check_state(&state);
        violations.extend(released_locks::check_state(&state));
        let current_revision = state.revision;
        let newest = seen.states.last_key_value().map(|(revision, _)| *revision);
        match seen.states.get(&current_revision) {
            Some(first)
                if current_revision.0.is_multiple_of(COMPARISON_INTERVAL) && **first != *state =>
            {
                violations.push("two Raft members have different states".to_owned());
            }
            Some(_) => {}
            // An older state adds nothing, and jobs that have ended since would look unfinished.
            None if newest.is_some_and(|newest| current_revision < newest) => {}
            None => {
                violations.extend(seen.ended.observe(&state));
                seen.states.insert(current_revision, state);
                if seen.states.len() > STATES_KEPT {
                    seen.states.pop_first();
                }
            }
        }
        seen.violations
            .extend(violations.into_iter().map(|text| format!("at {current_revision}: {text}")));
    }

    /// Returns the violations so far, and the number of states that were checked.
    pub(crate) fn report(&self) -> (Vec<String>, u64) {
        let seen = self.observations();
        (seen.violations.clone(), seen.n_states)
    }

    /// The number of master terms that were seen.
    pub(crate) fn n_terms(&self) -> u64 {
        u64::try_from(self.observations().terms.len()).unwrap_or(u64::MAX)
    }

    fn observations(&self) -> MutexGuard<'_, Observations> {
        self.0.lock()
    }
}
