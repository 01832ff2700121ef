//! Measures the cost of read-only commands and the memory of the daemon that answers them.

use crate::daemon_fixture::{Cost, DaemonFixture, block_on, instance_name};
use crate::harness::{Budget, Figure, Options, median};

const INSTANCES: usize = 1_000;
const CPU_MS_MAX: f64 = 20.0;

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    block_on(async {
        let daemon = DaemonFixture::start().await?;
        let mut figures = vec![measure_memory(&daemon, "idle")?];
        figures.extend(measure_reads(&daemon, options, 0)?);
        let n = options.repeats(INSTANCES);
        let ms = daemon.add_instances(0, n).await?;
        figures.push(Figure::without_peer(
            format!("instance add, {n} in a batch"),
            "jobs/s",
            n as f64 * 1e3 / ms,
        ));
        figures.push(measure_memory(&daemon, &format!("with {n} instances"))?);
        figures.extend(measure_reads(&daemon, options, n)?);
        figures.push(measure_memory(&daemon, &format!("with {n} instances, after the lists"))?);
        Ok(figures)
    })
}

fn measure_memory(daemon: &DaemonFixture, when: &str) -> anyhow::Result<Figure> {
    let mib = daemon.resident_mib()?;
    Ok(Figure::without_peer(format!("daemon RssAnon, {when}"), "MiB", mib))
}

fn measure_reads(
    daemon: &DaemonFixture,
    options: &Options,
    n_instances: usize,
) -> anyhow::Result<Vec<Figure>> {
    let instance = instance_name(n_instances / 2)?.to_string();
    let mut commands = vec![vec!["instance", "list"], vec!["job", "list"], vec!["node", "list"]];
    if n_instances > 0 {
        commands.push(vec!["instance", "info", &instance]);
    }
    let mut floors: Vec<Cost> = Vec::new();
    let mut costs = vec![Vec::<Cost>::new(); commands.len()];
    for _ in 0..options.passes(15) {
        floors.push(daemon.measure_command(&["--version"])?);
        for (args, costs) in commands.iter().zip(&mut costs) {
            costs.push(daemon.measure_command(args)?);
        }
    }
    let cpu = |costs: &[Cost]| costs.iter().map(|cost| cost.cpu_ms).collect::<Vec<_>>();
    let floor = cpu(&floors);
    let mut figures = Vec::new();
    for (args, costs) in commands.iter().zip(&costs) {
        let label = format!("{} {} at {n_instances}", args[0], args[1]);
        figures.push(
            Figure::from_passes(format!("{label}, CPU"), "ms", &cpu(costs), ("--version", &floor))
                .with_budget(Budget::Max(CPU_MS_MAX)),
        );
        let wall: Vec<f64> = costs.iter().map(|cost| cost.wall_ms).collect();
        figures.push(Figure::without_peer(format!("{label}, wall"), "ms", median(&wall)));
    }
    Ok(figures)
}
