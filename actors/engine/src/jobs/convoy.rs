//! Breaks up the lock convoys that a tenant can cause.
//!
//! Locks are granted in order. An administrator's job may need many locks and wait for one that a
//! tenant holds. It would then block every later job that needs any of its other locks. So it
//! *yields*: while the tenant's job runs, later jobs overtake it, except that tenant's jobs. Each
//! tenant can make it yield only once, so it does not starve.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::ids::JobId;
use gantry_model::opcodes::{PRIORITY_HIGHEST, PRIORITY_LOWEST};

use crate::locking::LockTable;
use crate::state::Submitter;

/// Adding this to a priority puts a job behind all jobs with an ordinary priority.
const YIELD_PRIORITY_OFFSET: i8 = PRIORITY_LOWEST - PRIORITY_HIGHEST + 1;

#[derive(Debug, Default)]
struct Waiter {
    /// The tenant jobs that blocked this job at the last update.
    holders: BTreeSet<JobId>,
    /// The subset of `holders` that this job is yielding for.
    yields_for: BTreeSet<JobId>,
    /// The tenants that have made this job yield.
    tenants: BTreeSet<Submitter>,
}

/// The administrators' jobs that wait for locks, and which of them yield.
#[derive(Debug, Default)]
pub struct Convoys(BTreeMap<JobId, Waiter>);

impl Convoys {
    /// Updates which jobs yield. Call this periodically: a job starts to yield when the same lock
    /// holder blocks it in two consecutive calls.
    pub fn update(
        &mut self,
        table: &LockTable,
        waiting: impl Iterator<Item = JobId>,
        submitter: impl Fn(JobId) -> Submitter,
    ) {
        let mut before = std::mem::take(&mut self.0);
        for job in waiting.filter(|job| matches!(submitter(*job), Submitter::Administrator(_))) {
            let mut waiter = before.remove(&job).unwrap_or_default();
            let mut holders = table.blockers(job);
            holders.retain(|other| {
                !table.is_waiting(*other) && matches!(submitter(*other), Submitter::Tenant(_))
            });
            if waiter.yields_for.is_empty() {
                waiter.yields_for = &waiter.holders & &holders;
                waiter.tenants.extend(waiter.yields_for.iter().map(|other| submitter(*other)));
            } else {
                // Stop yielding once those holders are gone. Jobs that have overtaken then get
                // one interval to finish before this job can yield again.
                waiter.yields_for = &waiter.yields_for & &holders;
            }
            waiter.holders = holders;
            self.0.insert(job, waiter);
        }
    }

    /// The effective lock priority of a job that has asked for `requested`.
    #[must_use]
    pub fn priority(&self, job: JobId, submitter: &Submitter, requested: i8) -> i8 {
        if self.0.get(&job).is_some_and(|waiter| !waiter.yields_for.is_empty()) {
            requested.saturating_add(YIELD_PRIORITY_OFFSET)
        } else if self.0.values().any(|waiter| waiter.tenants.contains(submitter)) {
            requested.saturating_add(2 * YIELD_PRIORITY_OFFSET)
        } else {
            requested
        }
    }
}
