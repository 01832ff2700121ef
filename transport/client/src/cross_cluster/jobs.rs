//! Runs the jobs of a merge or a move.

use gantry_model::errors::Fault;
use gantry_model::ids::JobId;
use gantry_model::jobs::Origin;
use gantry_model::messages::JOB_WAIT_MAX;
use gantry_model::opcodes::{JobStatus, NewJob, OpRequest};
use gantry_model::reasons::Reason;
use serde_json::Value;

use crate::{Client, ClientError};

/// The settings that all jobs of one operation, such as a merge or a move, share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobOptions {
    /// Who has asked for the operation.
    pub origin: Origin,
    /// The reason trail.
    pub reason: Vec<Reason>,
    /// The verbosity of hooks and OS scripts.
    pub debug_level: u32,
}

/// Why a job did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum JobError {
    /// A request failed. The job may exist, and may still be running.
    #[error("the request failed")]
    Request(#[source] ClientError),
    /// The master did not accept the job.
    #[error("the job was refused")]
    Rejected(#[source] Fault),
    /// The job ended with an error.
    #[error("job {job} failed")]
    Failed {
        /// The job's number.
        job: JobId,
        /// The job's error.
        #[source]
        fault: Fault,
    },
    /// The job was canceled.
    #[error("job {job} was canceled")]
    Canceled {
        /// The job's number.
        job: JobId,
        /// Why the cluster canceled the job, or the state that it left behind.
        explanation: Option<String>,
    },
    /// The master's answers contradict each other, as the text describes. This is a bug.
    #[error("{0}")]
    Inconsistent(String),
}

impl JobOptions {
    pub(crate) fn build_job(&self, mut ops: Vec<OpRequest>) -> NewJob {
        for op in &mut ops {
            op.common.origin.clone_from(&self.origin);
            op.common.reason.clone_from(&self.reason);
            op.common.debug_level = self.debug_level;
        }
        NewJob { ops }
    }
}

/// Submits one job.
pub(super) async fn submit_job(
    client: &Client,
    options: &JobOptions,
    ops: Vec<OpRequest>,
) -> Result<JobId, JobError> {
    let job = options.build_job(ops);
    let mut answers = client.submit(vec![job]).await.map_err(JobError::Request)?;
    let answer = answers.pop().expect("`submit` returns one answer for each job");
    answer.map_err(JobError::Rejected)
}

/// Waits until a job has ended, and returns the results of its opcodes.
pub(super) async fn wait_for_job(client: &Client, job: JobId) -> Result<Vec<Value>, JobError> {
    let mut watch = client.watch(job);
    while let Some(change) = watch.next(JOB_WAIT_MAX).await.map_err(JobError::Request)? {
        match (change.status, change.fault) {
            (JobStatus::Success, _) => return Ok(change.results),
            (JobStatus::Error, Some(fault)) => return Err(JobError::Failed { job, fault }),
            (JobStatus::Canceled, fault) => {
                let explanation = fault.and_then(|fault| fault.cancel_explanation());
                return Err(JobError::Canceled { job, explanation });
            }
            _ => {}
        }
    }
    Err(JobError::Inconsistent(format!("job {job} failed without an error message")))
}

/// Submits jobs at once and waits for all of them. Returns the first failure.
pub(super) async fn run_jobs(
    client: &Client,
    options: &JobOptions,
    jobs: Vec<Vec<OpRequest>>,
) -> Result<(), JobError> {
    if jobs.is_empty() {
        return Ok(());
    }
    let jobs: Vec<NewJob> = jobs.into_iter().map(|ops| options.build_job(ops)).collect();
    let answers = client.submit(jobs).await.map_err(JobError::Request)?;
    let mut outcome = Ok(());
    for answer in answers {
        let result = match answer {
            Ok(job) => wait_for_job(client, job).await.map(drop),
            Err(fault) => Err(JobError::Rejected(fault)),
        };
        // A cluster that does not answer would cost another timeout for each remaining job.
        if matches!(result, Err(JobError::Request(_))) {
            return result;
        }
        outcome = outcome.and(result);
    }
    outcome
}
