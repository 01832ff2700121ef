//! Measures how costs grow with the number of instances, on three voters with running fake guests.
//!
//! One cluster grows from size to size. Its finished jobs are part of the cost, as in production.

use std::time::Duration;

use crate::daemon_fixture::{block_on, gantry_binary};
use crate::harness::{Figure, Options, median};
use crate::virtual_cluster::{VirtualCluster, instance_names};

const SIZES: [usize; 5] = [100, 1_000, 5_000, 10_000, 20_000];
const QUICK_SIZES: [usize; 2] = [10, 100];
/// Instances added per command. All of them at once would overflow the job queue.
const BATCH_SIZE: usize = 1_000;
/// The node checks its real free memory, so larger guests would not fit.
const GUEST_MEMORY_MIB: u32 = 1;

/// How long the cluster rests after work until it counts as idle.
const SETTLE_S: usize = 5;
const IDLE_WINDOW_S: usize = 10;

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    block_on(async {
        let sizes: &[usize] = if options.quick { &QUICK_SIZES } else { &SIZES };
        let cluster = VirtualCluster::start(&gantry_binary()?).await?;
        let mut figures = Vec::new();
        let mut n_instances = 0;
        for &size in sizes {
            let mut costs = add_guests(&cluster, &instance_names(n_instances..size))?;
            n_instances = size;
            cluster.check_running(size)?;
            costs.extend(measure_idle(&cluster, options).await?);
            costs.extend(measure_commands(&cluster, options)?);
            figures.extend(costs.into_iter().map(|figure| figure.at_size(size, "instances")));
        }
        // The sort is stable, so each series stays in the order of its sizes.
        figures.sort_by(|left, right| left.label.cmp(&right.label));
        Ok(figures)
    })
}

/// Creates and starts instances, and returns the median costs of their batches.
fn add_guests(cluster: &VirtualCluster, names: &[String]) -> anyhow::Result<Vec<Figure>> {
    let mut creations_ms = Vec::new();
    let mut starts_ms = Vec::new();
    for batch in names.chunks(BATCH_SIZE) {
        creations_ms.push(cluster.create_instances(batch, GUEST_MEMORY_MIB)?.cpu_ms_per_job);
        let mut args = vec!["instance", "startup", "--force-multiple"];
        args.extend(batch.iter().map(String::as_str));
        starts_ms.push(cluster.measure_batch(batch.len(), &args)?.cpu_ms_per_job);
    }
    Ok(vec![
        Figure::without_peer("CPU of the daemons for a creation", "ms", median(&creations_ms)),
        Figure::without_peer("CPU of the daemons for a start", "ms", median(&starts_ms)),
    ])
}

async fn measure_idle(cluster: &VirtualCluster, options: &Options) -> anyhow::Result<Vec<Figure>> {
    let seconds = |default: usize| Duration::from_secs(options.repeats(default) as u64);
    tokio::time::sleep(seconds(SETTLE_S)).await;
    let idle_cpu = cluster.measure_idle_cpu(seconds(IDLE_WINDOW_S)).await?;
    Ok(vec![
        Figure::without_peer("idle CPU of a voter", "ms/s", idle_cpu),
        Figure::without_peer("RssAnon of the master", "MiB", cluster.resident_mib()?),
    ])
}

fn measure_commands(cluster: &VirtualCluster, options: &Options) -> anyhow::Result<Vec<Figure>> {
    let first = instance_names(0..1).concat();
    let mut changes_ms = Vec::new();
    for _ in 0..options.passes(21) {
        let stop_ms =
            cluster.time_median_ms(1, &["instance", "shutdown", "--timeout", "0", &first])?;
        let start_ms = cluster.time_median_ms(1, &["instance", "startup", &first])?;
        changes_ms.push(stop_ms + start_ms);
    }
    let list_ms = cluster.time_median_ms(options.passes(7), &["instance", "list"])?;
    Ok(vec![
        Figure::without_peer("stopping and starting one guest", "ms", median(&changes_ms)),
        Figure::without_peer("listing all instances", "ms", list_ms),
    ])
}
