//! Records the replies that clients received, and checks the final state against them.
//!
//! Every operation carries a unique marker into the log, so lost and duplicated jobs are detected.
//! For an instance that only one client uses, that client can predict the final state, and the
//! configuration must match the prediction.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use gantry_engine::state::ClusterState;
use gantry_model::config::AdminState;
use gantry_model::ids::JobId;
use gantry_model::opcodes::JobStatus;

/// What a client believes about a property of an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Known {
    Yes,
    #[default]
    No,
    /// The replies left it undetermined.
    Maybe,
}

/// The expected state of an instance that only one client uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct OwnInstance {
    pub(super) exists: Known,
    /// Whether its admin state is up.
    pub(super) is_up: Known,
}

/// How a submission ended, as its client saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Told {
    /// The job was accepted with this id.
    Job(JobId),
    /// The job was rejected.
    Refused,
    /// There was no reply, so the job may or may not exist.
    Nothing,
}

#[derive(Debug, Default)]
struct Book {
    submissions: BTreeMap<String, Told>,
    ends: BTreeMap<JobId, JobStatus>,
    own: BTreeMap<String, OwnInstance>,
    wrong: Vec<String>,
}

/// The history of all clients of a run. Clones share their contents.
#[derive(Clone, Debug, Default)]
pub(super) struct History(Arc<Mutex<Book>>);

impl History {
    fn book(&self) -> MutexGuard<'_, Book> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn submitted(&self, mark: &str, told: Told) {
        self.book().submissions.insert(mark.to_owned(), told);
    }

    /// Records the final status that a client saw for a job.
    pub(super) fn ended(&self, job: JobId, status: JobStatus) {
        let mut book = self.book();
        if let Some(before) = book.ends.insert(job, status)
            && before != status
        {
            book.wrong.push(format!("job {job} was said to have ended as {before} and {status}"));
        }
    }

    pub(super) fn own(&self, name: &str, instance: OwnInstance) {
        self.book().own.insert(name.to_owned(), instance);
    }

    /// Records a violation that a client observed directly.
    pub(super) fn wrong(&self, what: String) {
        self.book().wrong.push(what);
    }

    /// How many submissions there were.
    pub(super) fn len(&self) -> usize {
        self.book().submissions.len()
    }

    /// Returns the contradictions between the replies and `state`. Call it once all jobs have
    /// ended.
    pub(super) fn check(&self, state: &ClusterState) -> Vec<String> {
        let book = self.book();
        let mut wrong = book.wrong.clone();
        wrong.extend(marks(&book, state));
        for (job, told) in &book.ends {
            let status = state.jobs.get(job).map(|job| job.status());
            if status != Some(*told) {
                wrong.push(format!("job {job} was said to have ended as {told} and is {status:?}"));
            }
        }
        for (name, known) in &book.own {
            let found = state.instances.values().find(|instance| instance.name.as_str() == name);
            let exists = [Known::No, Known::Yes][usize::from(found.is_some())];
            if known.exists != Known::Maybe && known.exists != exists {
                wrong.push(format!("{name} should exist: {:?}, does: {exists:?}", known.exists));
            }
            let Some(found) = found else { continue };
            let is_up = [Known::No, Known::Yes][usize::from(found.admin_state == AdminState::Up)];
            if known.is_up != Known::Maybe && known.is_up != is_up {
                wrong.push(format!("{name} should be up: {:?}, is: {is_up:?}", known.is_up));
            }
        }
        wrong
    }
}

/// Checks that an accepted submission became exactly one job, a rejected one none, and an
/// unanswered one at most one.
fn marks(book: &Book, state: &ClusterState) -> Vec<String> {
    let mut found: BTreeMap<&str, Vec<JobId>> = BTreeMap::new();
    for job in state.jobs.values() {
        if let Some(mark) = job.ops.first().and_then(|op| op.input.common.comment.as_deref()) {
            found.entry(mark).or_default().push(job.id);
        }
    }
    let mut wrong = Vec::new();
    for (mark, told) in &book.submissions {
        let jobs = found.get(mark.as_str()).map(Vec::as_slice).unwrap_or_default();
        let is_right = match told {
            Told::Job(job) => jobs == [*job],
            Told::Refused => jobs.is_empty(),
            Told::Nothing => jobs.len() <= 1,
        };
        if !is_right {
            wrong.push(format!("submission {mark} was answered {told:?} and became {jobs:?}"));
        }
    }
    wrong
}
