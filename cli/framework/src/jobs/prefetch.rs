//! Fetches the outcomes of a large batch in bulk, instead of with a round trip per job.

use std::collections::VecDeque;
use std::time::Duration;

use gantry_client::{Client, ClientError};
use gantry_model::ids::JobId;
use gantry_model::messages::{JOB_ENDS_MAX, JobChange};
use tokio::time::{Instant, sleep_until};

/// The last jobs of a batch are followed one by one, so that the command ends together with them.
/// A lower value delays small batches by [`QUERY_INTERVAL`]; a higher one costs round trips.
const REMAINING_JOBS_MIN: usize = 16;

/// The minimum time between two queries once the command has caught up with the jobs. A lower value
/// fetches fewer jobs per query; a higher one delays the output.
const QUERY_INTERVAL: Duration = Duration::from_millis(10);

/// The outcomes of a batch's next jobs.
pub(super) struct PrefetchedEnds {
    ends: VecDeque<JobChange>,
    next_query: Instant,
}

impl PrefetchedEnds {
    pub(super) fn new() -> Self {
        Self { ends: VecDeque::new(), next_query: Instant::now() }
    }

    /// Returns the outcome of the first of the `remaining` jobs, or `None` if the caller has to
    /// follow that job. Call it once for each job of the batch, in order.
    pub(super) async fn take_next(
        &mut self,
        client: &Client,
        remaining: &[JobId],
    ) -> Result<Option<JobChange>, ClientError> {
        if self.ends.is_empty() && remaining.len() >= REMAINING_JOBS_MIN {
            sleep_until(self.next_query).await;
            let jobs = remaining.iter().copied().take(JOB_ENDS_MAX).collect();
            self.ends = client.query_job_ends(jobs).await?.into();
            if self.ends.len() < JOB_ENDS_MAX {
                self.next_query = Instant::now() + QUERY_INTERVAL;
            }
        }
        Ok(self.ends.pop_front())
    }
}
