//! Benchmarks instance creation and listing against an earlier commit.
//!
//! [`FOLDER_VARIABLE`] names the directory with that commit's `gantry` and `gantry-benches`. Each
//! harness measures its own binary, because the protocols differ. The two run alternately.

use std::path::{Path, PathBuf};

use anyhow::Context as _;

use crate::against::run_harness;
use crate::harness::{Budget, Figure, Options};

const FOLDER_VARIABLE: &str = "GANTRY_BENCH_EARLIER";

/// A result of another benchmark that is compared between the commits.
struct Comparison {
    benchmark: &'static str,
    /// Prefix and suffix of the result's name. The number of instances is between them.
    name_pattern: (&'static str, &'static str),
    unit: &'static str,
    n_passes: usize,
    budget: Budget,
}

const COMPARISONS: [Comparison; 2] = [
    Comparison {
        benchmark: "lists",
        name_pattern: ("instance add, ", " in a batch"),
        unit: "jobs/s",
        n_passes: 3,
        budget: Budget::RatioMin(3.0),
    },
    // One pass is enough: it takes minutes, and its result is already the median of seven listings.
    Comparison {
        benchmark: "large",
        name_pattern: ("instance list at ", ", CPU"),
        unit: "ms",
        n_passes: 1,
        budget: Budget::RatioMax(0.5),
    },
];

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let Some(folder) = std::env::var_os(FOLDER_VARIABLE).map(PathBuf::from) else {
        return Ok(vec![Figure::skipped(format!("{FOLDER_VARIABLE} is not set"))]);
    };
    let own = std::env::current_exe()?;
    let earlier = folder.join("gantry-benches");
    let mut figures = Vec::new();
    for compared in &COMPARISONS {
        let mut what = String::new();
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for _ in 0..options.passes(compared.n_passes) {
            theirs.push(measure(&earlier, compared, options)?.1);
            let (name, value) = measure(&own, compared, options)?;
            what = name;
            ours.push(value);
        }
        let figure = Figure::from_passes(what, compared.unit, &ours, ("earlier", &theirs));
        figures.push(figure.with_budget(compared.budget));
    }
    Ok(figures)
}

/// Runs the benchmark with `harness`, and returns the name and the value of the result.
fn measure(
    harness: &Path,
    compared: &Comparison,
    options: &Options,
) -> anyhow::Result<(String, f64)> {
    let options = Options { n_passes: None, ..options.clone() };
    let found = run_harness(harness, compared.benchmark, &options)?.into_iter().find(|row| {
        row.what.starts_with(compared.name_pattern.0) && row.what.ends_with(compared.name_pattern.1)
    });
    let row = found.with_context(|| format!("no figure {:?}", compared.name_pattern))?;
    Ok((row.what, row.ours.context("the figure was not measured")?))
}
