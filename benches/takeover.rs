//! Measures the outage when the master is killed, is paused or hands over.
//!
//! Three voters run on real disks. Four clients continuously submit jobs through a daemon that
//! stays up. The outage is the longest time between two acknowledged submissions. Afterwards every
//! acknowledged job must have succeeded, and no job may have been duplicated.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context as _;
use gantry_client::Client;
use gantry_model::ids::JobId;
use gantry_model::opcodes::JobStatus;
use gantry_model::query::{Cell, Resource};
use nix::sys::signal::Signal;
use tokio::time::Instant;

use crate::daemon_fixture::block_on;
use crate::harness::{Budget, Figure, Options, median, percentile};
use crate::submitters::{Submitters, longest_gap_ms};
use crate::voters_fixture::VoterCluster;

const VOTERS: usize = 3;
const SUBMITTERS: usize = 4;
/// How long the load runs before and after the takeover.
const LOAD_DURATION: Duration = Duration::from_millis(700);
/// A one-millisecond job that has not finished after this time counts as lost.
const JOB_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Jobs per query. A larger reply would not fit into a frame.
const JOBS_PER_QUERY: usize = 500;

/// What happens to the master.
#[derive(Clone, Copy)]
enum Disruption {
    Kill,
    Pause,
    Handover,
}

impl Disruption {
    const ALL: [Self; 3] = [Self::Kill, Self::Pause, Self::Handover];

    fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill -9 of the master",
            Self::Pause => "SIGSTOP of the master",
            Self::Handover => "master-failover",
        }
    }
}

struct PassResult {
    gap_ms: f64,
    n_jobs: usize,
    lost: usize,
    repeated: usize,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    block_on(async {
        let mut cluster = VoterCluster::start(VOTERS).await?;
        let mut figures = Vec::new();
        for disruption in Disruption::ALL {
            let mut passes = Vec::new();
            for _ in 0..options.passes(20) {
                let pass = run_pass(&mut cluster, disruption).await;
                passes.push(pass.with_context(|| disruption.name())?);
            }
            figures.extend(summarize(disruption, &passes));
        }
        Ok(figures)
    })
}

fn summarize(disruption: Disruption, passes: &[PassResult]) -> Vec<Figure> {
    let label = disruption.name();
    let gaps: Vec<f64> = passes.iter().map(|pass| pass.gap_ms).collect();
    let sum = |count: fn(&PassResult) -> usize| passes.iter().map(count).sum::<usize>() as f64;
    let zero = Budget::Max(0.0);
    vec![
        Figure::without_peer(
            format!("{label}, no answer for, p50 of {}", gaps.len()),
            "ms",
            median(&gaps),
        )
        .with_budget(Budget::Max(2_000.0)),
        Figure::without_peer(format!("{label}, at most"), "ms", percentile(&gaps, 100)),
        Figure::without_peer(
            format!("{label}, jobs acknowledged"),
            "jobs",
            sum(|pass| pass.n_jobs),
        ),
        Figure::without_peer(format!("{label}, lost"), "jobs", sum(|pass| pass.lost))
            .with_budget(zero),
        Figure::without_peer(format!("{label}, repeated"), "jobs", sum(|pass| pass.repeated))
            .with_budget(zero),
    ]
}

async fn run_pass(
    cluster: &mut VoterCluster,
    disruption: Disruption,
) -> anyhow::Result<PassResult> {
    let first_client = cluster.connect_to(0).await?;
    cluster.wait_for_voters().await?;
    let old_master = cluster.find_master(&first_client).await?;
    let entry_node = cluster.next_member(old_master);
    let successor = cluster.next_member(cluster.next_member(old_master));
    let client = cluster.connect_to(entry_node).await?;
    let before = query_all_jobs(&client).await?;
    let submitters = Submitters::start(&client, SUBMITTERS);
    tokio::time::sleep(LOAD_DURATION).await;
    let disrupted_at = Instant::now();
    match disruption {
        Disruption::Kill => cluster.kill(old_master)?,
        Disruption::Pause => cluster.signal(old_master, Signal::SIGSTOP)?,
        Disruption::Handover => {
            let successor = client.find_node_uuid(cluster.name(successor)).await?;
            client.fail_over_master(successor).await?;
        }
    }
    while cluster.find_master(&client).await? == old_master {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    tokio::time::sleep(LOAD_DURATION).await;
    let acks = submitters.stop().await?;
    match disruption {
        Disruption::Kill => cluster.restart(old_master).await?,
        Disruption::Pause => cluster.signal(old_master, Signal::SIGCONT)?,
        Disruption::Handover => {}
    }
    let jobs: BTreeSet<JobId> = acks.iter().map(|ack| ack.job).collect();
    let lost = count_unsuccessful(&client, &jobs).await?;
    let known: BTreeSet<JobId> = before.union(&jobs).copied().collect();
    let repeated = query_all_jobs(&client).await?.difference(&known).count();
    Ok(PassResult {
        gap_ms: longest_gap_ms(&acks, disrupted_at),
        n_jobs: jobs.len(),
        lost,
        repeated,
    })
}

async fn query_all_jobs(client: &Client) -> anyhow::Result<BTreeSet<JobId>> {
    let table = client.query(Resource::Job, &["id"], &[]).await?;
    let ids = table.rows.iter().filter_map(|row| match row.first() {
        Some(Cell::Value(value)) => value.as_u64().map(JobId),
        _ => None,
    });
    Ok(ids.collect())
}

/// Waits for `jobs` to succeed and returns how many have not succeeded by the timeout.
async fn count_unsuccessful(client: &Client, jobs: &BTreeSet<JobId>) -> anyhow::Result<usize> {
    let deadline = Instant::now() + JOB_TIMEOUT;
    let ids: Vec<JobId> = jobs.iter().copied().collect();
    loop {
        let mut n_pending = 0;
        for chunk in ids.chunks(JOBS_PER_QUERY) {
            let records = client.query_jobs(chunk.to_vec()).await?;
            n_pending += records.iter().filter(|job| job.status() != JobStatus::Success).count();
        }
        if n_pending == 0 || Instant::now() > deadline {
            return Ok(n_pending);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
