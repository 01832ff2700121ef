//! What clients were told, and what must follow from it.
//!
//! Every operation carries a mark of its own into the log, so that nothing is lost and nothing done
//! twice without being seen. Objects that only one client touches have a history that can be
//! followed by hand: after it, what the client was told must be what the configuration says.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use gantry_engine::state::ClusterState;
use gantry_model::config::AdminState;
use gantry_model::ids::JobId;
use gantry_model::opcodes::JobStatus;

/// What a client knows of something.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Known {
    Yes,
    #[default]
    No,
    /// It was told nothing certain.
    Maybe,
}

/// An instance that only one client touches, as that client knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct OwnInstance {
    pub(super) exists: Known,
    /// Whether it is to run.
    pub(super) is_up: Known,
}

/// How a submission ended, as its client saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Told {
    /// It got a number.
    Job(JobId),
    /// It was refused.
    Refused,
    /// Nobody answered.
    Nothing,
}

#[derive(Debug, Default)]
struct Book {
    submissions: BTreeMap<String, Told>,
    ends: BTreeMap<JobId, JobStatus>,
    own: BTreeMap<String, OwnInstance>,
    wrong: Vec<String>,
}

/// The histories of all clients of a run; clones are the same.
#[derive(Clone, Debug, Default)]
pub(super) struct History(Arc<Mutex<Book>>);

impl History {
    fn book(&self) -> MutexGuard<'_, Book> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn submitted(&self, mark: &str, told: Told) {
        self.book().submissions.insert(mark.to_owned(), told);
    }

    /// A client was told how a job ended.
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

    /// A client saw at once what must not be.
    pub(super) fn wrong(&self, what: String) {
        self.book().wrong.push(what);
    }

    /// How many submissions there were.
    pub(super) fn len(&self) -> usize {
        self.book().submissions.len()
    }

    /// What does not follow from what clients were told, once no job is left to do.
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

/// Every acknowledged submission is one job, every refused one none, and the others at most one.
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
