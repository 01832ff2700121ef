//! Handles an unexpected stop of the Raft log.
//!
//! A temporary disk failure must not cost the cluster a voter, so the daemon waits until the disk
//! is writable again and then restarts the node. It reserves disk space in advance, so that an
//! operator can still remove whatever has filled the disk. If the log stopped because of a bug, the
//! process exits. A log that was stopped on purpose stays stopped.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use gantry_host::fs::durable::preallocate;
use gantry_host::{Blocking, DiskSpace, Pool, run_blocking};
use gantry_store::{Store, StoreStopReason};
use gantry_wire::ErrorChain;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::state_dir::{NodeFile, StateDir};

/// Reserved disk space, enough for a thousand jobs. Less would be used up before an operator
/// reacts; more would waste space.
const RESERVE_BYTES: u64 = 4 * 1024 * 1024;

/// Size of the test write before the log is reopened; more than opening the log writes.
const PROBE_BYTES: usize = 256 * 1024;

/// Interval between test writes. A shorter one stresses a failing disk; a longer one leaves the
/// cluster without this voter for longer.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// How often the reserve is checked and, if it is missing, allocated.
const RESERVE_INTERVAL: Duration = Duration::from_secs(60);

/// If the log fails within this time after the start, the restart is delayed to avoid a tight loop.
const STABLE_UPTIME: Duration = Duration::from_secs(30);

/// The restart delay after such an early failure.
const RESTART_DELAY: Duration = Duration::from_secs(3);

/// Reserved space on the log's disk.
#[derive(Clone)]
struct Reserve {
    file: PathBuf,
    probe_file: PathBuf,
}

impl Reserve {
    fn in_dir(log: &Path) -> Self {
        Self { file: log.join("reserve"), probe_file: log.join("probe") }
    }

    /// Allocates the reserve if it is missing. Requires twice its size in free space.
    fn allocate(&self) -> io::Result<()> {
        // A crash may have left the file empty, so check its size.
        if self.file.metadata().is_ok_and(|file| file.len() >= RESERVE_BYTES) {
            return Ok(());
        }
        let dir = self.file.parent().unwrap_or(&self.file);
        let space = DiskSpace::measure(dir).map_err(io::Error::other)?;
        if space.free_bytes < 2 * RESERVE_BYTES {
            return Err(ErrorKind::StorageFull.into());
        }
        let result = File::create(&self.file).and_then(|mut file| {
            preallocate(&mut file, RESERVE_BYTES)?;
            file.sync_all()
        });
        result.inspect_err(|_| drop(std::fs::remove_file(&self.file)))
    }

    /// Frees the reserve and tests whether the disk is writable.
    fn release(&self) -> io::Result<()> {
        match std::fs::remove_file(&self.file) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut options = OpenOptions::new();
        let opened = options.write(true).create(true).truncate(true).open(&self.probe_file);
        let written = opened.and_then(|mut file| {
            file.write_all(&[0x5a; PROBE_BYTES])?;
            file.sync_all()
        });
        let removed = std::fs::remove_file(&self.probe_file);
        written.and(removed)
    }
}

async fn run_on_pool(work: impl FnOnce() -> io::Result<()> + Send + 'static) -> io::Result<()> {
    let pool: &dyn Blocking = &Pool;
    run_blocking(pool, work).await.map_err(io::Error::other)?
}

/// Monitors the log. Sets `restart` when the node must restart, and `failed` when the process must
/// exit.
pub(crate) async fn monitor_log(
    store: Store,
    state_dir: StateDir,
    restart: watch::Sender<bool>,
    failed: watch::Sender<bool>,
) {
    let reserve = Reserve::in_dir(&state_dir.log_dir());
    let started_at = Instant::now();
    let reason = tokio::select! {
        biased;
        end = store.wait_until_stopped() => match end {
            StoreStopReason::Disk(reason) => reason,
            StoreStopReason::Outdated => return restart_without_log(&state_dir, &restart),
            StoreStopReason::Deliberate => return,
            StoreStopReason::Bug => {
                tracing::error!("the log has stopped because of an internal error");
                failed.send_replace(true);
                return;
            }
        },
        () = maintain_reserve(&reserve) => return,
    };
    tracing::error!(reason, "the disk of the log has failed; retrying until it works again");
    if started_at.elapsed() < STABLE_UPTIME {
        tokio::time::sleep(RESTART_DELAY).await;
    }
    loop {
        let reserve = reserve.clone();
        match run_on_pool(move || reserve.release()).await {
            Ok(()) => break,
            Err(error) => tracing::debug!(%error, "the disk of the log is still not writable"),
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
    tracing::warn!("the disk of the log can be written again; the daemon restarts");
    restart.send_replace(true);
}

/// Restarts the node without its outdated log. The new master may make this node a Raft member
/// again, and would then mistake the old log for the current one.
fn restart_without_log(state_dir: &StateDir, restart: &watch::Sender<bool>) {
    tracing::warn!("the cluster was recovered without this node's log; moving it aside");
    let saved = state_dir.load_node().and_then(|file| match file {
        Some(file) => {
            state_dir.save_node(&NodeFile { holds_log: false, log_in_use: false, ..file })
        }
        None => Ok(()),
    });
    match saved {
        Ok(()) => drop(restart.send_replace(true)),
        Err(error) => {
            let error = ErrorChain(&error);
            tracing::error!(%error, "the outdated log cannot be moved aside");
        }
    }
}

/// Maintains the reserve. Never returns.
async fn maintain_reserve(reserve: &Reserve) {
    let mut has_warned = false;
    loop {
        let task_reserve = reserve.clone();
        match run_on_pool(move || task_reserve.allocate()).await {
            Ok(()) => has_warned = false,
            Err(error) if !has_warned => {
                let dir = reserve.file.display();
                let error = ErrorChain(&error);
                tracing::warn!(%dir, %error, "the disk of the log is almost full: free some space");
                has_warned = true;
            }
            Err(_) => {}
        }
        tokio::time::sleep(RESERVE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_can_be_allocated_and_released_repeatedly() {
        let dir = tempfile::tempdir().expect("tempdir");
        let reserve = Reserve::in_dir(dir.path());
        let before = DiskSpace::measure(dir.path()).expect("measured").free_bytes;
        assert!(before > 2 * RESERVE_BYTES, "this test needs free space");
        for _ in 0..2 {
            reserve.allocate().expect("enough free space");
            let size = std::fs::metadata(&reserve.file).expect("exists").len();
            assert_eq!(size, RESERVE_BYTES);
        }
        for _ in 0..2 {
            reserve.release().expect("the disk is writable");
            assert_eq!(std::fs::read_dir(dir.path()).expect("lists").count(), 0);
        }
    }
}
