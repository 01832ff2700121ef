//! Runs one opcode as a job and returns its typed result.

use gantry_model::errors::Fault;
use gantry_model::ids::JobId;
use gantry_model::messages::{JOB_WAIT_MAX, JobChange};
use gantry_model::opcodes::{JobStatus, NewJob, OpRequest, Operation};

use crate::cross_cluster::JobOptions;
use crate::{Client, ClientError};

/// Why [`Client::execute`] has no result.
#[derive(Debug, thiserror::Error)]
pub enum OperationError {
    /// The job was refused, or the submission was not answered. In the second case, the source is
    /// [`ClientError::GaveUp`] and the job may exist.
    #[error("cannot submit the job")]
    Submit(#[source] Box<ClientError>),
    /// The job exists and may still be running. [`Client::watch`] can follow it later.
    #[error("cannot follow job {job}")]
    Watch {
        /// The job that was submitted.
        job: JobId,
        /// Why its state is unknown.
        source: Box<ClientError>,
    },
    /// The job has ended with an error.
    #[error("job {job} failed")]
    Failed {
        /// The job that has failed.
        job: JobId,
        /// The reason. If [`Fault::prerequisite`] is set, the job has changed nothing.
        #[source]
        fault: Box<Fault>,
    },
    /// The job was canceled.
    #[error("job {job} was canceled{}", format_suffix(explanation.as_deref()))]
    Canceled {
        /// The job that was canceled.
        job: JobId,
        /// Why the cluster canceled the job, or the state that it left behind.
        explanation: Option<String>,
    },
    /// The job has ended, but its outcome does not have the form that the opcode defines.
    #[error("cannot read the outcome of job {job}: {reason}")]
    Unreadable {
        /// The job that has ended.
        job: JobId,
        /// What is wrong with the outcome.
        reason: String,
    },
}

fn format_suffix(explanation: Option<&str>) -> String {
    explanation.map(|text| format!("; {text}")).unwrap_or_default()
}

impl OperationError {
    /// The fault with which the cluster has refused the job, or with which the job has failed.
    #[must_use]
    pub fn fault(&self) -> Option<&Fault> {
        match self {
            Self::Submit(error) => error.fault(),
            Self::Failed { fault, .. } => Some(fault.as_ref()),
            Self::Watch { .. } | Self::Canceled { .. } | Self::Unreadable { .. } => None,
        }
    }
}

impl Client {
    /// Submits a job with one opcode, waits until it has ended, and returns the opcode's result.
    /// The wait survives a master failover. Dropping the future does not cancel the job.
    ///
    /// # Errors
    /// An [`OperationError`] unless the job succeeds.
    pub async fn execute<O: Operation>(&self, op: O) -> Result<O::Output, OperationError> {
        self.execute_with(op, &JobOptions::default()).await
    }

    /// Like [`Client::execute`], and records the job's origin and reason.
    ///
    /// # Errors
    /// An [`OperationError`] unless the job succeeds.
    pub async fn execute_with<O: Operation>(
        &self,
        op: O,
        options: &JobOptions,
    ) -> Result<O::Output, OperationError> {
        let (job, end) =
            self.submit_and_await_end(options.build_job(vec![OpRequest::from(op)])).await?;
        let unreadable = |reason: String| OperationError::Unreadable { job, reason };
        match (end.status, end.fault) {
            (JobStatus::Success, _) => {
                let stored = end.results.into_iter().next().unwrap_or_default();
                serde_json::from_value(stored).map_err(|error| unreadable(error.to_string()))
            }
            (JobStatus::Canceled, fault) => {
                let explanation = fault.and_then(|fault| fault.cancel_explanation());
                Err(OperationError::Canceled { job, explanation })
            }
            (_, Some(fault)) => Err(OperationError::Failed { job, fault: Box::new(fault) }),
            (_, None) => Err(unreadable("it failed without an error message".to_owned())),
        }
    }

    async fn submit_and_await_end(
        &self,
        job: NewJob,
    ) -> Result<(JobId, JobChange), OperationError> {
        let not_submitted = |error: ClientError| OperationError::Submit(Box::new(error));
        let mut answers = self.submit(vec![job]).await.map_err(not_submitted)?;
        let answer = answers.pop().expect("`submit` has checked the number of answers");
        let job = answer.map_err(ClientError::Fault).map_err(not_submitted)?;
        let mut watch = self.watch(job);
        loop {
            let change = watch
                .next(JOB_WAIT_MAX)
                .await
                .map_err(|error| OperationError::Watch { job, source: Box::new(error) })?
                .expect("a watch ends only after the final state");
            if change.status.is_final() {
                return Ok((job, change));
            }
        }
    }
}
