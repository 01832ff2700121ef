//! Measures the latency and throughput of no-op jobs.
//!
//! It uses a real daemon on a real disk. Each job is made durable when it is submitted, when it
//! starts and when it ends. The job itself waits for one millisecond.

use crate::daemon_fixture::{DaemonFixture, block_on, no_op};
use crate::fsync_floor::FsyncFloor;
use crate::harness::{Budget, Figure, Options, median, percentile};

const N_SEQUENTIAL_JOBS: usize = 200;
/// Jobs and appends alternate in groups of this size.
const GROUP_SIZE: usize = 10;
const BATCH_SIZE: usize = 1_000;

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    block_on(async {
        let daemon = DaemonFixture::start().await?;
        let mut figures = measure_latency(&daemon, options.repeats(N_SEQUENTIAL_JOBS)).await?;
        figures.extend(measure_throughput(&daemon, options).await?);
        Ok(figures)
    })
}

async fn measure_latency(daemon: &DaemonFixture, n: usize) -> anyhow::Result<Vec<Figure>> {
    let mut floor = FsyncFloor::start(daemon.dir())?;
    daemon.time_one_job_ms(no_op()).await?;
    let mut jobs = Vec::new();
    let mut job_groups = Vec::new();
    let mut floor_groups = Vec::new();
    let mut all_appends = Vec::new();
    for _ in 0..n.div_ceil(GROUP_SIZE) {
        let mut appends = Vec::with_capacity(GROUP_SIZE);
        for _ in 0..GROUP_SIZE {
            appends.push(floor.time_append_ms()?);
        }
        let mut latencies = Vec::with_capacity(GROUP_SIZE);
        for _ in 0..GROUP_SIZE {
            latencies.push(daemon.time_one_job_ms(no_op()).await?);
        }
        floor_groups.push(median(&appends));
        all_appends.extend(appends);
        job_groups.push(median(&latencies));
        jobs.extend(latencies);
    }
    let floor = ("append and fdatasync of 200 B", floor_groups.as_slice());
    let label = "no-op job, submit to done";
    Ok(vec![
        Figure {
            ours: median(&jobs),
            ..Figure::from_passes(
                format!("{label}, p50 of {}", jobs.len()),
                "ms",
                &job_groups,
                floor,
            )
        }
        .with_budget(Budget::Max(10.0)),
        Figure::without_peer(format!("{label}, p99"), "ms", percentile(&jobs, 99)),
        // Each job waits for several appends, so the disk's tail latency explains the jobs'.
        Figure::without_peer("append and fdatasync, p99", "ms", percentile(&all_appends, 99)),
    ])
}

async fn measure_throughput(
    daemon: &DaemonFixture,
    options: &Options,
) -> anyhow::Result<Vec<Figure>> {
    let n = options.repeats(BATCH_SIZE);
    let mut rates = Vec::new();
    let mut cpu = Vec::new();
    for _ in 0..options.passes(5) {
        let before = daemon.daemon_cpu_us()?;
        let ms = daemon.time_many_jobs_ms(vec![no_op(); n]).await?;
        rates.push(n as f64 * 1e3 / ms);
        cpu.push((daemon.daemon_cpu_us()? - before) / n as f64);
    }
    Ok(vec![
        Figure::without_peer(format!("no-op jobs, {n} in a batch"), "jobs/s", median(&rates))
            .with_budget(Budget::Min(1_000.0)),
        Figure::without_peer("CPU of the daemon for each of them", "us", median(&cpu)),
    ])
}
