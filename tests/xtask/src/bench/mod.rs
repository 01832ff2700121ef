//! Builds what the benchmarks need, and runs them.

mod build_costs;
mod checkout;

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Parser;

use crate::build::BUILD_BENCHMARKS;
use crate::process::{command, command_line, run, run_line, target_dir};

/// Some targets are ratios to this commit, the last one whose bulk data travelled on QUIC.
const BASELINE_COMMIT: &str = "7c87104b6";
const BASELINE_VARIABLE: &str = "GANTRY_BENCH_BASELINE";

pub(crate) fn run_benchmarks(arguments: &[String]) -> Result<()> {
    if arguments.first().is_some_and(|first| first == "build") {
        return build_costs::measure(&build_costs::Args::parse_from(arguments));
    }
    let has_option = |option: &str| arguments.iter().any(|argument| argument == option);
    run_line(BUILD_BENCHMARKS)?;
    let mut harness = command(target_dir().join("release/gantry-benches"));
    if has_option("--write") && std::env::var_os(BASELINE_VARIABLE).is_none() {
        harness.env(BASELINE_VARIABLE, build_baseline()?);
    }
    run(harness.args(arguments))
}

/// Builds a release of the baseline commit, unless an earlier call has done so.
fn build_baseline() -> Result<PathBuf> {
    let dir = target_dir().join("baseline").join(BASELINE_COMMIT);
    let program = dir.join("gantry");
    if program.exists() {
        return Ok(program);
    }
    let source = dir.join("source");
    let archive = source.join("source.tar");
    fs::create_dir_all(&source).with_context(|| format!("cannot create {}", source.display()))?;
    run(command_line("git archive --output").arg(&archive).arg(BASELINE_COMMIT))
        .context("cannot get the baseline commit; a shallow clone needs `git fetch --unshallow`")?;
    run(command_line("tar -xf").arg(&archive).current_dir(&source))?;
    // In our own target directory, this build would replace the program under test.
    let mut cargo = command_line("cargo build --locked --release --package gantry");
    run(cargo.current_dir(&source).env("CARGO_TARGET_DIR", source.join("target")))?;
    fs::rename(source.join("target/release/gantry"), &program)
        .context("cannot keep the baseline program")?;
    fs::remove_dir_all(&source).context("cannot remove the baseline's build")?;
    Ok(program)
}
