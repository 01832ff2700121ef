//! Tells a client that waits for a large batch how many of its jobs have ended, in one answer.

use gantry_model::errors::Fault;
use gantry_model::messages::{JOB_ENDS_MAX, JobChange, QueryJobEnds};
use gantry_runtime::{Context, Handler, Reply};
use serde_json::Value;

use super::ClusterActor;

/// Maximum estimated size of the outcomes in one answer. A lower value costs round trips for jobs
/// with long logs; a higher one keeps the cluster actor from other requests for longer.
const ANSWER_BYTES_MAX: usize = 256 * 1024;

// The estimate omits field names and progress data, so a frame must have space to spare.
const _: () = assert!(ANSWER_BYTES_MAX * 4 <= gantry_wire::FRAME_BYTES_MAX);

/// Typical encoded size of a log line without its text.
const LINE_OVERHEAD_BYTES: usize = 64;

/// Largest encoded size of a number, or of the header of a string, list or map.
const VALUE_OVERHEAD_BYTES: usize = 9;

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
            n_bytes += estimate_bytes(&end);
            if n_bytes > ANSWER_BYTES_MAX {
                break;
            }
            ends.push(end);
        }
        reply.send(Ok(ends));
    }
}

/// Estimates the encoded size of an outcome. Only a fault is encoded for this, because few jobs
/// fail.
fn estimate_bytes(end: &JobChange) -> usize {
    let log: usize = end.log.iter().map(|line| LINE_OVERHEAD_BYTES + line.text.len()).sum();
    let results: usize = end.results.iter().map(estimate_value_bytes).sum();
    let fault = match end.fault.as_ref().map(gantry_wire::encode) {
        None => 0,
        Some(Ok(encoded)) => encoded.len(),
        // Encoding fails if the fault is larger than a frame.
        Some(Err(_)) => gantry_wire::FRAME_BYTES_MAX,
    };
    log + results + fault
}

fn estimate_value_bytes(value: &Value) -> usize {
    let content: usize = match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(estimate_value_bytes).sum(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, field)| VALUE_OVERHEAD_BYTES + name.len() + estimate_value_bytes(field))
            .sum(),
    };
    VALUE_OVERHEAD_BYTES + content
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_never_larger_than_its_estimate() {
        let long = "x".repeat(70_000);
        let result = serde_json::json!({"nodes": [long, null, u64::MAX, {"load": 0.5}]});
        let encoded = gantry_wire::encode(&result).expect("it fits a frame");
        assert!(encoded.len() <= estimate_value_bytes(&result));
    }
}
