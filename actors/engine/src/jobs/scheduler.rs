//! The job scheduler.
//!
//! Of the jobs whose dependencies have ended and that no filter holds back, it picks by priority,
//! then the submitter with the fewest running jobs, then by age. A job that waits for a lock gives
//! up its slot, and gets the next free one once it has the lock.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::jobs::JobRecord;
use gantry_model::messages::WaitReason;
use gantry_model::opcodes::{JobStatus, OpCode};

use super::filters::{BucketKind, FilterDecision, RateBucket, evaluate_filters};
use super::slots::{QueueKey, Slots};
use crate::state::ClusterState;

/// Whether a queued job may begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    Ready,
    /// This job must end first.
    WaitsFor(JobId),
    /// The job can never begin.
    Fails(Fault),
}

/// The master's job queue. It is rebuilt from the replicated state after a takeover.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Scheduler {
    /// Jobs that [`Scheduler::start_ready_jobs`] has not examined yet.
    incoming: BTreeSet<(i8, JobId)>,
    queued: BTreeMap<QueueKey, BTreeSet<(i8, JobId)>>,
    priorities: BTreeMap<JobId, i8>,
    running: Slots,
    /// Jobs that have been granted their locks and need a slot again.
    unblocked: BTreeSet<JobId>,
    /// Cached filter results for queued and running jobs, so that each job is matched only once.
    filter_decisions: BTreeMap<JobId, FilterDecision>,
}

impl Scheduler {
    /// Adds a job that has not begun, or that has to be resumed.
    pub fn enqueue(&mut self, job: JobId, priority: i8) {
        if !self.running.contains(job) && self.priorities.insert(job, priority).is_none() {
            self.incoming.insert((priority, job));
        }
    }

    /// Removes a job that has ended or was canceled before it began.
    pub fn remove(&mut self, job: JobId) {
        self.running.remove(job);
        self.unblocked.remove(&job);
        self.filter_decisions.remove(&job);
        if let Some(priority) = self.priorities.remove(&job) {
            self.incoming.remove(&(priority, job));
            for queue in self.queued.values_mut() {
                queue.remove(&(priority, job));
            }
        }
    }

    /// Changes the priority of a queued job.
    pub fn reprioritize(&mut self, job: JobId, priority: i8) {
        let Some(stored) = self.priorities.get_mut(&job) else { return };
        let old_priority = std::mem::replace(stored, priority);
        for queue in self.queued.values_mut().chain([&mut self.incoming]) {
            if queue.remove(&(old_priority, job)) {
                queue.insert((priority, job));
            }
        }
    }

    /// Frees the slot of a running job that now waits for a lock.
    pub fn mark_blocked(&mut self, job: JobId) {
        self.unblocked.remove(&job);
        self.running.block(job);
    }

    /// Frees the slot of a job that has proposed its last entry, so that the next job's first entry
    /// can share that commit. Until it is removed, the job counts like one that waits for a lock.
    ///
    /// With a limit of one, the job keeps its slot. The next job could otherwise wait for its locks
    /// and be overtaken, and that limit promises that jobs run one after the other.
    pub fn mark_ending(&mut self, job: JobId, running_max: usize) {
        if running_max > 1 {
            self.running.block(job);
        }
    }

    /// Records that a job has its lock. It may continue once [`Scheduler::resume_unblocked`]
    /// returns it.
    pub fn mark_unblocked(&mut self, job: JobId) {
        self.unblocked.insert(job);
    }

    /// Gives free slots to unblocked jobs and returns those jobs. Call this before
    /// [`Scheduler::start_ready_jobs`], because they hold locks.
    pub fn resume_unblocked(&mut self, running_max: usize) -> Vec<JobId> {
        let gets_slot = |job: &JobId| {
            let Some(queue_key) = self.running.blocked_queue_key(*job).cloned() else {
                return true;
            };
            let is_free = self.running.is_free_for(&queue_key, running_max);
            if is_free {
                self.running.occupy(*job, queue_key);
            }
            is_free
        };
        self.unblocked.extract_if(.., gets_slot).collect()
    }

    /// Matches all jobs again after the filters have changed.
    pub fn reapply_filters(&mut self, state: &ClusterState) {
        for (job, cached) in &mut self.filter_decisions {
            if let Some(record) = state.jobs.get(job) {
                *cached = evaluate_filters(state, record);
            }
        }
        // A job that is now rejected must not wait for a free slot just to end.
        let is_rejected = |(_, job): &(i8, JobId)| {
            matches!(self.filter_decisions.get(job), Some(FilterDecision::Rejected(_)))
        };
        for queue in self.queued.values_mut() {
            self.incoming.extend(queue.extract_if(.., is_rejected));
        }
    }

    /// Why a filter keeps a job in the queue.
    #[must_use]
    pub fn hold_reason(&self, job: JobId) -> Option<WaitReason> {
        match self.filter_decisions.get(&job).filter(|_| !self.is_running(job))? {
            FilterDecision::Paused(filter) => Some(WaitReason::Filter { uuid: filter.to_string() }),
            FilterDecision::Allowed(_) => Some(match &self.find_full_bucket(job)?.kind {
                BucketKind::Named(_) => WaitReason::RateLimit,
                BucketKind::MigrationsFrom(node) => {
                    WaitReason::Migrations { node: node.to_string() }
                }
            }),
            FilterDecision::Rejected(_) => None,
        }
    }

    fn buckets(&self, job: JobId) -> &[RateBucket] {
        match self.filter_decisions.get(&job) {
            Some(FilterDecision::Allowed(buckets)) => buckets,
            _ => &[],
        }
    }

    fn find_full_bucket(&self, job: JobId) -> Option<&RateBucket> {
        let n_running = |bucket: &RateBucket| {
            let shares = |other| self.buckets(other).iter().any(|own| own.kind == bucket.kind);
            self.running.jobs().filter(|other| shares(*other)).count()
        };
        self.buckets(job).iter().find(|bucket| n_running(bucket) >= bucket.running_max as usize)
    }

    /// Whether filters and rate limits let a job run beside the running ones.
    fn passes_filters(&self, job: JobId) -> bool {
        !matches!(self.filter_decisions.get(&job), Some(FilterDecision::Paused(_)))
            && self.find_full_bucket(job).is_none()
    }

    /// Whether a job has begun and not ended.
    #[must_use]
    pub fn is_running(&self, job: JobId) -> bool {
        self.running.contains(job)
    }

    /// Returns the jobs to start now, keeping at most `running_max` running. This includes jobs
    /// that can never begin, because starting them makes them fail.
    ///
    /// Jobs that began under an earlier leader come first and ignore the limit, as they may hold
    /// locks that all others need. A job that only changes the limit also ignores it; otherwise the
    /// limit could not be raised once it is reached.
    pub fn start_ready_jobs(&mut self, state: &ClusterState, running_max: usize) -> Vec<JobId> {
        let mut started = Vec::new();
        for (priority, job) in std::mem::take(&mut self.incoming) {
            let starts_now = state.jobs.get(&job).is_some_and(|record| {
                let verdict =
                    self.filter_decisions.entry(job).insert_entry(evaluate_filters(state, record));
                match verdict.get() {
                    FilterDecision::Rejected(_) => true,
                    FilterDecision::Paused(_) => record.start.is_some(),
                    FilterDecision::Allowed(_) => is_unlimited(state, record),
                }
            });
            let queue_key = QueueKey::for_job(state.jobs.get(&job).map(AsRef::as_ref));
            if starts_now {
                self.running.occupy(job, queue_key);
                started.push(job);
            } else {
                self.queued.entry(queue_key).or_default().insert((priority, job));
            }
        }
        self.queued.retain(|_, queue| !queue.is_empty());
        while let Some((queue_key, priority, job)) = self.choose_next_job(state, running_max) {
            self.queued.entry(queue_key.clone()).or_default().remove(&(priority, job));
            self.running.occupy(job, queue_key);
            started.push(job);
        }
        for job in &started {
            self.priorities.remove(job);
        }
        started
    }

    /// The queued job that gets the next slot, with its queue key and priority.
    fn choose_next_job(
        &self,
        state: &ClusterState,
        running_max: usize,
    ) -> Option<(QueueKey, i8, JobId)> {
        let is_ready = |job: JobId| {
            let waits = state.jobs.get(&job).is_some_and(|record| {
                matches!(check_dependencies(state, record), Readiness::WaitsFor(_))
            });
            !waits && self.passes_filters(job)
        };
        let open_queues =
            self.queued.iter().filter(|(queue_key, _)| self.running.admits(queue_key, running_max));
        let heads = open_queues.filter_map(|(queue_key, queue)| {
            Some((queue_key, *queue.iter().find(|(_, job)| is_ready(*job))?))
        });
        let (queue_key, (priority, job)) = heads.min_by_key(|(queue_key, (priority, job))| {
            (*priority, self.running.n_occupied_by(queue_key), *job)
        })?;
        Some((queue_key.clone(), priority, job))
    }

    /// The number of jobs that have begun and not ended.
    #[must_use]
    pub fn n_running(&self) -> usize {
        self.running.jobs().count()
    }
}

/// Whether a job may start regardless of the limit on running jobs.
fn is_unlimited(state: &ClusterState, record: &JobRecord) -> bool {
    let changes_limit = |op: &OpCode| match op {
        OpCode::ClusterSetParams(op) => op.max_running_jobs.is_some(),
        _ => false,
    };
    record.start.is_some()
        || record.ops.iter().all(|op| changes_limit(&op.input.op))
            && !matches!(check_dependencies(state, record), Readiness::WaitsFor(_))
}

/// Whether its dependencies allow a job to begin, and no filter rejects it. A job that has begun
/// once is always ready.
#[must_use]
pub fn readiness(state: &ClusterState, record: &JobRecord) -> Readiness {
    if record.start.is_none()
        && let FilterDecision::Rejected(filter) = evaluate_filters(state, record)
    {
        let text = format!(
            "job {} was rejected by job filter {filter}; see `gnt-filter info {filter}`",
            record.id
        );
        return Readiness::Fails(Fault::canceled_by_cluster(text));
    }
    check_dependencies(state, record)
}

fn check_dependencies(state: &ClusterState, record: &JobRecord) -> Readiness {
    if record.start.is_some() {
        return Readiness::Ready;
    }
    for dependency in record.ops.iter().flat_map(|op| &op.input.common.depends) {
        let id = dependency.job;
        if id == record.id {
            let text = format!("job {id} depends on itself");
            return Readiness::Fails(Fault::new(FaultCode::WrongInput, text));
        }
        let Some(other) = state.jobs.get(&id) else {
            let reason = if id <= state.last_job {
                "is archived and is not known to have ended with the required status"
            } else {
                "does not exist"
            };
            let text = format!("job {} depends on job {id}, which {reason}", record.id);
            return Readiness::Fails(Fault::new(FaultCode::UnknownEntity, text));
        };
        let status = other.status();
        if !status.is_final() {
            return Readiness::WaitsFor(id);
        }
        if !dependency.states.is_empty() && !dependency.states.contains(&status) {
            let required: Vec<String> =
                dependency.states.iter().map(|state| format!("'{state}'")).collect();
            let text = format!(
                "Dependency job {id} finished with status '{status}', not one of {} as required",
                required.join(", ")
            );
            return Readiness::Fails(match status {
                JobStatus::Canceled => Fault::canceled_by_cluster(text),
                _ => Fault::new(FaultCode::WrongState, text),
            });
        }
    }
    Readiness::Ready
}
