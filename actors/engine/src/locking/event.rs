//! The events, effects and errors of [`LockTable::step`](super::LockTable::step).
//!
//! None of these types is sent over the network. The wire types are in
//! `gantry_model::messages::locks`.

use std::collections::BTreeSet;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobAttempt, JobId};
use gantry_model::jobs::locks::{LockChange, LockMode, LockName};

/// An input to the lock table.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum LockEvent {
    /// Acquires, converts and releases locks atomically.
    ///
    /// A request that only releases locks never waits, and it withdraws the job's pending request.
    /// The first request of a newer attempt drops all locks of the older attempt. To keep them,
    /// send [`LockEvent::Restore`] first.
    Acquire {
        job: JobId,
        attempt: JobAttempt,
        /// The job's priority; lower values go first.
        priority: i8,
        /// The locks to acquire, convert or release, in any order.
        changes: Vec<(LockName, LockChange)>,
    },
    /// Opportunistically acquires those of `names` that are free of conflicting holders and
    /// waiters. It never waits.
    AcquireOpportunistic {
        job: JobId,
        attempt: JobAttempt,
        /// If fewer locks than this are free, none is acquired.
        at_least: usize,
        /// The candidates. Locks that the job already holds do not count.
        names: Vec<LockName>,
        mode: LockMode,
    },
    /// Releases all locks of a job and withdraws its pending request. Send it only after the
    /// release is committed.
    Release { job: JobId },
    /// Sets the locks of a job to those recorded in the replicated state. A new leader sends this
    /// before it grants anything, and it is also sent for a new attempt of a job. Success produces
    /// no reply.
    Restore {
        job: JobId,
        attempt: JobAttempt,
        /// All locks that the job holds.
        held: Vec<(LockName, LockMode)>,
    },
    /// Changes the priority of a job's pending request. It is ignored if the job is not waiting.
    ChangePriority {
        job: JobId,
        /// The new priority; lower values go first.
        priority: i8,
    },
}

/// A message that the lock actor must deliver to a job.
///
/// Each request gets exactly one `Granted` or `Refused`, which `Waiting` may precede.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum LockEffect {
    /// The request is granted as a whole.
    Granted {
        job: JobId,
        /// The attempt that made the request.
        attempt: JobAttempt,
        /// Everything that the job holds now, ordered by name.
        held: Vec<(LockName, LockMode)>,
    },
    /// The request is refused, and no part of it was applied.
    Refused {
        job: JobId,
        /// The attempt that made the request.
        attempt: JobAttempt,
        reason: LockError,
    },
    /// The request is queued.
    Waiting {
        job: JobId,
        /// The jobs that hold conflicting locks and, for each lock, the nearest job ahead in the
        /// queue. This is a snapshot; [`LockTable::blockers`](super::LockTable::blockers) returns
        /// the current set.
        blockers: BTreeSet<JobId>,
    },
}

/// Why a request was not granted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum LockError {
    /// The table knows a newer attempt of the job.
    #[error("an outdated attempt requested locks; the job now runs as attempt {known}")]
    StaleAttempt {
        /// The newest attempt known.
        known: JobAttempt,
    },
    /// The job already has a pending request.
    #[error("the job requested locks while its previous request is still pending")]
    RequestPending,
    /// The request exceeds the limit on changes.
    #[error("{n_changes} locks in one request, at most {max} are possible")]
    TooManyChanges { n_changes: usize, max: usize },
    /// The request names a lock twice.
    #[error("lock {name} is named twice in one request")]
    NamedTwice { name: LockName },
    /// In the acquisition order, the lock comes before one that the job holds.
    #[error("lock {name} was requested out of order: the job already holds {highest}")]
    OutOfOrder {
        name: LockName,
        /// The held lock that comes last in the acquisition order.
        highest: LockName,
    },
    /// The job requests a member exclusively while it holds the member's set shared.
    #[error("lock {name} was requested exclusively while its set is held shared")]
    SetHeldShared { name: LockName },
    /// Waiting would deadlock, because the other job is already waiting for this one.
    #[error(
        "lock {name} cannot be taken: job {other} is waiting for this job in order to upgrade it"
    )]
    UpgradeContended {
        name: LockName,
        /// The job that asked first.
        other: JobId,
    },
    /// Fewer locks are free than the request needs.
    #[error("{n_free} of the locks are free, at least {at_least} are needed")]
    TooFewFree { n_free: usize, at_least: usize },
    /// The replicated state gives conflicting locks to two jobs.
    #[error("lock {name} cannot be restored, job {owner} holds it")]
    RestoreConflict {
        name: LockName,
        /// The job that holds this lock or a conflicting one.
        owner: JobId,
    },
    /// The job withdrew its pending request.
    #[error("the request for locks was withdrawn")]
    Withdrawn,
    /// A newer attempt of the job replaced the one that made the pending request.
    #[error("the request for locks was superseded by attempt {by}")]
    Superseded { by: JobAttempt },
}

impl LockError {
    /// Returns the fault code for this error.
    #[must_use]
    pub fn code(&self) -> FaultCode {
        match self {
            Self::StaleAttempt { .. } | Self::Superseded { .. } => FaultCode::StaleToken,
            Self::RequestPending | Self::UpgradeContended { .. } => FaultCode::WrongState,
            Self::TooManyChanges { .. } => FaultCode::WrongInput,
            Self::NamedTwice { .. }
            | Self::OutOfOrder { .. }
            | Self::SetHeldShared { .. }
            | Self::RestoreConflict { .. } => FaultCode::InternalError,
            Self::TooFewFree { .. } => FaultCode::TempInsufficientResources,
            Self::Withdrawn => FaultCode::Canceled,
        }
    }

    /// Whether the job may release everything and ask again.
    #[must_use]
    pub fn retryable(&self) -> bool {
        match self {
            Self::UpgradeContended { .. } | Self::TooFewFree { .. } => true,
            Self::StaleAttempt { .. }
            | Self::RequestPending
            | Self::TooManyChanges { .. }
            | Self::NamedTwice { .. }
            | Self::OutOfOrder { .. }
            | Self::SetHeldShared { .. }
            | Self::RestoreConflict { .. }
            | Self::Withdrawn
            | Self::Superseded { .. } => false,
        }
    }

    /// Whether this error refers to an earlier pending request instead of the current event.
    #[must_use]
    pub fn answers_earlier_request(&self) -> bool {
        matches!(self, Self::Withdrawn | Self::Superseded { .. })
    }

    /// Converts the error to its wire format.
    #[must_use]
    pub fn to_fault(&self) -> Fault {
        let fault = Fault::new(self.code(), self.to_string());
        if self.retryable() { fault.into_retryable() } else { fault }
    }
}
