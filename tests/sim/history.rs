//! Records the replies that clients received, and checks the final state against them.
//!
//! Every operation carries a unique marker into the log, so lost and duplicated jobs are detected.
//! For an instance that only one client uses, that client can predict the final state, and the
//! configuration must match the prediction.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_engine::state::ClusterState;
use gantry_model::config::AdminState;
use gantry_model::ids::JobId;
use gantry_model::opcodes::JobStatus;
use parking_lot::{Mutex, MutexGuard};

/// What a client believes about a property of an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Belief {
    Yes,
    #[default]
    No,
    /// The replies left it undetermined.
    Maybe,
}

/// The expected state of an instance that only one client uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PrivateInstance {
    pub(super) exists: Belief,
    /// Whether its admin state is up.
    pub(super) is_up: Belief,
}

/// How a submission ended, as its client saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SubmitOutcome {
    /// The job was accepted with this id.
    Job(JobId),
    /// The job was rejected.
    Refused,
    /// There was no reply, so the job may or may not exist.
    NoReply,
}

#[derive(Debug, Default)]
struct Records {
    submissions: BTreeMap<String, SubmitOutcome>,
    final_statuses: BTreeMap<JobId, JobStatus>,
    private_instances: BTreeMap<String, PrivateInstance>,
    violations: Vec<String>,
}

/// The history of all clients of a run. Clones share their contents.
#[derive(Clone, Debug, Default)]
pub(super) struct History(Arc<Mutex<Records>>);

impl History {
    fn records(&self) -> MutexGuard<'_, Records> {
        self.0.lock()
    }

    pub(super) fn record_submission(&self, marker: &str, reply: SubmitOutcome) {
        self.records().submissions.insert(marker.to_owned(), reply);
    }

    /// Records the final status that a client saw for a job.
    pub(super) fn record_job_end(&self, job: JobId, status: JobStatus) {
        let mut records = self.records();
        if let Some(before) = records.final_statuses.insert(job, status)
            && before != status
        {
            records
                .violations
                .push(format!("job {job} was said to have ended as {before} and {status}"));
        }
    }

    pub(super) fn record_instance(&self, name: &str, instance: PrivateInstance) {
        self.records().private_instances.insert(name.to_owned(), instance);
    }

    /// Records a violation that a client observed directly.
    pub(super) fn record_violation(&self, violation: String) {
        self.records().violations.push(violation);
    }

    /// How many submissions there were.
    pub(super) fn len(&self) -> usize {
        self.records().submissions.len()
    }

    /// Returns the contradictions between the replies and `state`. Call it once all jobs have
    /// ended.
    pub(super) fn check(&self, state: &ClusterState) -> Vec<String> {
        let records = self.records();
        let mut violations = records.violations.clone();
        violations.extend(check_submissions(&records, state));
        for (job, reported) in &records.final_statuses {
            let status = state.jobs.get(job).map(|job| job.status());
            if status != Some(*reported) {
                violations.push(format!(
                    "job {job} was said to have ended as {reported} and is {status:?}"
                ));
            }
        }
        for (name, known) in &records.private_instances {
            let found = state.instances.values().find(|instance| instance.name.as_str() == name);
            let exists = if found.is_some() { Belief::Yes } else { Belief::No };
            if known.exists != Belief::Maybe && known.exists != exists {
                violations
                    .push(format!("{name} should exist: {:?}, does: {exists:?}", known.exists));
            }
            let Some(found) = found else { continue };
            let is_up = if found.admin_state == AdminState::Up { Belief::Yes } else { Belief::No };
            if known.is_up != Belief::Maybe && known.is_up != is_up {
                violations.push(format!("{name} should be up: {:?}, is: {is_up:?}", known.is_up));
            }
        }
        violations
    }
}

/// Checks that an accepted submission became exactly one job, a rejected one none, and an
/// unanswered one at most one.
fn check_submissions(records: &Records, state: &ClusterState) -> Vec<String> {
    let mut jobs_by_marker: BTreeMap<&str, Vec<JobId>> = BTreeMap::new();
    for job in state.jobs.values() {
        if let Some(marker) = job.ops.first().and_then(|op| op.input.common.comment.as_deref()) {
            jobs_by_marker.entry(marker).or_default().push(job.id);
        }
    }
    let mut violations = Vec::new();
    for (marker, reply) in &records.submissions {
        let jobs = jobs_by_marker.get(marker.as_str()).map(Vec::as_slice).unwrap_or_default();
        let is_consistent = match reply {
            SubmitOutcome::Job(job) => jobs == [*job],
            SubmitOutcome::Refused => jobs.is_empty(),
            SubmitOutcome::NoReply => jobs.len() <= 1,
        };
        if !is_consistent {
            violations
                .push(format!("submission {marker} was answered {reply:?} and became {jobs:?}"));
        }
    }
    violations
}
