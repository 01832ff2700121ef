//! The temporary directory of a test, its loopback addresses, and the cleanup of its processes.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use gantry_host::{ProcessIdentity, command_line};
use tempfile::TempDir;

use super::print_uncaptured;
use super::waiting::pause;

/// All daemons use this port, each on its own address.
const PORT: u16 = 1811;

/// How often the cleanup checks for remaining processes: two minutes in total, for busy machines.
const KILL_ATTEMPTS_MAX: u32 = 6000;

/// The number of addresses that this process has allocated.
static N_ADDRESSES: AtomicU32 = AtomicU32::new(0);

/// The number of output files that this process has allocated.
static N_FILES: AtomicU32 = AtomicU32::new(0);

/// The directory of a test. Dropping it kills every process that has its path in an argument.
pub(crate) struct TestDir {
    directory: TempDir,
}

impl TestDir {
    pub(crate) fn new() -> Self {
        // Keep the path short, because the length of socket paths is limited.
        let directory = tempfile::Builder::new().prefix("gt-").tempdir_in("/tmp");
        Self { directory: directory.expect("a temporary directory") }
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn join(&self, name: &str) -> PathBuf {
        self.path().join(name)
    }

    /// Returns an unused file path.
    pub(super) fn fresh_file(&self, stem: &str) -> PathBuf {
        self.join(&format!("{stem}.{}", N_FILES.fetch_add(1, Ordering::Relaxed)))
    }

    /// Allocates an endpoint in 127.0.0.0/8. The address is derived from the PID, so it stays
    /// reserved while this process lives. A free port could be taken by another process.
    #[expect(clippy::unused_self, reason = "only tests with a directory need addresses")]
    pub(crate) fn allocate_address(&self) -> String {
        let pid = std::process::id();
        let index = N_ADDRESSES.fetch_add(1, Ordering::Relaxed);
        assert!(index < 750, "no addresses left");
        let block = 32 + pid / 256 % 64 * 3 + index / 250;
        format!("127.{block}.{}.{}:{PORT}", pid % 256, index % 250 + 1)
    }

    /// Every process that has this directory in its arguments.
    pub(crate) fn processes(&self) -> Vec<ProcessIdentity> {
        let directory = self.path().display().to_string();
        let mut processes = Vec::new();
        for entry in std::fs::read_dir("/proc").expect("/proc").flatten() {
            let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else {
                continue;
            };
            // Read the identity first, so that no signal is sent if the PID is reused afterwards.
            let Ok(Some(identity)) = ProcessIdentity::from_pid(pid) else { continue };
            let args = command_line(pid).ok().flatten().unwrap_or_default();
            if pid != std::process::id() && args.iter().any(|arg| arg.contains(&directory)) {
                processes.push(identity);
            }
        }
        processes
    }
}

impl Drop for TestDir {
    fn drop(&mut self) {
        for _ in 0..KILL_ATTEMPTS_MAX {
            let remaining = self.processes();
            if remaining.is_empty() {
                return;
            }
            for process in remaining {
                if let Err(error) = process.kill() {
                    print_uncaptured(&format!(
                        "process {} could not be killed: {error}",
                        process.pid
                    ));
                }
            }
            pause();
        }
        print_uncaptured(&format!("processes of {} could not be killed", self.path().display()));
    }
}
