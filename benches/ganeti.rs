//! Benchmarks the same commands against a real Ganeti on the same machine.
//!
//! The operator provides the Ganeti cluster. [`PREFIX_VARIABLE`] holds a command prefix that
//! reaches its master, such as `nsenter … --`; without it the commands run locally. Only Ganeti's
//! job queue is changed. If there is no Ganeti, the benchmark is skipped.

use std::path::Path;

use anyhow::{Context as _, bail};
use tokio::time::Instant;

use crate::child::{children_cpu_us, command};
use crate::daemon_fixture::{Cost, DaemonFixture, block_on};
use crate::harness::{Figure, Options};

/// Environment variable with a space-separated prefix for each Ganeti command.
const PREFIX_VARIABLE: &str = "GANTRY_BENCH_GANETI";

/// Commands that both programs have, without the leading `gnt-` or `gantry`.
const COMMANDS: [&str; 7] = [
    "instance list",
    "node list",
    "job list",
    "cluster info",
    "cluster getmaster",
    "debug locks",
    // The shortest possible job, from submission to completion.
    "debug delay 0.001",
];

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let Some(ganeti) = Ganeti::find()? else {
        let text = format!("there is no Ganeti here, and {PREFIX_VARIABLE} does not lead to one");
        return Ok(vec![Figure::skipped(text)]);
    };
    block_on(async {
        let fixture = DaemonFixture::start().await?;
        let mut figures = Vec::new();
        for command_line in COMMANDS {
            let mut ours = Vec::<Cost>::new();
            let mut theirs = Vec::<Cost>::new();
            let args: Vec<&str> = command_line.split(' ').collect();
            for _ in 0..options.passes(7) {
                theirs.push(ganeti.measure_command(command_line)?);
                ours.push(fixture.measure_command(&args)?);
            }
            for (what, metric) in
                [("wall", (|cost| cost.wall_ms) as fn(&Cost) -> f64), ("CPU", |cost| cost.cpu_ms)]
            {
                let samples = |costs: &[Cost]| costs.iter().map(metric).collect::<Vec<_>>();
                let peer = samples(&theirs);
                figures.push(Figure::from_passes(
                    format!("{command_line}, {what}"),
                    "ms",
                    &samples(&ours),
                    ("Ganeti", &peer),
                ));
            }
        }
        Ok(figures)
    })
}

/// How a real Ganeti is reached.
struct Ganeti {
    prefix: Vec<String>,
}

impl Ganeti {
    /// Finds the cluster that the prefix reaches, or else a local one.
    fn find() -> anyhow::Result<Option<Self>> {
        let variable = std::env::var(PREFIX_VARIABLE).unwrap_or_default();
        let prefix: Vec<String> = variable.split_whitespace().map(str::to_owned).collect();
        let ganeti = Self { prefix };
        match ganeti.measure_command("cluster getmaster") {
            Ok(_) => Ok(Some(ganeti)),
            Err(_) if ganeti.prefix.is_empty() => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn measure_command(&self, command_line: &str) -> anyhow::Result<Cost> {
        let (noun, rest) = command_line.split_once(' ').context("noun and verb")?;
        let program = format!("gnt-{noun}");
        let mut argv = self.prefix.iter().map(String::as_str).chain([program.as_str()]);
        let start = Instant::now();
        let before = children_cpu_us()?;
        let first = argv.next().context("a program")?;
        let output = command(Path::new(first))
            .args(argv)
            .args(rest.split(' '))
            .output()
            .with_context(|| format!("run {first}"))?;
        let wall_ms = start.elapsed().as_secs_f64() * 1e3;
        if !output.status.success() {
            bail!("gnt-{command_line} failed: {}", String::from_utf8_lossy(&output.stderr));
        }
        Ok(Cost { cpu_ms: (children_cpu_us()? - before) / 1e3, wall_ms })
    }
}
