//! The record of one run. It is stored, so that new notes do not need a new run.

use std::path::Path;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use crate::BENCHMARKS;
use crate::child::{command, read_stdout};
use crate::daemon_fixture::baseline_binary;
use crate::harness::{Figure, Options, read};

/// Everything that the page says about a run, apart from the notes.
#[derive(Debug, Deserialize, Serialize)]
pub struct RunRecord {
    /// Sentences about the programs and the machine.
    pub(super) conditions: Vec<String>,
    pub(super) benchmarks: Vec<BenchmarkRecord>,
}

#[derive(Debug, Deserialize, Serialize)]
pub(super) struct BenchmarkRecord {
    pub(super) name: String,
    pub(super) rows: Vec<Row>,
    /// Why the benchmark, or parts of it, did not run.
    pub(super) not_run: Vec<String>,
}

#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Row {
    /// See [`Figure::cells`].
    pub(super) cells: [String; 6],
    pub(super) is_met: Option<bool>,
    pub(super) point: Option<Point>,
}

/// A figure that belongs to a series. All its numbers are finite.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Point {
    pub(super) series: String,
    pub(super) unit: String,
    /// What `count` counts.
    pub(super) objects: String,
    pub(super) count: usize,
    pub(super) ours: f64,
    pub(super) peer: Option<(String, f64)>,
}

impl RunRecord {
    /// Starts a record in which no benchmark has run yet.
    ///
    /// # Errors
    /// Fails outside a git repository, or if the machine cannot be described.
    pub fn begin(options: &Options) -> anyhow::Result<Self> {
        let mut conditions = vec![describe_programs()?, describe_machine()?];
        if options.quick {
            conditions
                .push("**This was a run with `--quick`, so its figures mean little.**".into());
        }
        if let Some(n_passes) = options.n_passes {
            conditions.push(format!("The run used `--passes {n_passes}`."));
        }
        let benchmarks = BENCHMARKS
            .iter()
            .map(|benchmark| BenchmarkRecord::without_rows(benchmark.name, "it was not selected"))
            .collect();
        Ok(Self { conditions, benchmarks })
    }

    /// Records the outcome of the benchmark `name`.
    pub fn set_outcome(&mut self, name: &str, outcome: &anyhow::Result<Vec<Figure>>) {
        for benchmark in self.benchmarks.iter_mut().filter(|benchmark| benchmark.name == name) {
            *benchmark = BenchmarkRecord::new(name, outcome);
        }
    }

    /// Adds a sentence about the conditions of the run.
    pub fn add_condition(&mut self, sentence: String) {
        self.conditions.push(sentence);
    }
}

impl BenchmarkRecord {
    pub(super) fn new(name: &str, outcome: &anyhow::Result<Vec<Figure>>) -> Self {
        let figures = match outcome {
            Ok(figures) => figures,
            Err(error) => {
                // The other lines are often a daemon's log.
                let text = format!("it failed ({})", first_line(&format!("{error:#}")));
                return Self::without_rows(name, &text);
            }
        };
        let measured = figures.iter().filter(|figure| !figure.is_skipped);
        let skipped = figures.iter().filter(|figure| figure.is_skipped);
        Self {
            name: name.to_owned(),
            rows: measured.map(Row::new).collect(),
            not_run: skipped.map(|figure| figure.label.clone()).collect(),
        }
    }

    fn without_rows(name: &str, reason: &str) -> Self {
        Self { name: name.to_owned(), rows: Vec::new(), not_run: vec![reason.to_owned()] }
    }
}

impl Row {
    fn new(figure: &Figure) -> Self {
        let peer = figure.peer.filter(|(_, value)| value.is_finite());
        let point = figure.size.filter(|_| figure.ours.is_finite()).map(|size| Point {
            series: figure.label.clone(),
            unit: figure.unit.to_owned(),
            objects: size.objects.to_owned(),
            count: size.count,
            ours: figure.ours,
            peer: peer.map(|(name, value)| (name.to_owned(), value)),
        });
        Self { cells: figure.cells(), is_met: figure.is_met(), point }
    }

    pub(super) fn label(&self) -> &str {
        &self.cells[0]
    }
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

fn read_output(program: &str, args: &[&str]) -> anyhow::Result<String> {
    Ok(read_stdout(command(Path::new(program)).args(args))?.trim().to_owned())
}

fn describe_programs() -> anyhow::Result<String> {
    let commit = read_output("git", &["describe", "--always", "--dirty"])?;
    let date = read_output("date", &["--utc", "+%F"])?;
    // `cargo xtask bench` names the baseline's directory after its commit.
    let baseline = baseline_binary();
    let baseline = match baseline.as_deref().and_then(Path::parent).and_then(Path::file_name) {
        Some(name) => format!("The baseline is the program in `{}`.", name.display()),
        None => "There was no baseline, so targets that need one are not judged.".to_owned(),
    };
    Ok(format!("Commit {commit} was measured on {date}. {baseline}"))
}

fn describe_machine() -> anyhow::Result<String> {
    let n_cores = std::thread::available_parallelism()?;
    let kernel = read_output("uname", &["--kernel-name", "--kernel-release"])?;
    let meminfo = read(Path::new("/proc/meminfo"))?;
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kib: f64 = total.context("no MemTotal")?.trim().trim_end_matches(" kB").parse()?;
    let gib = kib / f64::from(1 << 20);
    Ok(format!(
        "The machine has {n_cores} cores, {gib:.0} GiB of memory and {kernel}. All daemons of a \
         cluster share its cores and its disk."
    ))
}
