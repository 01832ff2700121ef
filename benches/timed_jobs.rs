//! Helpers that run jobs and time them.

use std::time::Duration;

use anyhow::bail;
use gantry_client::Client;
use gantry_model::ids::JobId;
use gantry_model::opcodes::{JobStatus, NewJob, OpRequest};
use tokio::time::Instant;

/// How long one watch request waits for a change of a job.
const WATCH_TIMEOUT: Duration = Duration::from_secs(30);
/// Jobs per query. A larger reply would not fit into a frame.
const JOBS_PER_QUERY: usize = 500;

/// Runs one job and returns the milliseconds from submission to success.
pub(crate) async fn time_one_job_ms(client: &Client, op: OpRequest) -> anyhow::Result<f64> {
    let start = Instant::now();
    let ids = client.submit(vec![NewJob { ops: vec![op] }]).await?;
    let [Ok(id)] = ids.as_slice() else { bail!("the job was refused: {ids:?}") };
    let mut watch = client.watch(*id);
    while let Some(change) = watch.next(WATCH_TIMEOUT).await? {
        if change.status.is_final() {
            let ms = start.elapsed().as_secs_f64() * 1e3;
            if change.status != JobStatus::Success {
                bail!("job {id:?} ended with {:?}", change.fault);
            }
            return Ok(ms);
        }
    }
    bail!("job {id:?} has no end")
}

/// Submits one job per opcode in a single request. Returns the milliseconds until all succeeded.
pub(crate) async fn time_many_jobs_ms(client: &Client, ops: Vec<OpRequest>) -> anyhow::Result<f64> {
    let start = Instant::now();
    let jobs = ops.into_iter().map(|op| NewJob { ops: vec![op] }).collect();
    let mut ids: Vec<JobId> = Vec::new();
    for result in client.submit(jobs).await? {
        ids.push(result.map_err(|fault| anyhow::anyhow!("a job was refused: {fault:?}"))?);
    }
    // The last job submitted usually finishes last. Repeat with any that are still running.
    while let Some(id) = ids.last() {
        let mut watch = client.watch(*id);
        while watch.next(WATCH_TIMEOUT).await?.is_some() {}
        let mut pending = Vec::new();
        for chunk in ids.chunks(JOBS_PER_QUERY) {
            for job in client.query_jobs(chunk.to_vec()).await? {
                match job.status() {
                    JobStatus::Success => {}
                    status if status.is_final() => bail!("job {:?} ended: {job:?}", job.id),
                    _ => pending.push(job.id),
                }
            }
        }
        ids = pending;
    }
    Ok(start.elapsed().as_secs_f64() * 1e3)
}
