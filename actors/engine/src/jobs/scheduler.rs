//! Which job runs next (rows Q28–Q30, Q33).
//!
//! Owns the order of the queue: by urgency, then by age, those first whose dependencies have ended
//! and that no filter holds back.
//! Deliberately absent: locks. A job that has begun may wait for them; that is the lock table's
//! affair.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::jobs::{JobRecord, JobStatus};
use gantry_model::opcodes::OpCode;

use super::filters::{Bucket, Verdict, verdict};
use crate::state::ClusterState;

/// Whether a queued job may begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// Nothing is in its way.
    Ready,
    /// Another job must end first.
    Waits(JobId),
    /// It can never begin.
    Fails(Fault),
}

/// The queue of one leader. Rebuilt from the state at its takeover.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Scheduler {
    /// Submitted since the last look at the state.
    new: BTreeSet<(i8, JobId)>,
    queued: BTreeSet<(i8, JobId)>,
    priorities: BTreeMap<JobId, i8>,
    running: BTreeSet<JobId>,
    /// What the filters say about queued and running jobs, so that each job is matched once.
    verdicts: BTreeMap<JobId, Verdict>,
}

impl Scheduler {
    /// Adds a job that has not begun, or that has to be resumed.
    pub fn submitted(&mut self, job: JobId, priority: i8) {
        if !self.running.contains(&job) && self.priorities.insert(job, priority).is_none() {
            self.new.insert((priority, job));
        }
    }

    /// A job has ended, or was canceled before it began.
    pub fn ended(&mut self, job: JobId) {
        self.running.remove(&job);
        self.verdicts.remove(&job);
        if let Some(priority) = self.priorities.remove(&job) {
            self.new.remove(&(priority, job));
            self.queued.remove(&(priority, job));
        }
    }

    /// A job that has not begun is urgent in another way.
    pub fn reprioritize(&mut self, job: JobId, priority: i8) {
        let Some(known) = self.priorities.get_mut(&job) else { return };
        let before = std::mem::replace(known, priority);
        for queue in [&mut self.new, &mut self.queued] {
            if queue.remove(&(before, job)) {
                queue.insert((priority, job));
            }
        }
    }

    /// The filters have changed: all jobs are matched again.
    pub fn filters_changed(&mut self, state: &ClusterState) {
        for (job, known) in &mut self.verdicts {
            if let Some(record) = state.jobs.get(job) {
                *known = verdict(state, record);
            }
        }
        // Those that are rejected now must not wait for a free place to end.
        let is_rejected =
            |(_, job): &(i8, JobId)| matches!(self.verdicts.get(job), Some(Verdict::Rejected(_)));
        self.new.extend(self.queued.extract_if(.., is_rejected));
    }

    /// Why a filter keeps a job in the queue, for people.
    #[must_use]
    pub fn held_back(&self, job: JobId) -> Option<String> {
        match self.verdicts.get(&job).filter(|_| !self.is_running(job))? {
            Verdict::Paused(filter) => Some(format!("the removal of job filter {filter}")),
            Verdict::Runs(_) if !self.has_room(job, &[]) => Some("a rate limit".to_owned()),
            Verdict::Runs(_) | Verdict::Rejected(_) => None,
        }
    }

    fn buckets(&self, job: JobId) -> &[Bucket] {
        match self.verdicts.get(&job) {
            Some(Verdict::Runs(buckets)) => buckets,
            _ => &[],
        }
    }

    /// Whether filters and rate limits let a job run beside those that do and those in `begun`.
    fn has_room(&self, job: JobId, begun: &[(i8, JobId)]) -> bool {
        let n_running = |bucket: &Bucket| {
            let running = self.running.iter().chain(begun.iter().map(|(_, job)| job));
            running.filter(|other| self.buckets(**other).contains(bucket)).count()
        };
        !matches!(self.verdicts.get(&job), Some(Verdict::Paused(_)))
            && self
                .buckets(job)
                .iter()
                .all(|bucket| n_running(bucket) < bucket.running_max as usize)
    }

    /// Whether a job has begun and not ended.
    #[must_use]
    pub fn is_running(&self, job: JobId) -> bool {
        self.running.contains(&job)
    }

    /// The jobs to begin now, so that at most `running_max` run. Those that can never begin are
    /// among them: beginning ends them.
    ///
    /// Those that have begun under an earlier leader come first and whatever the limit: they may
    /// hold locks that all others would wait for. So does a job that only changes the limit, or
    /// nobody could raise it while it is reached.
    pub fn next(&mut self, state: &ClusterState, running_max: usize) -> Vec<JobId> {
        let mut begun = Vec::new();
        for (priority, job) in std::mem::take(&mut self.new) {
            let is_due = state.jobs.get(&job).is_some_and(|record| {
                let verdict = self.verdicts.entry(job).insert_entry(verdict(state, record));
                match verdict.get() {
                    Verdict::Rejected(_) => true,
                    Verdict::Paused(_) => record.start.is_some(),
                    Verdict::Runs(_) => is_unlimited(state, record),
                }
            });
            if is_due {
                begun.push((priority, job));
            } else {
                self.queued.insert((priority, job));
            }
        }
        let mut room = running_max.saturating_sub(self.running.len() + begun.len());
        for (priority, job) in &self.queued {
            if room == 0 {
                break;
            }
            let waits =
                |record: &JobRecord| matches!(dependencies(state, record), Readiness::Waits(_));
            if self.has_room(*job, &begun) && !state.jobs.get(job).is_some_and(|job| waits(job)) {
                begun.push((*priority, *job));
                room -= 1;
            }
        }
        for (priority, job) in &begun {
            self.priorities.remove(job);
            self.queued.remove(&(*priority, *job));
            self.running.insert(*job);
        }
        begun.into_iter().map(|(_, job)| job).collect()
    }

    /// How many have begun and not ended.
    #[must_use]
    pub fn n_running(&self) -> usize {
        self.running.len()
    }
}

/// Whether a job begins whatever the limit.
fn is_unlimited(state: &ClusterState, record: &JobRecord) -> bool {
    let changes_limit = |op: &OpCode| match op {
        OpCode::ClusterSetParams(op) => op.max_running_jobs.is_some(),
        _ => false,
    };
    record.start.is_some()
        || record.ops.iter().all(|op| changes_limit(&op.input.op))
            && !matches!(dependencies(state, record), Readiness::Waits(_))
}

/// Whether its dependencies allow a job to begin, and no filter rejects it. A job that has begun
/// once is always ready.
#[must_use]
pub fn readiness(state: &ClusterState, record: &JobRecord) -> Readiness {
    if record.start.is_none()
        && let Verdict::Rejected(filter) = verdict(state, record)
    {
        let text = format!("job {} was rejected by job filter {filter}", record.id);
        return Readiness::Fails(Fault::new(FaultCode::Canceled, text));
    }
    dependencies(state, record)
}

fn dependencies(state: &ClusterState, record: &JobRecord) -> Readiness {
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
            let why = match id <= state.last_job {
                true => "is archived and is not known to have ended with the required status",
                false => "does not exist",
            };
            let text = format!("job {} depends on job {id}, which {why}", record.id);
            return Readiness::Fails(Fault::new(FaultCode::UnknownEntity, text));
        };
        let status = other.status();
        if !status.is_final() {
            return Readiness::Waits(id);
        }
        if !dependency.states.is_empty() && !dependency.states.contains(&status) {
            let code = match status {
                JobStatus::Canceled => FaultCode::Canceled,
                _ => FaultCode::WrongState,
            };
            let wanted: Vec<String> =
                dependency.states.iter().map(|state| format!("'{state}'")).collect();
            let text = format!(
                "Dependency job {id} finished with status '{status}', not one of {} as required",
                wanted.join(", ")
            );
            return Readiness::Fails(Fault::new(code, text));
        }
    }
    Readiness::Ready
}
