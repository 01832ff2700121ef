//! Errors of the intent journal.

use std::path::PathBuf;
use std::sync::Arc;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, JobAttempt, JobId, MasterTerm, RunEpoch};
use gantry_model::jobs::steps::StepId;
use gantry_wire::CodecError;

/// Why the journal refused or failed a request. Every writer of a failed flush gets a clone.
#[derive(Clone, Debug, thiserror::Error)]
pub enum JournalError {
    /// This node has seen a newer master term.
    #[error("master term {given} is over, this node has seen term {seen}")]
    StaleTerm {
        /// The sender's term.
        given: MasterTerm,
        /// The highest term seen.
        seen: MasterTerm,
    },
    /// This node has seen a newer attempt of the job.
    #[error("attempt {given} of job {job} is over, this node has seen attempt {seen}")]
    StaleAttempt {
        job: JobId,
        /// The sender's attempt.
        given: JobAttempt,
        /// The highest attempt seen.
        seen: JobAttempt,
    },
    /// The job has ended, and its records were pruned.
    #[error("job {job} is settled, like all jobs before job {below}")]
    Settled {
        job: JobId,
        /// The first job that is not settled.
        below: JobId,
    },
    /// This node has seen a newer start of the instance.
    #[error(
        "the start in epoch {given} of instance {instance} is outdated: epoch {seen} has begun \
         here"
    )]
    StaleEpoch {
        instance: InstanceUuid,
        /// The requested epoch.
        given: RunEpoch,
        /// The highest epoch seen.
        seen: RunEpoch,
    },
    /// The step ID already belongs to a different call.
    #[error("step {step} is {known}, not {given}")]
    OtherCall {
        step: StepId,
        /// The recorded call.
        known: String,
        /// The call that was sent.
        given: String,
    },
    /// A result arrived for a step that has no intent.
    #[error("step {step} was never begun here")]
    NotBegun { step: StepId },
    /// The step already has a different result.
    #[error("step {step} has already ended with a different result")]
    OtherResult { step: StepId },
    /// The file was written by another version.
    #[error("journal {path} has format {found}, this version reads format {supported}")]
    Format {
        path: PathBuf,
        /// The file's format; 0 if it has none.
        found: u64,
        supported: u64,
    },
    /// The record of a step cannot be decoded.
    #[error("{table} of step {step} in the journal is damaged")]
    Damaged {
        table: &'static str,
        step: StepId,
        #[source]
        source: Arc<CodecError>,
    },
    /// A record that does not belong to a step cannot be decoded.
    #[error("{what} in the journal is damaged")]
    LocalDamaged {
        what: String,
        #[source]
        source: Arc<CodecError>,
    },
    /// A value cannot be encoded.
    #[error("could not encode the {what}")]
    Encode {
        what: &'static str,
        #[source]
        source: Arc<CodecError>,
    },
    /// Another writer of the same flush panicked, and nothing was committed.
    #[error("the flush was abandoned")]
    Lost,
    /// The file cannot be used.
    #[error("could not {attempt} journal {path}")]
    Disk {
        attempt: &'static str,
        path: PathBuf,
        #[source]
        source: Arc<redb::Error>,
    },
}

impl JournalError {
    /// Whether the file is corrupt, so that retrying cannot help.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        let Self::Disk { source, .. } = self else { return false };
        match source.as_ref() {
            redb::Error::Corrupted(_) => true,
            redb::Error::Io(error) => {
                use std::io::ErrorKind::{InvalidData, UnexpectedEof};
                matches!(error.kind(), InvalidData | UnexpectedEof)
            }
            _ => false,
        }
    }
}

impl JournalError {
    /// The fault code that the caller gets.
    #[must_use]
    pub fn code(&self) -> FaultCode {
        match self {
            Self::StaleTerm { .. }
            | Self::StaleAttempt { .. }
            | Self::Settled { .. }
            | Self::StaleEpoch { .. } => FaultCode::StaleToken,
            Self::OtherCall { .. }
            | Self::NotBegun { .. }
            | Self::OtherResult { .. }
            | Self::Encode { .. }
            | Self::Lost => FaultCode::InternalError,
            Self::Format { .. }
            | Self::Damaged { .. }
            | Self::LocalDamaged { .. }
            | Self::Disk { .. } => FaultCode::EnvironmentError,
        }
    }

    /// Converts the error to a fault, with `attempted` as context. Disk errors are retryable,
    /// because space may become free.
    #[must_use]
    pub fn to_fault(&self, attempted: &str) -> Fault {
        let fault = Fault::from_error(self.code(), attempted, self);
        if matches!(self, Self::Disk { .. }) { fault.into_retryable() } else { fault }
    }
}

/// Why a rule failed.
pub(super) enum RuleError {
    /// The rule refuses the request. The rest of the flush continues.
    Refused(JournalError),
    /// The database failed, which fails the whole flush.
    Database(redb::Error),
}

impl From<JournalError> for RuleError {
    fn from(error: JournalError) -> Self {
        Self::Refused(error)
    }
}

impl<E: Into<redb::Error>> From<E> for RuleError {
    fn from(error: E) -> Self {
        Self::Database(error.into())
    }
}
