//! Measures the latency and throughput of no-op jobs.
//!
//! It uses a real daemon on a real disk. Each job is made durable when it is submitted, when it
//! starts and when it ends. The job itself waits for one millisecond.

use crate::daemon_rig::{Rig, block_on, no_op};
use crate::fsync_floor::FsyncFloor;
use crate::harness::{Budget, Figure, Options, median, percentile};

const ONE_BY_ONE: usize = 200;
/// Jobs and appends alternate in groups of this size.
const GROUP: usize = 10;
const AT_ONCE: usize = 1_000;

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    block_on(async {
        let daemon = Rig::start().await?;
        let mut figures = one_by_one(&daemon, options.repeats(ONE_BY_ONE)).await?;
        figures.extend(at_once(&daemon, options).await?);
        Ok(figures)
    })
}

async fn one_by_one(daemon: &Rig, n: usize) -> anyhow::Result<Vec<Figure>> {
    let mut floor = FsyncFloor::start(daemon.dir())?;
    daemon.one_job_ms(no_op()).await?;
    let mut jobs = Vec::new();
    let mut job_groups = Vec::new();
    let mut floor_groups = Vec::new();
    let mut all_appends = Vec::new();
    for _ in 0..n.div_ceil(GROUP) {
        let mut appends = Vec::with_capacity(GROUP);
        for _ in 0..GROUP {
            appends.push(floor.append_ms()?);
        }
        let mut latencies = Vec::with_capacity(GROUP);
        for _ in 0..GROUP {
            latencies.push(daemon.one_job_ms(no_op()).await?);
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
            ..Figure::of_passes(format!("{label}, p50 of {}", jobs.len()), "ms", &job_groups, floor)
        }
        .budget(Budget::Max(10.0)),
        Figure::alone(format!("{label}, p99"), "ms", percentile(&jobs, 99)),
        // Each job waits for several appends, so the disk's tail latency explains the jobs'.
        Figure::alone("append and fdatasync, p99", "ms", percentile(&all_appends, 99)),
    ])
}

async fn at_once(daemon: &Rig, options: &Options) -> anyhow::Result<Vec<Figure>> {
    let n = options.repeats(AT_ONCE);
    let mut rates = Vec::new();
    let mut cpu = Vec::new();
    for _ in 0..options.passes(5) {
        let before = daemon.daemon_cpu_us()?;
        let ms = daemon.many_jobs_ms(vec![no_op(); n]).await?;
        rates.push(n as f64 * 1e3 / ms);
        cpu.push((daemon.daemon_cpu_us()? - before) / n as f64);
    }
    Ok(vec![
        Figure::alone(format!("no-op jobs, {n} in a batch"), "jobs/s", median(&rates))
            .budget(Budget::Min(1_000.0)),
        Figure::alone("CPU of the daemon for each of them", "us", median(&cpu)),
    ])
}
