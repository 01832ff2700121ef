//! Tells a client that waits for a large batch how many of its jobs have ended, in one answer.

use gantry_model::errors::Fault;
use gantry_model::messages::{JOB_ENDS_MAX, JobChange, QueryJobEnds};
use gantry_runtime::{Context, Handler, Reply};

use super::ClusterActor;

/// Maximum size of the outcomes in one answer. A lower value costs round trips for jobs with long
/// logs; a higher one keeps the cluster actor from other requests for longer.
const ANSWER_BYTES_MAX: usize = 256 * 1024;

impl Handler<QueryJobEnds> for ClusterActor {
    fn handle(
        &mut self,
        message: QueryJobEnds,
        reply: Reply<Result<Vec<JobChange>, Fault>>,
        _ctx: &mut Context<Self>,
    ) {
        let state = match self.context.verified_state() {
            Ok(state) => state,
            Err(fault) => return reply.send(Err(fault)),
        };
        let mut ends = Vec::new();
        let mut n_bytes = 0;
        for job in message.jobs.iter().take(JOB_ENDS_MAX) {
            let ended = state.jobs.get(job).filter(|record| record.status().is_final());
            let Some(record) = ended else { break };
            let end = self.job_change(record, 0);
            // Encoding fails if the outcome is larger than a frame.
            let Ok(encoded) = gantry_wire::encode(&end) else { break };
            n_bytes += encoded.len();
            if n_bytes > ANSWER_BYTES_MAX {
                break;
            }
            ends.push(end);
        }
        reply.send(Ok(ends));
    }
}
