//! Measures whether a cluster of 20,000 instances reads quickly and writes as fast as an empty one.
//!
//! It runs two daemons: a nearly empty one, and one with 20,000 running fake instances. Both do the
//! same work in each pass, so they differ only in the number of objects.

use gantry_model::opcodes::ClusterSetParams;
use gantry_model::params::BackendOverrides;

use crate::daemon_fixture::{
    DaemonFixture, block_on, instance_name, no_op, shutdown_op, startup_op,
};
use crate::harness::{Budget, Figure, Options, median, percentile};

const INSTANCES: usize = 20_000;
/// Instances added per request. All of them at once would overflow the job queue.
const BATCH: usize = 1_000;
/// Rounds of configuration changes per pass.
const ROUNDS_PER_PASS: usize = 5;
const CPU_MS_MAX: f64 = 200.0;
const DEFAULT_CHANGE_MS_MAX: f64 = 20.0;
/// The allowed slowdown. As in `config_write`, it matches the noise between two identical runs.
const GROWTH_MAX: f64 = 1.25;
/// The allowed slowdown of a change of one instance.
const CHANGE_GROWTH_MAX: f64 = 1.2;

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    block_on(async {
        let empty = DaemonFixture::start().await?;
        let large = DaemonFixture::start().await?;
        // The write benchmark needs one instance to change.
        empty.add_instances(0, 1).await?;
        let n = options.repeats(INSTANCES);
        let mut batch_rates = Vec::new();
        for from in (0..n).step_by(BATCH) {
            let batch = BATCH.min(n - from);
            let ms = large.add_instances(from, batch).await?;
            batch_rates.push(batch as f64 * 1e3 / ms);
        }
        let rate = |which: &str, batch_rate: Option<&f64>| {
            let rate = batch_rate.copied().unwrap_or_default();
            Figure::without_peer(format!("instance add, {which} {BATCH} of {n}"), "jobs/s", rate)
        };
        let mut figures = vec![
            rate("first", batch_rates.first()),
            rate("last", batch_rates.last()),
            Figure::without_peer(format!("daemon RssAnon at {n}"), "MiB", large.resident_mib()?),
        ];
        figures.extend(measure_writes(&empty, &large, options, n).await?);
        figures.push(measure_default_change(&large, options, n).await?);
        figures.extend(measure_reads(&empty, &large, options, n)?);
        figures.push(Figure::without_peer(
            format!("daemon RssAnon at {n}, after the lists"),
            "MiB",
            large.resident_mib()?,
        ));
        Ok(figures)
    })
}

async fn measure_writes(
    empty: &DaemonFixture,
    large: &DaemonFixture,
    options: &Options,
    n: usize,
) -> anyhow::Result<Vec<Figure>> {
    // For each daemon: the medians of its configuration changes and of its no-op jobs.
    let mut medians = [const { [const { Vec::new() }; 2] }; 2];
    let mut change_samples = [const { Vec::new() }; 2];
    for _ in 0..options.passes(20) {
        let daemons = [empty, large].into_iter().zip(&mut medians).zip(&mut change_samples);
        for ((daemon, medians), samples) in daemons {
            let mut changes = Vec::new();
            let mut no_ops = Vec::new();
            for _ in 0..ROUNDS_PER_PASS {
                changes.push(daemon.time_one_job_ms(shutdown_op(0)?).await?);
                changes.push(daemon.time_one_job_ms(startup_op(0)?).await?);
                no_ops.push(daemon.time_one_job_ms(no_op()).await?);
            }
            medians[0].push(median(&changes));
            samples.extend(changes);
            medians[1].push(median(&no_ops));
        }
    }
    let [empty_medians, large_medians] = &medians;
    let figure = |index: usize, label: String, growth_max: f64| {
        let peer = ("with 1 instance", empty_medians[index].as_slice());
        Figure::from_passes(label, "ms", &large_medians[index], peer)
            .with_budget(Budget::RatioMax(growth_max))
    };
    let [empty_p99, large_p99] = change_samples.map(|changes| percentile(&changes, 99));
    Ok(vec![
        figure(0, format!("configuration change at {n}, p50"), CHANGE_GROWTH_MAX),
        Figure::without_peer(format!("configuration change at {n}, p99"), "ms", large_p99),
        Figure::without_peer("configuration change at 1, p99", "ms", empty_p99),
        figure(1, format!("no-op job at {n}, p50"), GROWTH_MAX),
    ])
}

/// Measures changing a cluster default, which rechecks every instance against the instance policy.
async fn measure_default_change(
    large: &DaemonFixture,
    options: &Options,
    n: usize,
) -> anyhow::Result<Figure> {
    let mut times = Vec::new();
    for vcpus in [2, 1].into_iter().cycle().take(options.passes(20)) {
        let beparams = Some(BackendOverrides { vcpus: Some(vcpus), ..Default::default() });
        let op = ClusterSetParams { beparams, ..ClusterSetParams::default() };
        times.push(large.time_one_job_ms(op.into()).await?);
    }
    let figure =
        Figure::without_peer(format!("change of a default at {n}, p50"), "ms", median(&times));
    Ok(figure.with_budget(Budget::Max(DEFAULT_CHANGE_MS_MAX)))
}

fn measure_reads(
    empty: &DaemonFixture,
    large: &DaemonFixture,
    options: &Options,
    n: usize,
) -> anyhow::Result<Vec<Figure>> {
    let instance = instance_name(n / 2)?.to_string();
    let commands = [
        vec!["instance", "list"],
        vec!["instance", "list", &instance],
        vec!["instance", "list", "-o", "name,hvparams,beparams,status"],
        vec!["job", "list"],
        vec!["node", "list"],
    ];
    let mut figures = Vec::new();
    for args in &commands {
        let mut theirs = Vec::new();
        let mut ours = Vec::new();
        let mut wall = Vec::new();
        for _ in 0..options.passes(7) {
            // The small cluster has no such instance.
            let empty_args = if args.contains(&instance.as_str()) { &args[..2] } else { args };
            theirs.push(empty.measure_command(empty_args)?.cpu_ms);
            let cost = large.measure_command(args)?;
            ours.push(cost.cpu_ms);
            wall.push(cost.wall_ms);
        }
        let label = format!("{} at {n}", args.join(" "));
        let peer = ("with 1 instance", theirs.as_slice());
        figures.push(
            Figure::from_passes(format!("{label}, CPU"), "ms", &ours, peer)
                .with_budget(Budget::Max(CPU_MS_MAX)),
        );
        figures.push(Figure::without_peer(format!("{label}, wall"), "ms", median(&wall)));
    }
    Ok(figures)
}
