//! What can be wrong with a scheduled task.

use std::fmt;

use gantry_model::names::{InstanceName, RepositoryName};
use gantry_model::schedule::ScheduleError;
use gantry_model::tasks::TaskFailure;
use gantry_model::units::{Millis, Timestamp};

/// A scheduled task that does not work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskProblem<'a> {
    pub subject: TaskSubject<'a>,
    pub trouble: TaskTrouble<'a>,
}

/// A scheduled task, with the objects that it works on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskSubject<'a> {
    Backup(&'a InstanceName, &'a RepositoryName),
    Drill(&'a InstanceName, &'a RepositoryName),
    Prune(&'a RepositoryName),
    Copy(&'a RepositoryName),
    Snapshot(&'a InstanceName),
    SnapshotRemoval(&'a InstanceName),
    Replica(&'a InstanceName),
}

/// What is wrong with a task. The text follows its name, and does not change as time passes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskTrouble<'a> {
    Failed(&'a TaskFailure),
    /// It was due at this time.
    Overdue(Timestamp),
    Unschedulable(ScheduleError),
}

impl fmt::Display for TaskTrouble<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(TaskFailure { first_job, first_at, first_reason, .. }) => {
                let since = first_at.to_utc_text();
                write!(f, "has been failing since {since} (job {first_job}: {first_reason})")
            }
            Self::Overdue(due) => {
                write!(f, "was due at {} and has not finished", due.to_utc_text())
            }
            Self::Unschedulable(error) => write!(f, "cannot run: {error}"),
        }
    }
}

/// Unlike with `has_passed`, a due time in the far future is normal.
pub(super) fn is_late(due: Timestamp, grace: Millis, now: Timestamp) -> bool {
    due <= now && due.has_passed(grace, now)
}
