//! Watches a job across reconnects and leader changes.

use std::time::Duration;

use futures_util::Stream;
use gantry_model::ids::JobId;
use gantry_model::messages::{JOB_WAIT_MAX, JobChange, QueryJobEnds, WaitJob, cluster_path};
use gantry_model::opcodes::JobStatus;
use gantry_model::units::Millis;

use crate::retry::RetryState;
use crate::{ATTEMPT_TIMEOUT, Client, ClientError, WATCH_TIMEOUT};

/// A watch on one job. Every log line is returned exactly once, because each request names the last
/// line that was received.
#[derive(Debug)]
pub struct JobWatch {
    client: Client,
    job: JobId,
    last_status: Option<JobStatus>,
    log_after: u64,
    ended: bool,
}

impl JobWatch {
    pub(crate) fn new(client: Client, job: JobId) -> Self {
        Self { client, job, last_status: None, log_after: 0, ended: false }
    }

    /// The id of the watched job.
    #[must_use]
    pub fn job(&self) -> JobId {
        self.job
    }

    /// Returns the next change, or the job's current state if nothing changes within `wait`.
    /// Returns `None` once the final state has been returned.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the job is unknown, and [`ClientError::GaveUp`] if there is no
    /// reply for [`WATCH_TIMEOUT`]. The watch remains usable afterwards.
    pub async fn next(&mut self, wait: Duration) -> Result<Option<JobChange>, ClientError> {
        if self.ended {
            return Ok(None);
        }
        let wait = wait.min(JOB_WAIT_MAX);
        let wait_ms = u64::try_from(wait.as_millis()).expect("at most WAIT_MAX");
        let message = WaitJob {
            job: self.job,
            known: self.last_status,
            log_after: self.log_after,
            wait: Millis(wait_ms),
        };
        // The receiver may hold the request for `wait`, so add that to the attempt's timeout.
        let attempts = RetryState::new(WATCH_TIMEOUT, wait + ATTEMPT_TIMEOUT);
        let change = self
            .client
            .ask_with_retry(&cluster_path(), &message, None, attempts, |reply| {
                reply.map_err(ClientError::Fault)
            })
            .await?;
        Ok(Some(self.apply_change(change)))
    }

    /// The changes as a stream that ends with the job, or with the first error.
    pub fn into_stream(self) -> impl Stream<Item = Result<JobChange, ClientError>> + Send {
        futures_util::stream::unfold(Some(self), |watch| async move {
            let mut watch = watch?;
            match watch.next(JOB_WAIT_MAX).await {
                Ok(Some(change)) => Some((Ok(change), Some(watch))),
                Ok(None) => None,
                Err(error) => Some((Err(error), None)),
            }
        })
    }

    fn apply_change(&mut self, mut change: JobChange) -> JobChange {
        change.log.retain(|line| line.serial > self.log_after);
        if let Some(last) = change.log.iter().map(|line| line.serial).max() {
            self.log_after = last;
        }
        self.last_status = Some(change.status);
        self.ended = change.status.is_final();
        change
    }
}

impl Client {
    /// Returns the outcomes of the first of `jobs`, as far as they have ended. See
    /// [`QueryJobEnds`] for where the answer stops.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply for [`WATCH_TIMEOUT`].
    pub async fn query_job_ends(&self, jobs: Vec<JobId>) -> Result<Vec<JobChange>, ClientError> {
        let attempts = RetryState::new(WATCH_TIMEOUT, ATTEMPT_TIMEOUT);
        let message = QueryJobEnds { jobs };
        self.ask_with_retry(&cluster_path(), &message, None, attempts, |reply| {
            reply.map_err(ClientError::Fault)
        })
        .await
    }
}
