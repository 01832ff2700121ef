//! Measures what operators wait for on three voters, beside the baseline program.
//!
//! Everything goes through the command line. Each pass gives each program a new cluster, because
//! memory does not shrink again, and only one cluster runs at a time. The budgets are ratios to
//! the baseline.

use std::path::Path;
use std::time::Duration;

use crate::daemon_fixture::{baseline_binary, block_on, gantry_binary};
use crate::harness::{Budget, Figure, Options, median};
use crate::virtual_cluster::{NO_OP_COMMAND, VirtualCluster, instance_names};

const N_JOBS: usize = 2_000;
const N_GUESTS: usize = 1_000;
const GUEST_MEMORY_MIB: u32 = 4;
const N_TAKEOVERS: usize = 3;

/// How long a new cluster rests before its memory is read.
const WARM_UP_S: usize = 3;
/// How long a cluster rests after work until it counts as idle.
const SETTLE_S: usize = 5;
const IDLE_WINDOW_S: usize = 10;

/// A takeover must not be slower. The margin covers the random part of the election timeout.
const TAKEOVER_RATIO_MAX: f64 = 1.1;

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    block_on(async {
        let program = gantry_binary()?;
        let baseline = baseline_binary();
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for _ in 0..options.passes(3) {
            ours.push(run_pass(&program, options).await?);
            if let Some(baseline) = &baseline {
                theirs.push(run_pass(baseline, options).await?);
            }
        }
        Ok(combine_passes(&ours, &theirs))
    })
}

/// Measures one program once.
async fn run_pass(program: &Path, options: &Options) -> anyhow::Result<Vec<Figure>> {
    let seconds = |default: usize| Duration::from_secs(options.repeats(default) as u64);
    let n_jobs = options.repeats(N_JOBS);
    let n_guests = options.repeats(N_GUESTS);

    let cluster = VirtualCluster::start(program).await?;
    tokio::time::sleep(seconds(WARM_UP_S)).await;
    let empty_mib = cluster.resident_mib()?;
    let version_ms = cluster.time_median_ms(options.repeats(21), &["--version"])?;
    let job_ms = cluster.time_median_ms(options.repeats(51), &NO_OP_COMMAND)?;
    let jobs = cluster.measure_no_ops(n_jobs)?;
    let creation = cluster.create_instances(&instance_names(0..n_guests), GUEST_MEMORY_MIB)?;
    let start =
        cluster.measure_batch(n_guests, &["instance", "startup", "--all", "--force-multiple"])?;
    cluster.check_running(n_guests)?;
    let list_ms = cluster.time_median_ms(options.repeats(21), &["instance", "list"])?;
    tokio::time::sleep(seconds(SETTLE_S)).await;
    let idle_cpu = cluster.measure_idle_cpu(seconds(IDLE_WINDOW_S)).await?;
    let added_mib = cluster.resident_mib()? - empty_mib;

    // An idle cluster could save CPU by noticing a dead master later, so each takeover starts idle.
    let mut takeovers_ms = Vec::new();
    for _ in 0..options.repeats(N_TAKEOVERS) {
        tokio::time::sleep(seconds(SETTLE_S)).await;
        takeovers_ms.push(cluster.time_takeover_ms().await?);
    }

    Ok(vec![
        Figure::without_peer(
            format!("starting {n_guests} fake guests"),
            "jobs/s",
            start.jobs_per_s,
        )
        .with_budget(Budget::RatioMin(2.0)),
        Figure::without_peer("CPU of the daemons for each start", "ms", start.cpu_ms_per_job),
        Figure::without_peer(format!("no-op jobs, {n_jobs} in a batch"), "jobs/s", jobs.jobs_per_s),
        Figure::without_peer("CPU of the daemons for each no-op job", "ms", jobs.cpu_ms_per_job),
        Figure::without_peer(
            "a command with one no-op job, less --version",
            "ms",
            job_ms - version_ms,
        ),
        Figure::without_peer("--version", "ms", version_ms),
        Figure::without_peer(
            format!("idle CPU of a voter, with {n_guests} guests"),
            "ms/s",
            idle_cpu,
        )
        .with_budget(Budget::RatioMax(0.55)),
        Figure::without_peer(
            "from killing an idle master to the end of a job",
            "ms",
            median(&takeovers_ms),
        )
        .with_budget(Budget::RatioMax(TAKEOVER_RATIO_MAX)),
        Figure::without_peer(
            format!("RssAnon that {n_guests} guests and their jobs add"),
            "MiB",
            added_mib,
        )
        .with_budget(Budget::RatioMax(0.66)),
        Figure::without_peer("RssAnon of an empty cluster's master", "MiB", empty_mib),
        Figure::without_peer(
            format!("creating {n_guests} instances"),
            "jobs/s",
            creation.jobs_per_s,
        ),
        Figure::without_peer("CPU of the daemons for each creation", "ms", creation.cpu_ms_per_job),
        Figure::without_peer(format!("listing {n_guests} instances"), "ms", list_ms),
    ])
}

/// Returns the median of each figure over all passes. `theirs` is empty if there is no baseline.
pub(crate) fn combine_passes(ours: &[Vec<Figure>], theirs: &[Vec<Figure>]) -> Vec<Figure> {
    let mut figures = Vec::new();
    for (index, first) in ours.first().into_iter().flatten().enumerate() {
        let samples = |passes: &[Vec<Figure>]| -> Vec<f64> {
            passes.iter().map(|pass| pass[index].ours).collect()
        };
        let label = first.label.as_str();
        let figure = Figure::beside_baseline(label, first.unit, &samples(ours), &samples(theirs));
        figures.push(Figure { budget: first.budget, ..figure });
    }
    figures
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pass(rate: f64) -> Vec<Figure> {
        vec![Figure::without_peer("rate", "jobs/s", rate).with_budget(Budget::RatioMin(5.0))]
    }

    #[test]
    fn a_target_is_judged_only_beside_a_baseline() {
        let ours = [pass(600.0), pass(300.0), pass(500.0)];
        let theirs = [pass(100.0), pass(50.0), pass(125.0)];
        let compared = combine_passes(&ours, &theirs);
        assert_eq!(compared[0].ratio, Some(6.0));
        assert_eq!(compared[0].is_met(), Some(true));

        let alone = combine_passes(&ours, &[]);
        assert_eq!(alone[0].ours, 500.0);
        assert_eq!(alone[0].is_met(), None);
    }
}
