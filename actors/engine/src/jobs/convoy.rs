//! Breaks up the lock convoys that a tenant can cause.
//!
//! Locks are granted in order. An administrator's job that needs many of them, and waits for one
//! that a tenant holds, would keep everybody from all the others. So it *yields*: later jobs pass
//! it while the tenant's job runs, except those of that tenant. Each tenant can make it yield only
//! once, so it does not starve.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::ids::JobId;
use gantry_model::opcodes::{PRIORITY_HIGHEST, PRIORITY_LOWEST};

use crate::locking::LockTable;
use crate::state::Submitter;

/// Added to a priority, it puts a job behind all that have an ordinary one.
const DEMOTION: i8 = PRIORITY_LOWEST - PRIORITY_HIGHEST + 1;

#[derive(Debug, Default)]
struct Waiter {
    /// The tenants' jobs that were in its way at the last update.
    holders: BTreeSet<JobId>,
    /// Those of them for which it yields.
    yields_for: BTreeSet<JobId>,
    /// All who have made it yield.
    tenants: BTreeSet<Submitter>,
}

/// The administrators' jobs that wait for locks, and which of them yield.
#[derive(Debug, Default)]
pub struct Convoys(BTreeMap<JobId, Waiter>);

impl Convoys {
    /// Call this at intervals. A job begins to yield when a holder is in its way twice in a row.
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
                // Those that have passed it get an interval to end, in which nobody else passes.
                waiter.yields_for = &waiter.yields_for & &holders;
            }
            waiter.holders = holders;
            self.0.insert(job, waiter);
        }
    }

    /// The priority in the lock table of a job that has asked for this one.
    #[must_use]
    pub fn priority(&self, job: JobId, submitter: &Submitter, requested: i8) -> i8 {
        if self.0.get(&job).is_some_and(|waiter| !waiter.yields_for.is_empty()) {
            requested.saturating_add(DEMOTION)
        } else if self.0.values().any(|waiter| waiter.tenants.contains(submitter)) {
            requested.saturating_add(2 * DEMOTION)
        } else {
            requested
        }
    }
}
