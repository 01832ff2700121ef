//! Measures how fast guests start and stop, and what a hanging storage backend adds to a start.
//!
//! It uses real daemons, `file` disks and the fake hypervisor, so the figures contain only Gantry's
//! own work. The rates are compared with those of the baseline program, if there is one.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use gantry_client::Client;
use nix::sys::stat::Mode;
use tokio::time::Instant;

use crate::daemon_fixture::{
    baseline_binary, block_on, gantry_binary, instance_name, shutdown_op, startup_op,
};
use crate::harness::{Budget, Figure, Options};
use crate::timed_jobs::time_one_job_ms;
use crate::voters_fixture::VoterCluster;

const N_INSTANCES: usize = 40;

/// The rate must not fall. This leaves room for the difference between two runs of one program.
const RATE_RATIO_MIN: f64 = 0.95;

/// A node reports a hanging backend after about 35 seconds.
const HANG_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    block_on(async {
        // The node needs some time to notice the hang, so it begins first.
        let hanging = start_cluster(gantry_binary()?, 1).await?;
        hang_shared_directory(&hanging)?;
        let rate = measure_rate(options).await?;
        Ok(vec![rate, measure_start_beside_hang(&hanging, options).await?])
    })
}

fn run_line(cluster: &VoterCluster, line: &str) -> anyhow::Result<String> {
    cluster.run_gantry(0, &line.split(' ').collect::<Vec<_>>())
}

/// Starts a cluster of one node with stopped instances.
async fn start_cluster(binary: PathBuf, n_instances: usize) -> anyhow::Result<VoterCluster> {
    let cluster = VoterCluster::start_program(binary, 1).await?;
    let add = "instance add -t file -s 1M -H fake -B memory=16 -o noop --no-install --no-start";
    for number in 0..n_instances {
        let node = cluster.name(0);
        let name = instance_name(number)?;
        run_line(&cluster, &format!("{add} --no-nics --ignore-ipolicy -n {node} {name}"))?;
    }
    Ok(cluster)
}

/// Starts and stops all instances, and returns the jobs per second. It uses the cluster's own
/// program as the client, because the protocol of an earlier one may differ.
fn measure_one_rate(cluster: &VoterCluster, n_instances: usize) -> anyhow::Result<f64> {
    let started_at = Instant::now();
    run_line(cluster, "instance startup --force-multiple --all")?;
    run_line(cluster, "instance shutdown --force-multiple --timeout 0 --all")?;
    Ok(2.0 * n_instances as f64 / started_at.elapsed().as_secs_f64())
}

async fn measure_rate(options: &Options) -> anyhow::Result<Figure> {
    let n_instances = options.repeats(N_INSTANCES);
    let cluster = start_cluster(gantry_binary()?, n_instances).await?;
    let baseline = match baseline_binary() {
        Some(binary) => Some(start_cluster(binary, n_instances).await?),
        None => None,
    };
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for _ in 0..options.passes(7) {
        ours.push(measure_one_rate(&cluster, n_instances)?);
        if let Some(baseline) = &baseline {
            theirs.push(measure_one_rate(baseline, n_instances)?);
        }
    }
    let label = format!("start and stop of {n_instances} guests");
    let figure = Figure::beside_baseline(label, "jobs/s", &ours, &theirs);
    Ok(figure.with_budget(Budget::RatioMin(RATE_RATIO_MIN)))
}

/// Replaces the marker in the shared directory with a FIFO. The backend reads it to measure its
/// pools, and that thread then blocks in the kernel as on a dead file server. This needs no root.
fn hang_shared_directory(cluster: &VoterCluster) -> anyhow::Result<()> {
    let fifo = cluster.dir().join("fifo");
    nix::unistd::mkfifo(&fifo, Mode::S_IRWXU).context("create a FIFO")?;
    std::fs::rename(fifo, cluster.dir().join("shared/.gantry-cluster"))
        .context("replace the marker")
}

async fn wait_until_hanging(client: &Client) -> anyhow::Result<()> {
    let deadline = Instant::now() + HANG_TIMEOUT;
    loop {
        let report = client.query_health(None).await?;
        let mut findings = report.parts.iter().flat_map(|part| &part.findings);
        if findings.any(|finding| finding.problem.text == "storage sharedfile does not answer") {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the shared directory does not hang");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the milliseconds that one start takes, and stops the guest again.
async fn time_start_ms(client: &Client) -> anyhow::Result<f64> {
    let ms = time_one_job_ms(client, startup_op(0)?).await?;
    time_one_job_ms(client, shutdown_op(0)?).await?;
    Ok(ms)
}

async fn measure_start_beside_hang(
    hanging: &VoterCluster,
    options: &Options,
) -> anyhow::Result<Figure> {
    let healthy = start_cluster(gantry_binary()?, 1).await?;
    let hanging_client = hanging.connect_to(0).await?;
    let healthy_client = healthy.connect_to(0).await?;
    wait_until_hanging(&hanging_client).await?;
    let mut ours = Vec::new();
    let mut usual = Vec::new();
    for _ in 0..options.passes(50) {
        ours.push(time_start_ms(&hanging_client).await?);
        usual.push(time_start_ms(&healthy_client).await?);
    }
    let label = "start on file while sharedfile hangs";
    let figure = Figure::from_passes(label, "ms", &ours, ("no hang", &usual));
    Ok(figure.with_budget(Budget::RatioMax(1.2)))
}
