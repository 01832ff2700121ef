//! Shares the slots for running jobs among submitters.

use std::collections::BTreeMap;

use gantry_model::ids::JobId;
use gantry_model::jobs::JobRecord;

use crate::state::Submitter;

/// How many jobs of a queue may wait for locks before the next ones stay queued. Each holds the
/// big lock in shared mode, so adding or removing a node waits for all of them.
const BLOCKED_MAX: usize = 100;
const TENANT_BLOCKED_MAX: usize = 2;

/// Identifies a queue: the jobs of one submitter that begin with the same kind of opcode. A tenant
/// has only one queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct QueueKey {
    submitter: Submitter,
    op_id: &'static str,
}

impl QueueKey {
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
    active: BTreeMap<JobId, QueueKey>,
    /// Jobs that are waiting for a lock, for a slot after getting it, or for their last commit.
    blocked: BTreeMap<JobId, QueueKey>,
}

impl Slots {
    pub(super) fn jobs(&self) -> impl Iterator<Item = JobId> {
        self.active.keys().chain(self.blocked.keys()).copied()
    }

    pub(super) fn contains(&self, job: JobId) -> bool {
        self.active.contains_key(&job) || self.blocked.contains_key(&job)
    }

    pub(super) fn blocked_queue_key(&self, job: JobId) -> Option<&QueueKey> {
        self.blocked.get(&job)
    }

    pub(super) fn occupy(&mut self, job: JobId, queue_key: QueueKey) {
        self.blocked.remove(&job);
        self.active.insert(job, queue_key);
    }

    pub(super) fn block(&mut self, job: JobId) {
        self.blocked.extend(self.active.remove_entry(&job));
    }

    pub(super) fn remove(&mut self, job: JobId) {
        self.active.remove(&job);
        self.blocked.remove(&job);
    }

    fn count(&self, is_counted: impl Fn(&Submitter) -> bool) -> usize {
        self.active.values().filter(|queue_key| is_counted(&queue_key.submitter)).count()
    }

    /// How many slots the submitter of this queue occupies.
    pub(super) fn n_occupied_by(&self, queue_key: &QueueKey) -> usize {
        self.count(|other| *other == queue_key.submitter)
    }

    /// Whether a slot is free for a job of this queue. Fencing and the watcher each have
    /// `running_max` slots of their own. Users share another `running_max`: one tenant may use a
    /// quarter, and all tenants together must leave a quarter free.
    pub(super) fn is_free_for(&self, queue_key: &QueueKey, running_max: usize) -> bool {
        let n_tenant_jobs = self.count(|other| matches!(other, Submitter::Tenant(_)));
        let n_user_jobs =
            n_tenant_jobs + self.count(|other| matches!(other, Submitter::Administrator(_)));
        let quarter = running_max.div_ceil(4);
        match queue_key.submitter {
            Submitter::Fencing | Submitter::Watcher => self.n_occupied_by(queue_key) < running_max,
            Submitter::Administrator(_) => n_user_jobs < running_max,
            Submitter::Tenant(_) => {
                n_user_jobs < running_max
                    && self.n_occupied_by(queue_key) < quarter
                    && n_tenant_jobs < (running_max - quarter).max(1)
            }
        }
    }

    /// Whether a job of this queue that has not begun can get a slot.
    pub(super) fn admits(&self, queue_key: &QueueKey, running_max: usize) -> bool {
        let blocked_max = match queue_key.submitter {
            Submitter::Tenant(_) => TENANT_BLOCKED_MAX,
            _ => BLOCKED_MAX.max(running_max),
        };
        self.is_free_for(queue_key, running_max)
            && self.blocked.values().filter(|other| *other == queue_key).count() < blocked_max
    }
}
