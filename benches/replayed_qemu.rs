//! The lower bound for Gantry's guests: QEMU with Gantry's command line, but without a daemon.
//!
//! QEMU inherits no file descriptors from Gantry. All that it opens, apart from the disk, is in the
//! guest's run directory, so it is enough to replace these two paths.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use gantry_host::ProcessIdentity;
use gantry_hv::kvm::RunDir;
use tempfile::TempDir;

use crate::child::{command, read_stdout};
use crate::harness::read;

/// The timeout for the exit of a killed QEMU. It expires only if something has failed.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);

/// The command line with which Gantry has started a guest.
pub(crate) struct QemuCommandLine {
    words: Vec<String>,
    run_dir: RunDir,
}

impl QemuCommandLine {
    /// Reads the command line of a node's only guest, and replaces its `disk` with `new_disk`.
    pub(crate) fn capture(state_dir: &Path, disk: &Path, new_disk: &Path) -> anyhow::Result<Self> {
        let entry = fs::read_dir(state_dir.join("run/kvm"))?.next().context("no guest runs")??;
        let run_dir = RunDir::new(state_dir, entry.file_name().to_string_lossy().parse()?);
        let text = read(Path::new(&format!("/proc/{}/cmdline", read_pid(&run_dir)?)))?;
        let words: Vec<String> = text.split_terminator('\0').map(str::to_owned).collect();
        Ok(Self { words: replace_path(&words, disk, new_disk)?, run_dir })
    }

    /// Creates a new run directory below `parent`, for a QEMU that does not run yet.
    pub(crate) fn prepare(&self, parent: &Path) -> anyhow::Result<ReplayedQemu> {
        let base = tempfile::tempdir_in(parent)?;
        let run_dir = RunDir::new(base.path(), self.run_dir.instance());
        // QEMU chroots into this directory if Gantry runs as root.
        fs::create_dir_all(run_dir.path().join("root"))?;
        let words = replace_path(&self.words, self.run_dir.path(), run_dir.path())?;
        Ok(ReplayedQemu { words, run_dir, process: None, _base: base })
    }
}

/// A QEMU with Gantry's command line. It is killed on drop.
pub(crate) struct ReplayedQemu {
    words: Vec<String>,
    pub(crate) run_dir: RunDir,
    /// QEMU daemonizes, so it is not a child of the harness.
    process: Option<ProcessIdentity>,
    _base: TempDir,
}

impl ReplayedQemu {
    /// Returns when QEMU's monitor is ready. The guest is paused.
    pub(crate) fn launch(&mut self, extra_args: &[&str]) -> anyhow::Result<()> {
        let (program, args) = self.words.split_first().context("the command line is empty")?;
        read_stdout(command(Path::new(program)).args(args).args(extra_args))?;
        self.process = ProcessIdentity::from_pid(read_pid(&self.run_dir)?)?;
        Ok(())
    }

    /// Kills QEMU and waits for its exit, which would disturb the next measurement.
    pub(crate) async fn stop(self) -> anyhow::Result<()> {
        let process = self.process.as_ref().context("QEMU is not running")?;
        process.kill()?;
        ensure!(process.wait_gone(KILL_TIMEOUT).await?, "QEMU {} did not exit", process.pid);
        Ok(())
    }
}

impl Drop for ReplayedQemu {
    fn drop(&mut self) {
        if let Some(process) = &self.process {
            let _best_effort = process.kill();
        }
    }
}

fn read_pid(run_dir: &RunDir) -> anyhow::Result<u32> {
    Ok(read(&run_dir.pid_file())?.trim().parse()?)
}

/// Fails if `old` does not occur, because QEMU would then use the files of Gantry's guest.
fn replace_path(words: &[String], old: &Path, new: &Path) -> anyhow::Result<Vec<String>> {
    let old = old.display().to_string();
    let new = new.display().to_string();
    ensure!(words.iter().any(|word| word.contains(&old)), "{old} is not in {words:?}");
    Ok(words.iter().map(|word| word.replace(&old, &new)).collect())
}
