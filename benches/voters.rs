//! Measures how the number of voters, and running jobs on other voters, affect job performance.
//!
//! Clusters of one, three and five voters share one disk and the same two cores. On separate
//! machines the voters would only wait for the slowest disk of a majority; here they also wait for
//! each other. The clusters take turns, and the single-voter cluster is the baseline.

use gantry_model::config::JobPlacement;
use gantry_model::opcodes::{ClusterSetParams, OpCode};

use crate::daemon_fixture::{block_on, no_op};
use crate::harness::{Figure, Options, median};
use crate::timed_jobs::{time_many_jobs_ms, time_one_job_ms};
use crate::voters_fixture::VoterCluster;

/// The number of voters, and where jobs run.
const CLUSTERS: [(usize, JobPlacement); 4] = [
    (1, JobPlacement::Master),
    (3, JobPlacement::Master),
    (3, JobPlacement::Spread),
    (5, JobPlacement::Master),
];
/// Sequential jobs per pass.
const N_SEQUENTIAL_JOBS: usize = 20;
const BATCH_SIZE: usize = 1_000;

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    block_on(async {
        let mut clusters = Vec::new();
        for (n, placement) in CLUSTERS {
            let cluster = VoterCluster::start(n).await?;
            let client = cluster.connect_to(0).await?;
            let job_placement = Some(placement);
            let op = ClusterSetParams { job_placement, ..ClusterSetParams::default() };
            time_one_job_ms(&client, OpCode::from(op).into()).await?;
            clusters.push((cluster, client));
        }
        let n_jobs = options.repeats(BATCH_SIZE);
        let mut latencies = vec![Vec::new(); CLUSTERS.len()];
        let mut rates = vec![Vec::new(); CLUSTERS.len()];
        for _ in 0..options.passes(7) {
            for (index, (_, client)) in clusters.iter().enumerate() {
                let mut samples = Vec::with_capacity(N_SEQUENTIAL_JOBS);
                for _ in 0..N_SEQUENTIAL_JOBS {
                    samples.push(time_one_job_ms(client, no_op()).await?);
                }
                latencies[index].push(median(&samples));
                let ms = time_many_jobs_ms(client, vec![no_op(); n_jobs]).await?;
                rates[index].push(n_jobs as f64 * 1e3 / ms);
            }
        }
        let mut figures = Vec::new();
        for (index, (n, placement)) in CLUSTERS.into_iter().enumerate() {
            let spread = if placement == JobPlacement::Spread { ", spread" } else { "" };
            let latency_label = format!("no-op job with {n} voters{spread}, p50");
            let rate_label = format!("no-op jobs with {n} voters{spread}, {n_jobs} in a batch");
            figures.push(Figure::from_passes(
                latency_label,
                "ms",
                &latencies[index],
                ("with 1", &latencies[0]),
            ));
            figures.push(Figure::from_passes(
                rate_label,
                "jobs/s",
                &rates[index],
                ("with 1", &rates[0]),
            ));
        }
        Ok(figures)
    })
}
