//! Reads the notes, and writes the record, the page and the plots.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

use super::page::{Notes, PLOTS_DIR, render_page};
use super::record::RunRecord;
use crate::harness::read;

const PAGE_FILE: &str = "RESULTS.md";
const RECORD_FILE: &str = "results.json";
const NOTES_DIR: &str = "notes";

/// The directory that holds `RESULTS.md` and everything that it is made from.
#[derive(Debug)]
pub struct ResultsDir(PathBuf);

impl ResultsDir {
    /// Checks the directory, so that a long run does not fail at its end.
    ///
    /// # Errors
    /// Fails if `path` has no notes.
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        let notes = path.join(NOTES_DIR);
        ensure!(notes.is_dir(), "{} is missing; run `cargo xtask bench`", notes.display());
        Ok(Self(path.to_owned()))
    }

    /// Replaces the stored run.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn store(&self, run: &RunRecord) -> anyhow::Result<()> {
        write(&self.0.join(RECORD_FILE), &(serde_json::to_string_pretty(run)? + "\n"))
    }

    /// Replaces the page and all plots with those of the stored run. Returns a warning for each
    /// missed target whose note is missing or incomplete.
    ///
    /// # Errors
    /// Fails if no run is stored, or a file cannot be read or written.
    pub fn render(&self) -> anyhow::Result<Vec<String>> {
        let record = read(&self.0.join(RECORD_FILE))?;
        let run: RunRecord = serde_json::from_str(&record).context(RECORD_FILE)?;
        let mut notes = Notes::new();
        for benchmark in &run.benchmarks {
            let path = self.0.join(NOTES_DIR).join(format!("{}.md", benchmark.name));
            if path.exists() {
                notes.insert(benchmark.name.clone(), read(&path)?);
            }
        }
        let page = render_page(&run, &notes)?;

        let plots = self.0.join(PLOTS_DIR);
        if plots.exists() {
            fs::remove_dir_all(&plots).context("remove the old plots")?;
        }
        fs::create_dir(&plots).context("create the directory of the plots")?;
        for (file, svg) in &page.plots {
            write(&plots.join(file), svg)?;
        }
        write(&self.0.join(PAGE_FILE), &page.text)?;
        Ok(page.warnings)
    }
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    fs::write(path, text).with_context(|| format!("write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::Figure;
    use crate::results::record::BenchmarkRecord;

    #[test]
    fn nothing_of_an_earlier_run_remains() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(NOTES_DIR)).unwrap();
        fs::write(dir.path().join("notes/growth.md"), "About growth.").unwrap();
        let results = ResultsDir::open(dir.path()).unwrap();
        let publish = |figure: Figure| {
            let benchmarks = vec![BenchmarkRecord::new("growth", &Ok(vec![figure]))];
            results.store(&RunRecord { conditions: Vec::new(), benchmarks }).unwrap();
            results.render().unwrap();
            read(&dir.path().join(PAGE_FILE)).unwrap()
        };
        let plot = dir.path().join("plots/growth-memory-by-nodes.svg");

        let page = publish(Figure::without_peer("memory", "MiB", 123.0).at_size(3, "nodes"));
        assert!(page.contains("About growth.") && page.contains("123 MiB"), "{page}");
        assert!(plot.exists());

        let page = publish(Figure::skipped("it needs root"));
        assert!(!page.contains("123 MiB"), "{page}");
        assert!(!plot.exists());
    }
}
