//! Measures whether a cluster of 20,000 instances reads quickly and writes as fast as an empty one.
//!
//! It runs two daemons: a nearly empty one, and one with 20,000 running fake instances. Both do the
//! same work in each pass, so they differ only in the number of objects.

use gantry_model::opcodes::ClusterSetParams;
use gantry_model::params::BackendOverrides;

use crate::daemon_rig::{Rig, block_on, instance_name, no_op, start, stop};
use crate::harness::{Budget, Figure, Options, median, percentile};

const INSTANCES: usize = 20_000;
/// Instances added per request. All of them at once would overflow the job queue.
const BATCH: usize = 1_000;
/// Rounds of configuration changes per pass.
const GROUP: usize = 5;
const CPU_MS_MAX: f64 = 200.0;
const DEFAULT_CHANGE_MS_MAX: f64 = 20.0;
/// The allowed slowdown. As in `config_write`, it matches the noise between two identical runs.
const GROWTH_MAX: f64 = 1.25;

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    block_on(async {
        let empty = Rig::start().await?;
        let large = Rig::start().await?;
        // The write benchmark needs one instance to change.
        empty.add_instances(0, 1).await?;
        let n = options.repeats(INSTANCES);
        let mut of_batches = Vec::new();
        for from in (0..n).step_by(BATCH) {
            let batch = BATCH.min(n - from);
            let ms = large.add_instances(from, batch).await?;
            of_batches.push(batch as f64 * 1e3 / ms);
        }
        let rate = |what: &str, at: Option<&f64>| {
            let rate = at.copied().unwrap_or_default();
            Figure::alone(format!("instance add, {what} {BATCH} of {n}"), "jobs/s", rate)
        };
        let mut figures = vec![
            rate("first", of_batches.first()),
            rate("last", of_batches.last()),
            Figure::alone(format!("daemon RssAnon at {n}"), "MiB", large.resident_mib()?),
        ];
        figures.extend(writes(&empty, &large, options, n).await?);
        figures.push(default_change(&large, options, n).await?);
        figures.extend(looks(&empty, &large, options, n)?);
        figures.push(Figure::alone(
            format!("daemon RssAnon at {n}, after the lists"),
            "MiB",
            large.resident_mib()?,
        ));
        Ok(figures)
    })
}

async fn writes(
    empty: &Rig,
    large: &Rig,
    options: &Options,
    n: usize,
) -> anyhow::Result<Vec<Figure>> {
    // For each daemon: the medians of its configuration changes and of its no-op jobs.
    let mut all = [const { [const { Vec::new() }; 2] }; 2];
    let mut changes_of = [const { Vec::new() }; 2];
    for _ in 0..options.passes(20) {
        let rigs = [empty, large].into_iter().zip(&mut all).zip(&mut changes_of);
        for ((rig, of_rig), of_all) in rigs {
            let mut changes = Vec::new();
            let mut no_ops = Vec::new();
            for _ in 0..GROUP {
                changes.push(rig.one_job_ms(stop(0)?).await?);
                changes.push(rig.one_job_ms(start(0)?).await?);
                no_ops.push(rig.one_job_ms(no_op()).await?);
            }
            of_rig[0].push(median(&changes));
            of_all.extend(changes);
            of_rig[1].push(median(&no_ops));
        }
    }
    let [of_empty, of_large] = &all;
    let figure = |which: usize, what: String| {
        let peer = ("with 1 instance", of_empty[which].as_slice());
        Figure::of_passes(what, "ms", &of_large[which], peer).budget(Budget::RatioMax(GROWTH_MAX))
    };
    let [p99_of_empty, p99_of_large] = changes_of.map(|changes| percentile(&changes, 99));
    Ok(vec![
        figure(0, format!("configuration change at {n}, p50")),
        Figure::alone(format!("configuration change at {n}, p99"), "ms", p99_of_large),
        Figure::alone("configuration change at 1, p99", "ms", p99_of_empty),
        figure(1, format!("no-op job at {n}, p50")),
    ])
}

/// Measures changing a cluster default, which rechecks every instance against the instance policy.
async fn default_change(large: &Rig, options: &Options, n: usize) -> anyhow::Result<Figure> {
    let mut times = Vec::new();
    for vcpus in [2, 1].into_iter().cycle().take(options.passes(20)) {
        let beparams = Some(BackendOverrides { vcpus: Some(vcpus), ..Default::default() });
        let op = ClusterSetParams { beparams, ..ClusterSetParams::default() };
        times.push(large.one_job_ms(op.into()).await?);
    }
    let figure = Figure::alone(format!("change of a default at {n}, p50"), "ms", median(&times));
    Ok(figure.budget(Budget::Max(DEFAULT_CHANGE_MS_MAX)))
}

fn looks(empty: &Rig, large: &Rig, options: &Options, n: usize) -> anyhow::Result<Vec<Figure>> {
    let one = instance_name(n / 2)?.to_string();
    let commands = [
        vec!["instance", "list"],
        vec!["instance", "list", &one],
        vec!["instance", "list", "-o", "name,hvparams,beparams,status"],
        vec!["job", "list"],
        vec!["node", "list"],
    ];
    let mut figures = Vec::new();
    for words in &commands {
        let mut theirs = Vec::new();
        let mut ours = Vec::new();
        let mut wall = Vec::new();
        for _ in 0..options.passes(7) {
            // The small cluster has no such instance.
            let there = if words.contains(&one.as_str()) { &words[..2] } else { words };
            theirs.push(empty.cost_of(there)?.cpu_ms);
            let cost = large.cost_of(words)?;
            ours.push(cost.cpu_ms);
            wall.push(cost.wall_ms);
        }
        let what = format!("{} at {n}", words.join(" "));
        let peer = ("with 1 instance", theirs.as_slice());
        figures.push(
            Figure::of_passes(format!("{what}, CPU"), "ms", &ours, peer)
                .budget(Budget::Max(CPU_MS_MAX)),
        );
        figures.push(Figure::alone(format!("{what}, wall"), "ms", median(&wall)));
    }
    Ok(figures)
}
