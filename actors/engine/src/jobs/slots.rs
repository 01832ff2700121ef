//! Shares the slots for running jobs among submitters.

use std::collections::BTreeMap;

use gantry_model::ids::JobId;
use gantry_model::jobs::JobRecord;

use crate::state::Submitter;

/// How many jobs of a lane may wait for locks before the next ones stay queued. Each holds the
/// big lock in shared mode, so adding or removing a node waits for all of them.
const BLOCKED_MAX: usize = 100;
const TENANT_BLOCKED_MAX: usize = 2;

/// The jobs of one submitter that begin with the same kind of opcode. A tenant has only one lane.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Lane {
    submitter: Submitter,
    op_id: &'static str,
}

impl Lane {
    pub(super) fn for_job(record: Option<&JobRecord>) -> Self {
        let first = record.and_then(|record| record.ops.first()).map(|op| &op.input);
        let submitter = Submitter::from_first_op(first);
        let first = first.filter(|_| !matches!(submitter, Submitter::Tenant(_)));
        Self { submitter, op_id: first.map_or("", |first| first.op.op_id()) }
    }
}

/// The jobs that have begun and not ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Slots {
    active: BTreeMap<JobId, Lane>,
    /// Jobs that are waiting for a lock, or for a slot after getting it.
    blocked: BTreeMap<JobId, Lane>,
}

impl Slots {
    pub(super) fn jobs(&self) -> impl Iterator<Item = JobId> {
        self.active.keys().chain(self.blocked.keys()).copied()
    }

    pub(super) fn contains(&self, job: JobId) -> bool {
        self.active.contains_key(&job) || self.blocked.contains_key(&job)
    }

    pub(super) fn blocked_lane(&self, job: JobId) -> Option<&Lane> {
        self.blocked.get(&job)
    }

    pub(super) fn occupy(&mut self, job: JobId, lane: Lane) {
        self.blocked.remove(&job);
        self.active.insert(job, lane);
    }

    pub(super) fn block(&mut self, job: JobId) {
        self.blocked.extend(self.active.remove_entry(&job));
    }

    pub(super) fn remove(&mut self, job: JobId) {
        self.active.remove(&job);
        self.blocked.remove(&job);
    }

    fn count(&self, is_counted: impl Fn(&Submitter) -> bool) -> usize {
        self.active.values().filter(|lane| is_counted(&lane.submitter)).count()
    }

    /// How many slots the submitter of this lane occupies.
    pub(super) fn n_occupied_by(&self, lane: &Lane) -> usize {
        self.count(|other| *other == lane.submitter)
    }

    /// Fencing and the watcher each have `running_max` slots of their own. Users share another
    /// `running_max`: one tenant may use a quarter, and all tenants together must leave a quarter.
    pub(super) fn is_free_for(&self, lane: &Lane, running_max: usize) -> bool {
        let n_tenant_jobs = self.count(|other| matches!(other, Submitter::Tenant(_)));
        let n_user_jobs =
            n_tenant_jobs + self.count(|other| matches!(other, Submitter::Administrator(_)));
        let quarter = running_max.div_ceil(4);
        match lane.submitter {
            Submitter::Fencing | Submitter::Watcher => self.n_occupied_by(lane) < running_max,
            Submitter::Administrator(_) => n_user_jobs < running_max,
            Submitter::Tenant(_) => {
                n_user_jobs < running_max
                    && self.n_occupied_by(lane) < quarter
                    && n_tenant_jobs < (running_max - quarter).max(1)
            }
        }
    }

    /// Whether a job of this lane that has not begun can get a slot.
    pub(super) fn admits(&self, lane: &Lane, running_max: usize) -> bool {
        let blocked_max = match lane.submitter {
            Submitter::Tenant(_) => TENANT_BLOCKED_MAX,
            _ => BLOCKED_MAX.max(running_max),
        };
        self.is_free_for(lane, running_max)
            && self.blocked.values().filter(|other| *other == lane).count() < blocked_max
    }
}
