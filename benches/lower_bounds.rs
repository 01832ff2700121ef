//! Measures lower bounds for the targets of `control_plane`.
//!
//! Each figure runs only the flushes, packets and timers that the design needs, without Gantry.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::Instant;

use crate::bare_voters::{BareVoters, RecordFile};
use crate::control_plane::combine_passes;
use crate::daemon_fixture::{block_on, create_bench_dir};
use crate::harness::{Figure, Options, median};
use crate::quinn_peer::measure_heartbeat_cpu;

const N_VOTERS: usize = 3;
const N_ROUNDS: usize = 200;
const N_RUNNING_JOBS: usize = 20;
/// The log records of all running jobs, two for each.
const RECORDS_PER_ROUND: usize = 2 * N_RUNNING_JOBS;
const RECORD_BYTES: usize = 400;
const START_RECORD_BYTES: usize = 1536;
/// How long a no-op job sleeps.
const NO_OP_DURATION: Duration = Duration::from_millis(1);

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);
const N_HEARTBEATS: usize = 50;

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let mut passes = Vec::new();
    for _ in 0..options.passes(3) {
        let mut figures = block_on(measure_commits(options.repeats(N_ROUNDS)))?;
        let idle_cpu = measure_heartbeat_cpu(HEARTBEAT_INTERVAL, options.repeats(N_HEARTBEATS))?;
        figures.push(Figure::without_peer("idle CPU of a voter", "ms/s", idle_cpu));
        passes.push(figures);
    }
    Ok(combine_passes(&passes, &[]))
}

async fn measure_commits(n_rounds: usize) -> anyhow::Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for (n_records, size) in [(1, "1 record"), (20, "20 records")] {
        let cost = measure_rounds(RECORD_BYTES, n_rounds, async |voters| voters.commit(n_records));
        let cost = cost.await?;
        figures.push(Figure::without_peer(format!("a commit of {size}"), "ms", cost.median_ms));
        let label = format!("CPU of all voters for a commit of {size}");
        figures.push(Figure::without_peer(label, "ms", cost.cpu_ms));
    }

    let command = measure_rounds(RECORD_BYTES, n_rounds, async |voters| {
        for _ in 0..3 {
            voters.commit(1)?;
        }
        tokio::time::sleep(NO_OP_DURATION).await;
        voters.commit(1)
    });
    figures.push(Figure::without_peer("a no-op command", "ms", command.await?.median_ms));

    let no_ops = measure_rounds(RECORD_BYTES, n_rounds, async |voters| {
        voters.commit(RECORDS_PER_ROUND)?;
        tokio::time::sleep(NO_OP_DURATION).await;
        Ok(())
    });
    figures.push(job_rate("no-op jobs", &no_ops.await?));
    figures.push(job_rate("starts", &measure_starts(n_rounds).await?));
    Ok(figures)
}

/// Measures rounds of one commit, after which all nodes write their journals in parallel.
async fn measure_starts(n_rounds: usize) -> anyhow::Result<RoundCost> {
    let dir = create_bench_dir()?;
    let mut journals = Vec::new();
    for number in 0..N_VOTERS {
        let path = dir.path().join(format!("journal{number}"));
        journals.push(Arc::new(RecordFile::create(&path, RECORD_BYTES)?));
    }
    measure_rounds(START_RECORD_BYTES, n_rounds, async |voters| {
        voters.commit(RECORDS_PER_ROUND)?;
        let mut writers = Vec::new();
        for journal in &journals {
            let journal = Arc::clone(journal);
            writers.push(tokio::task::spawn_blocking(move || write_intents_and_results(&journal)));
        }
        for written in try_join_all(writers).await? {
            written?;
        }
        Ok(())
    })
    .await
}

/// Writes two transactions, each with a record for every running job of one node.
fn write_intents_and_results(journal: &RecordFile) -> anyhow::Result<()> {
    let records = vec![7; N_RUNNING_JOBS.div_ceil(N_VOTERS) * RECORD_BYTES];
    journal.append(&records)?;
    journal.append(&records)
}

/// Returns the figure for rounds that each finish all running jobs.
fn job_rate(jobs: &str, cost: &RoundCost) -> Figure {
    let label = format!("{jobs} with {N_RUNNING_JOBS} running");
    Figure::without_peer(label, "jobs/s", N_RUNNING_JOBS as f64 * 1e3 / cost.mean_ms)
}

/// The cost of one round.
struct RoundCost {
    median_ms: f64,
    mean_ms: f64,
    /// The CPU time of all three voters, including the follower that the leader did not wait for.
    cpu_ms: f64,
}

/// Runs `round` repeatedly on new voters.
async fn measure_rounds(
    record_bytes: usize,
    n_rounds: usize,
    round: impl AsyncFn(&mut BareVoters) -> anyhow::Result<()>,
) -> anyhow::Result<RoundCost> {
    let mut voters = BareVoters::start(record_bytes)?;
    // The first round creates the tables.
    round(&mut voters).await?;
    let before_us = voters.settled_cpu_us()?;
    let mut samples_ms = Vec::new();
    for _ in 0..n_rounds {
        let started_at = Instant::now();
        round(&mut voters).await?;
        samples_ms.push(started_at.elapsed().as_secs_f64() * 1e3);
    }
    Ok(RoundCost {
        median_ms: median(&samples_ms),
        mean_ms: samples_ms.iter().sum::<f64>() / n_rounds as f64,
        cpu_ms: (voters.settled_cpu_us()? - before_us) / 1e3 / n_rounds as f64,
    })
}
