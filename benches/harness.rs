//! The benchmark harness: options, statistics, budgets and the result table.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::Context as _;
use serde_json::{Value, json};
use tokio::time::Instant;

/// Controls how much work the benchmarks do.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Overrides each benchmark's default number of passes.
    pub n_passes: Option<usize>,
    /// Does a tenth of the work. This checks that everything runs, but the figures mean little.
    pub quick: bool,
}

impl Options {
    /// Returns the number of passes for a benchmark with the given default.
    pub(crate) fn passes(&self, default: usize) -> usize {
        self.n_passes.unwrap_or(if self.quick { default.div_ceil(10) } else { default })
    }

    /// Returns the number of repetitions within a pass, given the benchmark's default.
    pub(crate) fn repeats(&self, default: usize) -> usize {
        if self.quick { default.div_ceil(10) } else { default }
    }
}

/// A named benchmark.
#[derive(Debug)]
pub struct Benchmark {
    /// The name that selects the benchmark on the command line.
    pub name: &'static str,
    /// Runs the benchmark and returns its figures.
    pub run: fn(&Options) -> anyhow::Result<Vec<Figure>>,
}

/// The limit that a figure should meet.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Budget {
    /// The ratio to the peer is at most this.
    RatioMax(f64),
    /// The ratio to the peer is at least this.
    RatioMin(f64),
    /// The figure is at most this, in its own unit.
    Max(f64),
    /// The figure is at least this, in its own unit.
    Min(f64),
}

/// The size of the cluster in which a figure was measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterSize {
    /// How many objects the cluster had.
    pub count: usize,
    /// What was counted, in the plural, such as "nodes".
    pub objects: &'static str,
}

/// One measurement, shown as a row of the result table.
#[derive(Clone, Debug)]
pub struct Figure {
    /// What was measured.
    pub label: String,
    /// The unit of both our value and the peer's.
    pub unit: &'static str,
    /// Gantry's value, usually the median over all passes.
    pub ours: f64,
    /// The name and median of the baseline that was measured in the same passes.
    pub peer: Option<(&'static str, f64)>,
    /// The median over all passes of our value divided by the peer's.
    pub ratio: Option<f64>,
    /// The target of the measurement.
    pub budget: Option<Budget>,
    /// A benchmark's figures that have a size and the same label form a series, which is plotted.
    pub size: Option<ClusterSize>,
    /// Whether nothing was measured. The label then gives the reason.
    pub is_skipped: bool,
}

impl Figure {
    /// Creates a figure that has no baseline.
    pub(crate) fn without_peer(label: impl Into<String>, unit: &'static str, ours: f64) -> Self {
        Self {
            label: label.into(),
            unit,
            ours,
            peer: None,
            ratio: None,
            budget: None,
            size: None,
            is_skipped: false,
        }
    }

    /// Creates the placeholder for a benchmark, or a part of one, that cannot run on this machine.
    pub(crate) fn skipped(reason: impl Into<String>) -> Self {
        Self { is_skipped: true, ..Self::without_peer(reason, "-", f64::NAN) }
    }

    /// Creates a figure from paired samples: element `n` of both lists was measured in pass `n`.
    pub(crate) fn from_passes(
        label: impl Into<String>,
        unit: &'static str,
        ours: &[f64],
        peer: (&'static str, &[f64]),
    ) -> Self {
        let ratios: Vec<f64> = ours.iter().zip(peer.1).map(|(ours, peer)| ours / peer).collect();
        Self {
            peer: Some((peer.0, median(peer.1))),
            ratio: Some(median(&ratios)),
            ..Self::without_peer(label, unit, median(ours))
        }
    }

    /// Compares with the baseline program. `theirs` is empty if there is none.
    pub(crate) fn beside_baseline(
        label: impl Into<String>,
        unit: &'static str,
        ours: &[f64],
        theirs: &[f64],
    ) -> Self {
        if theirs.is_empty() {
            Self::without_peer(label, unit, median(ours))
        } else {
            Self::from_passes(label, unit, ours, ("baseline", theirs))
        }
    }

    pub(crate) fn with_budget(self, budget: Budget) -> Self {
        Self { budget: Some(budget), ..self }
    }

    /// Makes the figure a point of the series with its label, which must not mention the size.
    pub(crate) fn at_size(self, count: usize, objects: &'static str) -> Self {
        Self { size: Some(ClusterSize { count, objects }), ..self }
    }

    /// Returns whether the figure meets its budget, or `None` if it has no budget.
    #[must_use]
    pub fn is_met(&self) -> Option<bool> {
        match self.budget? {
            Budget::RatioMax(max) => self.ratio.map(|ratio| ratio <= max),
            Budget::RatioMin(min) => self.ratio.map(|ratio| ratio >= min),
            Budget::Max(max) => Some(self.ours <= max),
            Budget::Min(min) => Some(self.ours >= min),
        }
    }

    fn label_with_size(&self) -> String {
        match self.size {
            Some(size) => format!("{}, with {} {}", self.label, size.count, size.objects),
            None => self.label.clone(),
        }
    }

    /// Returns the label, the value, the peer, the ratio, the budget and whether it is met.
    pub(crate) fn cells(&self) -> [String; 6] {
        if self.is_skipped {
            return [self.label.as_str(), "not run", "-", "-", "-", "-"].map(str::to_owned);
        }
        let peer = self.peer.map_or("-".into(), |(name, value)| {
            format!("{name}: {} {}", format_number(value), self.unit)
        });
        let budget = match self.budget {
            None => "-".into(),
            Some(Budget::RatioMax(max)) => format!("<= {max}x"),
            Some(Budget::RatioMin(min)) => format!(">= {min}x"),
            Some(Budget::Max(max)) => format!("<= {} {}", format_number(max), self.unit),
            Some(Budget::Min(min)) => format!(">= {} {}", format_number(min), self.unit),
        };
        [
            self.label_with_size(),
            format!("{} {}", format_number(self.ours), self.unit),
            peer,
            self.ratio.map_or("-".into(), |ratio| format!("{ratio:.2}x")),
            budget,
            match self.is_met() {
                None => "-".into(),
                Some(true) => "met".into(),
                Some(false) => "MISSED".into(),
            },
        ]
    }

    fn to_json(&self) -> Value {
        json!({
            "what": self.label_with_size(),
            "unit": self.unit,
            "ours": self.ours,
            "peer": self.peer.map(|(name, value)| json!({ "name": name, "value": value })),
            "ratio": self.ratio,
            "met": self.is_met(),
            "skipped": self.is_skipped,
        })
    }
}

fn format_number(value: f64) -> String {
    match value.abs() {
        large if large >= 100.0 => format!("{value:.0}"),
        middle if middle >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

/// All figures of a run, and the load average before and after it.
#[derive(Debug)]
pub struct Report {
    results: Vec<(&'static str, Vec<Figure>)>,
    load: Vec<String>,
}

impl Report {
    /// Starts a report and records the load average before the first benchmark.
    ///
    /// # Errors
    /// Fails if `/proc/loadavg` cannot be read.
    pub fn begin() -> anyhow::Result<Self> {
        Ok(Self { results: Vec::new(), load: vec![read_load_average()?] })
    }

    /// Adds the figures of one benchmark.
    pub fn add(&mut self, benchmark: &'static str, figures: Vec<Figure>) {
        self.results.push((benchmark, figures));
    }

    /// Records the load average after the last benchmark.
    ///
    /// # Errors
    /// Fails if `/proc/loadavg` cannot be read.
    pub fn end(&mut self) -> anyhow::Result<()> {
        self.load.push(read_load_average()?);
        Ok(())
    }

    /// Formats the figures of one benchmark as a Markdown table.
    #[must_use]
    pub fn format_table(benchmark: &str, figures: &[Figure]) -> String {
        let header = [benchmark, "figure", "peer", "ratio", "budget", "met"].map(str::to_owned);
        let rows: Vec<[String; 6]> =
            std::iter::once(header).chain(figures.iter().map(Figure::cells)).collect();
        let mut text = String::new();
        for (n, row) in rows.iter().enumerate() {
            for (column, cell) in row.iter().enumerate() {
                let width = rows.iter().map(|row| row[column].len()).max().unwrap_or_default();
                let _infallible = write!(text, "| {cell:width$} ");
            }
            text.push_str("|\n");
            if n == 0 {
                text.push_str("| --- | --- | --- | --- | --- | --- |\n");
            }
        }
        text.push('\n');
        text
    }

    /// Formats the load average before and after the run.
    #[must_use]
    pub fn format_load(&self) -> String {
        format!("load before and after: {}", self.load.join("; "))
    }

    /// Returns the whole report as JSON.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let results: serde_json::Map<String, Value> = self
            .results
            .iter()
            .map(|(name, figures)| {
                ((*name).to_owned(), figures.iter().map(Figure::to_json).collect())
            })
            .collect();
        json!({ "load": self.load, "questions": results })
    }
}

fn read_load_average() -> anyhow::Result<String> {
    let text = read(Path::new("/proc/loadavg"))?;
    Ok(text.split_whitespace().take(3).collect::<Vec<_>>().join(" "))
}

/// Reads a text file. The error includes the path.
pub(crate) fn read(path: &Path) -> anyhow::Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))
}

/// Returns the value below which `percent` percent of `values` lie, or NaN if there are none.
pub(crate) fn percentile(values: &[f64], percent: usize) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let last = sorted.len().saturating_sub(1);
    sorted.get((sorted.len() * percent / 100).min(last)).copied().unwrap_or(f64::NAN)
}

pub(crate) fn median(values: &[f64]) -> f64 {
    percentile(values, 50)
}

/// Runs `work`, which performs `n` operations, and returns the nanoseconds per operation.
pub(crate) async fn time_per_op_ns(n: usize, work: impl Future<Output = ()>) -> f64 {
    let start = Instant::now();
    work.await;
    start.elapsed().as_nanos() as f64 / n as f64
}

/// Runs `work` and returns the elapsed microseconds and its result.
pub(crate) fn time_us<T>(work: impl FnOnce() -> T) -> (f64, T) {
    let start = Instant::now();
    let result = work();
    (start.elapsed().as_nanos() as f64 / 1e3, result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_is_the_median_of_ratios_within_passes() {
        // The second pass ran ten times slower on both sides, which must not affect the ratio.
        let figure =
            Figure::from_passes("x", "ns", &[20.0, 200.0, 22.0], ("peer", &[10.0, 100.0, 11.0]));
        assert_eq!(figure.ratio, Some(2.0));
        assert_eq!(figure.clone().with_budget(Budget::RatioMax(2.0)).is_met(), Some(true));
        assert_eq!(figure.clone().with_budget(Budget::RatioMax(1.9)).is_met(), Some(false));
        assert_eq!(figure.with_budget(Budget::Max(21.0)).is_met(), Some(false));
    }

    #[test]
    fn percentile_sorts_its_input() {
        let values: Vec<f64> = (0..100).rev().map(f64::from).collect();
        assert_eq!([percentile(&values, 50), percentile(&values, 99)], [50.0, 99.0]);
        assert_eq!(percentile(&[7.0], 99), 7.0);
    }
}
