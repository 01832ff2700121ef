//! Compares every row of a benchmark with the same row of another build.
//!
//! Each build's harness measures its own program, because their protocols may differ.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, bail};
use serde::Deserialize;

use crate::child::{command, read_stdout};
use crate::harness::{Budget, Figure, Options};

/// How much worse than the other build a row may be.
const LOSS_MAX: f64 = 0.05;

/// A figure as a harness prints it with `--json`.
#[derive(Deserialize)]
pub(crate) struct Row {
    pub(crate) what: String,
    unit: String,
    /// `None` if the row did not run.
    pub(crate) ours: Option<f64>,
}

#[derive(Deserialize)]
struct PrintedReport {
    questions: BTreeMap<String, Vec<Row>>,
}

impl Row {
    fn budget(&self) -> Budget {
        let is_rate = ["jobs/s", "MiB/s"].contains(&self.unit.as_str())
            || [&self.what, &self.unit].iter().any(|text| text.contains("per CPU s"));
        if is_rate { Budget::RatioMin(1.0 - LOSS_MAX) } else { Budget::RatioMax(1.0 + LOSS_MAX) }
    }
}

/// Runs `benchmark` with this harness and with the one in `other_dir` in turn. That directory must
/// also contain the other build's `gantry`.
///
/// # Errors
/// If a harness fails, or one of them lacks a row or cannot measure it.
pub fn compare_builds(
    benchmark: &str,
    other_dir: &Path,
    options: &Options,
) -> anyhow::Result<Vec<Figure>> {
    let own = std::env::current_exe().context("find the harness")?;
    let other = other_dir.join("gantry-benches");
    let one_pass = Options { n_passes: Some(1), ..options.clone() };
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for _ in 0..options.passes(5) {
        ours.push(run_harness(&own, benchmark, &one_pass)?);
        theirs.push(run_harness(&other, benchmark, &one_pass)?);
    }
    compare_passes(&ours, &theirs)
}

fn compare_passes(ours: &[Vec<Row>], theirs: &[Vec<Row>]) -> anyhow::Result<Vec<Figure>> {
    let mut figures: Vec<Figure> = Vec::new();
    for row in ours.first().into_iter().flatten() {
        // A benchmark repeats a row for each of its peers.
        if figures.iter().any(|figure| figure.label == row.what) {
            continue;
        }
        let own_samples = collect_samples(ours, &row.what)?;
        let other_samples = collect_samples(theirs, &row.what)?;
        let unit = row.unit.clone().leak();
        let figure = Figure::from_passes(&row.what, unit, &own_samples, ("other", &other_samples));
        figures.push(figure.with_budget(row.budget()));
    }
    Ok(figures)
}

fn collect_samples(passes: &[Vec<Row>], what: &str) -> anyhow::Result<Vec<f64>> {
    let mut samples = Vec::new();
    for pass in passes {
        let Some(value) = pass.iter().find(|row| row.what == what).and_then(|row| row.ours) else {
            bail!("one of the builds has no figure for: {what}");
        };
        samples.push(value);
    }
    Ok(samples)
}

/// Runs one benchmark in another process.
pub(crate) fn run_harness(
    harness: &Path,
    benchmark: &str,
    options: &Options,
) -> anyhow::Result<Vec<Row>> {
    let mut command = command(harness);
    command.args([benchmark, "--json"]).args(options.quick.then_some("--quick"));
    if let Some(n_passes) = options.n_passes {
        command.arg("--passes").arg(n_passes.to_string());
    }
    let mut report: PrintedReport = serde_json::from_str(&read_stdout(&mut command)?)?;
    report.questions.remove(benchmark).context("the harness has printed no figures")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pass(unit: &str, ours: Option<f64>) -> [Vec<Row>; 1] {
        [vec![Row { what: "work".into(), unit: unit.into(), ours }]]
    }

    #[test]
    fn a_rate_may_not_fall_and_a_cost_may_not_rise() {
        let is_met = |unit, ours| {
            let figures = compare_passes(&pass(unit, Some(ours)), &pass(unit, Some(100.0)));
            figures.expect("both were measured")[0].is_met()
        };
        for rate in ["jobs/s", "MiB per CPU s"] {
            assert_eq!([is_met(rate, 94.0), is_met(rate, 120.0)], [Some(false), Some(true)]);
        }
        for cost in ["ms", "ms/s"] {
            assert_eq!([is_met(cost, 80.0), is_met(cost, 106.0)], [Some(true), Some(false)]);
        }
    }

    #[test]
    fn a_row_that_did_not_run_is_an_error() {
        assert!(compare_passes(&pass("ms", Some(1.0)), &pass("ms", None)).is_err());
    }
}
