//! `cargo xtask bench build`: what it costs to build and test `HEAD`, beside a baseline commit.

use std::path::PathBuf;

use anyhow::Result;
use clap::{Parser, ValueEnum};

use super::checkout::{Checkout, Cost};
use crate::process::{command, read_clean_commit, run};

/// The targets are ratios to this commit.
const BASELINE_COMMIT: &str = "d8e50d61";
/// The benchmarks that a faster build must not slow down.
const SPEED_BENCHMARKS: [&str; 4] = ["control_plane", "remote_ask", "disk_copy", "backups"];
const CI_SECONDS_MAX: f64 = 30.0 * 60.0;

/// Measure how long HEAD takes to build and to test, beside the baseline, commit d8e50d61
///
/// Each commit is cloned and built from nothing. Its figures are kept, so the baseline, which takes
/// more than an hour, is measured only once. Run nothing else meanwhile. Needs the Debian package
/// `time`; benches/README.md lists what the part `speed` needs.
#[derive(Parser)]
#[command(bin_name = "cargo xtask bench build")]
pub(super) struct Args {
    /// Measure only these parts
    parts: Vec<Part>,
    /// Where the clones and their figures are kept [default: ~/.cache/gantry-bench]
    #[arg(long, value_name = "DIR")]
    directory: Option<PathBuf>,
    /// Do not measure the baseline; only the figures that were kept get a ratio
    #[arg(long)]
    no_baseline: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// CPU time and memory of `cargo build --release`, and the size of the program
    Release,
    /// The README's two commands, and rebuilds after one changed line
    Development,
    /// Four benchmarks with both release builds
    Speed,
    /// `.ci/run` without a build and without lab images; needs root
    Ci,
}

pub(super) fn measure(args: &Args) -> Result<()> {
    let commit = read_clean_commit()?;
    let directory = match &args.directory {
        Some(directory) => std::path::absolute(directory)?,
        None => std::env::home_dir().unwrap_or_default().join(".cache/gantry-bench"),
    };
    let baseline = Checkout::open(&directory, BASELINE_COMMIT)?;
    let head = Checkout::open(&directory, &commit)?;
    let checkouts = if args.no_baseline { vec![&head] } else { vec![&baseline, &head] };
    let parts = if args.parts.is_empty() { Part::value_variants() } else { &args.parts };
    for part in parts {
        match part {
            Part::Release => checkouts.iter().try_for_each(|each| each.measure_release())?,
            Part::Development => {
                checkouts.iter().try_for_each(|each| each.measure_development())?;
            }
            Part::Speed => compare_speed(&head, &baseline)?,
            Part::Ci => head.measure_ci()?,
        }
    }
    print_table(&head, &baseline)
}

fn compare_speed(head: &Checkout, baseline: &Checkout) -> Result<()> {
    let other = baseline.build_benchmarks()?;
    let mut harness = command(head.build_benchmarks()?.join("gantry-benches"));
    run(harness.args(SPEED_BENCHMARKS).arg("--against").arg(other))
}

struct Row {
    cost: Cost,
    label: &'static str,
    ratio_max: f64,
}

const ROWS: [Row; 7] = [
    Row { cost: Cost::ReleaseCpu, label: "`cargo build --release`, CPU time", ratio_max: 0.25 },
    Row { cost: Cost::CompilerMemory, label: "peak memory of a compiler", ratio_max: 0.4 },
    Row { cost: Cost::ProgramSize, label: "size of the release program", ratio_max: 0.35 },
    Row { cost: Cost::Demo, label: "first command, until the demo begins", ratio_max: 0.6 },
    Row { cost: Cost::Tests, label: "second command, after the first", ratio_max: 0.35 },
    Row { cost: Cost::RebuildOps, label: "rebuild after a line in `actors/ops`", ratio_max: 0.5 },
    Row {
        cost: Cost::RebuildModel,
        label: "rebuild after a line in `actors/model`",
        ratio_max: 0.5,
    },
];

fn print_table(head: &Checkout, baseline: &Checkout) -> Result<()> {
    println!("\n| measurement | {} | {} | ratio | target | met |", head.commit, baseline.commit);
    println!("| --- | --- | --- | --- | --- | --- |");
    for Row { cost, label, ratio_max } in ROWS {
        let ours = head.read(cost)?;
        let theirs = baseline.read(cost)?;
        let ratio = ours.zip(theirs).map(|(ours, theirs)| ours / theirs);
        println!(
            "| {label} | {} | {} | {} | <= {ratio_max}x | {} |",
            format_cost(cost, ours),
            format_cost(cost, theirs),
            ratio.map_or("-".into(), |ratio| format!("{ratio:.2}x")),
            format_verdict(ratio, ratio_max),
        );
    }
    let seconds = head.read(Cost::Ci)?;
    println!(
        "| `.ci/run` | {} | - | - | <= {CI_SECONDS_MAX} s | {} |",
        format_cost(Cost::Ci, seconds),
        format_verdict(seconds, CI_SECONDS_MAX),
    );
    Ok(())
}

fn format_cost(cost: Cost, value: Option<f64>) -> String {
    match value {
        Some(value) if value < 100.0 => format!("{value:.1} {}", cost.unit()),
        Some(value) => format!("{value:.0} {}", cost.unit()),
        None => "not run".into(),
    }
}

fn format_verdict(value: Option<f64>, max: f64) -> &'static str {
    match value {
        Some(value) if value <= max => "met",
        Some(_) => "MISSED",
        None => "-",
    }
}
