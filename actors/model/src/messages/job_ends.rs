//! The request for the outcomes of many jobs at once.

use serde::{Deserialize, Serialize};

use crate::errors::Fault;
use crate::ids::JobId;
use crate::messages::JobChange;

/// Maximum number of jobs in the answer to [`QueryJobEnds`]. A lower limit needs more round trips;
/// a higher one keeps the cluster actor from other requests for longer.
pub const JOB_ENDS_MAX: usize = 256;

/// Asks, without waiting, how jobs have ended. Each outcome contains the job's whole log.
///
/// The answer is in the order of `jobs`, and may be empty. It stops before the first job that has
/// not ended, is archived or unknown, or would make the answer too large. Use
/// [`WaitJob`](super::WaitJob) for that job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryJobEnds {
    pub jobs: Vec<JobId>,
}

super::messages! {
    QueryJobEnds = "cluster.query-job-ends", Read, Result<Vec<JobChange>, Fault>;
}
