//! Turns the record of a run and the notes into the text of `RESULTS.md`, without any I/O.

use std::collections::{BTreeMap, BTreeSet};

use super::plot::draw_series;
use super::record::{BenchmarkRecord, Point, RunRecord};

/// The directory of the plots, relative to the page.
pub(super) const PLOTS_DIR: &str = "plots";

/// Starts the note on a missed target. The label of its row follows.
const NOTE_HEADING: &str = "### Missed: ";
/// A note is complete once it contains this.
const LOWER_BOUND_MARK: &str = "**Lower bound:**";

const INTRODUCTION: &str = "\
# Benchmark results

`cargo xtask bench --write` generated this page from a single run. Do not edit it; the
[README](README.md) says how to add notes. The gateway, the labs, the simulation and build times
are among the [results of separate runs](SEPARATE_RUNS.md).

The *peer* is measured in the same passes as Gantry. The ratio is the median of the ratios within
each pass, so it can differ from the ratio of the two figures shown.";

const TABLE_HEADER: &str = "\
| measurement | Gantry | peer | ratio | target | met |
| --- | --- | --- | --- | --- | --- |";

/// The text of each benchmark's notes, by its name.
pub(super) type Notes = BTreeMap<String, String>;

pub(super) struct Page {
    pub(super) text: String,
    /// The SVG text of each plot, by its file name.
    pub(super) plots: BTreeMap<String, String>,
    /// One line for each missed target whose note is missing or incomplete.
    pub(super) warnings: Vec<String>,
}

/// A missed target, and the note that explains it.
struct Miss<'a> {
    label: &'a str,
    note: Option<&'a str>,
}

impl Miss<'_> {
    fn describe_gap(&self) -> Option<&'static str> {
        match self.note {
            None => Some("No note explains this yet."),
            Some(note) if note.contains(LOWER_BOUND_MARK) => None,
            Some(_) => Some("The note has no measured lower bound yet."),
        }
    }
}

pub(super) fn render_page(run: &RunRecord, notes: &Notes) -> anyhow::Result<Page> {
    let mut plots = BTreeMap::new();
    let mut warnings = Vec::new();
    let mut summary = Vec::new();
    let mut sections = Vec::new();
    for benchmark in &run.benchmarks {
        let name = &benchmark.name;
        let link = format!("[`{name}`](#{name})");
        let own_notes = notes.get(name).map_or("", String::as_str);
        sections.push(format!("## {name}"));
        for reason in &benchmark.not_run {
            let state = if benchmark.rows.is_empty() { "Not run" } else { "Partly not run" };
            summary.push(format!("- {state}: {link}."));
            sections.push(format!("**{state}:** {reason}."));
        }
        if benchmark.rows.is_empty() {
            continue;
        }

        sections.push(own_notes.split(NOTE_HEADING).next().unwrap_or_default().trim().to_owned());
        sections.push(format_table(benchmark));
        let mut images = Vec::new();
        for (file, points) in collect_series(benchmark) {
            images.push(format!("![{}]({PLOTS_DIR}/{file})", points[0].series));
            plots.insert(file, draw_series(&points)?);
        }
        sections.push(images.join("\n"));

        for miss in collect_misses(benchmark, own_notes) {
            let label = miss.label;
            let mut item = format!("- Missed in {link}: {label}.");
            sections.push(format!("{NOTE_HEADING}{label}"));
            sections.extend(miss.note.map(str::to_owned));
            if let Some(gap) = miss.describe_gap() {
                item = format!("{item} **{gap}**");
                sections.push(format!("**{gap}**"));
                warnings.push(format!("{name} missed \"{label}\". {gap}"));
            }
            summary.push(item);
        }
    }

    let conditions: Vec<String> = run.conditions.iter().map(|line| format!("- {line}")).collect();
    let mut paragraphs = vec![
        INTRODUCTION.to_owned(),
        conditions.join("\n"),
        "## Summary".to_owned(),
        count_targets(run),
        summary.join("\n"),
    ];
    paragraphs.extend(sections);
    paragraphs.retain(|paragraph| !paragraph.is_empty());
    Ok(Page { text: paragraphs.join("\n\n") + "\n", plots, warnings })
}

fn count_targets(run: &RunRecord) -> String {
    let rows = run.benchmarks.iter().flat_map(|benchmark| &benchmark.rows);
    let verdicts: Vec<bool> = rows.filter_map(|row| row.is_met).collect();
    let n_met = verdicts.iter().filter(|is_met| **is_met).count();
    format!("{n_met} of {} measured targets are met.", verdicts.len())
}

fn format_table(benchmark: &BenchmarkRecord) -> String {
    let mut lines = vec![TABLE_HEADER.to_owned()];
    lines.extend(benchmark.rows.iter().map(|row| format!("| {} |", row.cells.join(" | "))));
    lines.join("\n")
}

/// Returns the points of each series, ordered by size, under the file name of its plot.
fn collect_series(benchmark: &BenchmarkRecord) -> BTreeMap<String, Vec<&Point>> {
    let mut series: BTreeMap<String, Vec<&Point>> = BTreeMap::new();
    for point in benchmark.rows.iter().filter_map(|row| row.point.as_ref()) {
        let title = format!("{} {} by {}", benchmark.name, point.series, point.objects);
        let words: Vec<&str> = title
            .split(|character: char| !character.is_ascii_alphanumeric())
            .filter(|word| !word.is_empty())
            .collect();
        let file = format!("{}.svg", words.join("-").to_lowercase());
        series.entry(file).or_default().push(point);
    }
    for points in series.values_mut() {
        points.sort_by_key(|point| point.count);
    }
    series
}

/// Returns the missed targets. Notes on other rows are left out, as their figures are outdated.
fn collect_misses<'a>(benchmark: &'a BenchmarkRecord, notes: &'a str) -> Vec<Miss<'a>> {
    let notes_by_label: BTreeMap<&str, &str> = notes
        .split(NOTE_HEADING)
        .skip(1)
        .filter_map(|note| note.split_once('\n'))
        .map(|(label, text)| (label.trim(), text.trim()))
        .filter(|(_, text)| !text.is_empty())
        .collect();
    // Rows that differ only in their peer share a label, and thus a note.
    let missed_rows = benchmark.rows.iter().filter(|row| row.is_met == Some(false));
    let labels: BTreeSet<&str> = missed_rows.map(|row| row.label()).collect();
    labels
        .into_iter()
        .map(|label| Miss { label, note: notes_by_label.get(label).copied() })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::{Budget, Figure};

    const NOTES: &str = "About jobs.\n\n### Missed: latency\n\nIt took 7 ms in fsync.\n";

    fn render(outcome: anyhow::Result<Vec<Figure>>, notes: &str) -> Page {
        let benchmarks = vec![BenchmarkRecord::new("jobs", &outcome)];
        let run = RunRecord { conditions: Vec::new(), benchmarks };
        let notes = Notes::from([("jobs".to_owned(), notes.to_owned())]);
        render_page(&run, &notes).unwrap()
    }

    fn latency(ms: f64) -> Vec<Figure> {
        vec![Figure::without_peer("latency", "ms", ms).with_budget(Budget::Max(5.0))]
    }

    #[test]
    fn a_missed_target_is_flagged_until_its_note_has_a_lower_bound() {
        let without_note = render(Ok(latency(9.0)), "");
        assert_eq!(without_note.warnings, ["jobs missed \"latency\". No note explains this yet."]);
        assert!(without_note.text.contains("**No note explains this yet.**"));

        let without_bound = render(Ok(latency(9.0)), NOTES);
        assert!(without_bound.text.contains("It took 7 ms in fsync."));
        assert!(without_bound.text.contains("**The note has no measured lower bound yet.**"));

        let complete = render(Ok(latency(9.0)), &format!("{NOTES}\n**Lower bound:** 7 ms.\n"));
        assert!(complete.warnings.is_empty());
    }

    #[test]
    fn the_note_on_a_target_that_is_met_is_left_out() {
        let page = render(Ok(latency(4.0)), NOTES);
        assert!(page.text.contains("About jobs."));
        assert!(page.text.contains("| latency | 4.00 ms | - | - | <= 5.00 ms | met |"));
        assert!(!page.text.contains("fsync"));
    }

    #[test]
    fn a_benchmark_that_did_not_run_shows_its_reason_and_no_figure() {
        let skipped = render(Ok(vec![Figure::skipped("it needs root")]), NOTES);
        assert!(skipped.text.contains("**Not run:** it needs root."));
        let failed = render(Err(anyhow::anyhow!("no master\nthe log")), NOTES);
        assert!(failed.text.contains("**Not run:** it failed (no master)."));
        for page in [skipped, failed] {
            assert!(!page.text.contains(" ms"), "{}", page.text);
        }
    }

    #[test]
    fn figures_with_one_label_and_several_sizes_share_a_plot() {
        let figures = [10, 100, 1000].map(|count| {
            Figure::from_passes("idle CPU", "ms/s", &[1.0], ("baseline", &[2.0]))
                .at_size(count, "nodes")
        });
        let page = render(Ok(figures.to_vec()), "");
        assert!(page.text.contains("| idle CPU, with 100 nodes | 1.00 ms/s |"));
        assert!(page.text.contains("![idle CPU](plots/jobs-idle-cpu-by-nodes.svg)"));
        assert_eq!(page.plots.len(), 1);
        assert_eq!(page.plots["jobs-idle-cpu-by-nodes.svg"].matches("<circle").count(), 6);
    }
}
