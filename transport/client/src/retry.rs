//! The retry policy: which failures are retried, and for how long.

use std::time::Duration;

use gantry_model::errors::FaultCode;
use gantry_wire::{AskError, NotDelivered};

use crate::ClientError;

/// How long a daemon may take to reply to the first hello. A handshake took a second at a load
/// average of 15; a longer timeout only delays the error if the daemon is not running.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout of one attempt. A shorter one repeats requests that a busy leader would still have
/// handled; a longer one delays the attempt that reaches a new leader (an election takes up to two
/// seconds).
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a query is retried. It must cover several leader changes; a longer time keeps users
/// waiting for a cluster that has no quorum.
pub const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a submission is retried with the same request id. This is twice [`READ_TIMEOUT`],
/// because giving up leaves the outcome unknown, which is worse for users than waiting.
pub const SUBMIT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a job watch is retried without a reply. It covers a restart of the daemon, during which
/// the job continues; a longer time would hide from a script that its cluster is gone.
pub const WATCH_TIMEOUT: Duration = Duration::from_secs(120);

/// How long a request waits for a master before the user is notified. An ordinary master failover
/// takes up to two seconds and should not cause a notice.
const NOTIFY_DELAY: Duration = Duration::from_millis(2500);

/// The first delay between attempts, which doubles up to [`BACKOFF_MAX`]. A shorter one wastes CPU
/// during a leader change; a longer one delays the reply after it.
pub const BACKOFF_FIRST: Duration = Duration::from_millis(50);

/// The longest delay between attempts. A longer one is slow to notice that a daemon is back; with a
/// shorter one, hundreds of waiting commands retry too often.
pub const BACKOFF_MAX: Duration = Duration::from_secs(1);

const _: () = assert!(ATTEMPT_TIMEOUT.as_secs() < READ_TIMEOUT.as_secs());
const _: () = assert!(READ_TIMEOUT.as_secs() < SUBMIT_TIMEOUT.as_secs());

/// Whether a retry may succeed. This only applies to messages that are safe to repeat: queries, and
/// messages with a request id.
pub(crate) fn is_transient(error: &ClientError) -> bool {
    match error {
        ClientError::Ask { source, .. } => match source {
            AskError::NotDelivered(reason) => match reason {
                NotDelivered::NoSuchActor(_)
                | NotDelivered::Moved(_)
                | NotDelivered::MailboxFull(_)
                | NotDelivered::Unreachable { .. }
                | NotDelivered::Stopped(_) => true,
                NotDelivered::Forbidden { .. }
                | NotDelivered::NotUnderstood { .. }
                | NotDelivered::TooLarge { .. } => false,
            },
            AskError::NotStarted(_) | AskError::Unknown(_) => true,
        },
        ClientError::Fault(fault) => is_transient_code(fault.code),
        ClientError::NotACluster { .. }
        | ClientError::NoEndpoint { .. }
        | ClientError::NotPermitted { .. }
        | ClientError::File { .. }
        | ClientError::BadAddress { .. }
        | ClientError::Credentials { .. }
        | ClientError::Setup(_)
        | ClientError::NoDaemon { .. }
        | ClientError::Refused { .. }
        | ClientError::Codec { .. }
        | ClientError::GaveUp { .. }
        | ClientError::Protocol { .. } => false,
    }
}

/// Whether the fault arose on the way to the receiver. A rejection by the receiver is final, even
/// if it is marked retryable: the user decides whether to try a full queue again.
fn is_transient_code(code: FaultCode) -> bool {
    match code {
        FaultCode::NotMaster
        | FaultCode::NotDelivered
        | FaultCode::NotStarted
        | FaultCode::OutcomeUnknown
        | FaultCode::DeadlineExceeded => true,
        FaultCode::ResolverError
        | FaultCode::InsufficientResources
        | FaultCode::TempInsufficientResources
        | FaultCode::WrongInput
        | FaultCode::WrongState
        | FaultCode::ChangedMeanwhile
        | FaultCode::UnknownEntity
        | FaultCode::AlreadyExists
        | FaultCode::ResourceNotUnique
        | FaultCode::PolicyViolation
        | FaultCode::HooksAbort
        | FaultCode::InvalidTag
        | FaultCode::InternalError
        | FaultCode::EnvironmentError
        | FaultCode::QueueFull
        | FaultCode::QueueDrained
        | FaultCode::Canceled
        | FaultCode::Forbidden
        | FaultCode::StaleToken
        | FaultCode::LuDiverged => false,
    }
}

/// The deadline and the exponential backoff of one request.
pub(crate) struct RetryState {
    deadline: tokio::time::Instant,
    total: Duration,
    attempt_timeout: Duration,
    backoff: Duration,
    is_notified: bool,
}

impl RetryState {
    /// Allows `attempt_timeout` for each attempt, and `total` for all of them.
    pub(crate) fn new(total: Duration, attempt_timeout: Duration) -> Self {
        let deadline = tokio::time::Instant::now() + total;
        Self { deadline, total, attempt_timeout, backoff: BACKOFF_FIRST, is_notified: false }
    }

    /// The timeout of the next attempt.
    pub(crate) fn timeout(&self) -> Duration {
        self.attempt_timeout
            .min(self.deadline.saturating_duration_since(tokio::time::Instant::now()))
    }

    /// Returns the remaining time if the user should now be notified of the delay. This happens at
    /// most once.
    pub(crate) fn take_due_notice(&mut self) -> Option<Duration> {
        let remaining = self.deadline.saturating_duration_since(tokio::time::Instant::now());
        let is_due = !self.is_notified && self.total.saturating_sub(remaining) >= NOTIFY_DELAY;
        self.is_notified |= is_due;
        is_due.then_some(remaining)
    }

    /// Waits before the next attempt.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no time for another attempt, and `error` itself if it is
    /// permanent.
    pub(crate) async fn back_off(
        &mut self,
        message: &'static str,
        error: ClientError,
    ) -> Result<(), ClientError> {
        if !is_transient(&error) {
            return Err(error);
        }
        let next = tokio::time::Instant::now() + self.backoff;
        if next >= self.deadline {
            let last = Box::new(error);
            return Err(ClientError::GaveUp { message, waited: self.total, last });
        }
        tracing::debug!(message, error = %error, "attempt failed, trying again");
        tokio::time::sleep_until(next).await;
        self.backoff = (self.backoff * 2).min(BACKOFF_MAX);
        Ok(())
    }
}
