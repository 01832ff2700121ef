//! The history files of a [`FaultyDisk`].

use std::io;

use parking_lot::MutexGuard;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::dirty_pages::SECTOR_BYTES;
use super::faulty::{DiskState, FaultyDisk};
use super::history_files::HistoryFiles;

/// The prefix of history file names on the disk.
const PREFIX: &str = "history@";

/// A power loss that is scheduled for a future append.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlannedCrash {
    /// Number of appends that succeed first.
    pub(super) n_before: u64,
    /// The seed that decides which sectors reach the disk. With `None`, none of them do.
    pub(super) tear_seed: Option<u64>,
}

/// A handle to the history files, valid until the next power loss.
#[derive(Debug)]
pub(super) struct FaultyFiles {
    disk: FaultyDisk,
    power_cycle: u64,
}

impl FaultyFiles {
    pub(super) fn new(disk: FaultyDisk, power_cycle: u64) -> Self {
        Self { disk, power_cycle }
    }

    fn state(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.disk.state();
        if state.power_cycle == self.power_cycle { Ok(state) } else { Err(power_lost_error()) }
    }
}

fn power_lost_error() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "injected: the power was lost")
}

impl DiskState {
    /// Counts one write, and returns the planned crash if it is due now.
    fn take_due_crash(&mut self) -> Option<PlannedCrash> {
        let plan = self.append_crash.as_mut()?;
        if plan.n_before > 0 {
            plan.n_before -= 1;
            return None;
        }
        self.append_crash.take()
    }

    fn append(&mut self, name: &str, len: u64, bytes: &[u8]) -> io::Result<()> {
        if self.sync_fails {
            return Err(io::Error::other("injected: flush failed"));
        }
        self.use_space(bytes.len())?;
        self.n_appends += 1;
        let crash = self.take_due_crash();
        let file = self.file(name)?;
        file.set_len(len)?;
        match crash {
            None => {
                file.write(len, bytes)?;
                file.sync()
            }
            Some(PlannedCrash { tear_seed, .. }) => {
                if let Some(seed) = tear_seed {
                    let mut rng = StdRng::seed_from_u64(seed);
                    for (i, sector) in bytes.chunks(SECTOR_BYTES).enumerate() {
                        if rng.random_bool(0.5) {
                            file.write(len + (i * SECTOR_BYTES) as u64, sector)?;
                        }
                    }
                    file.sync()?;
                }
                self.cut_power();
                Err(power_lost_error())
            }
        }
    }
}

impl HistoryFiles for FaultyFiles {
    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        let mut state = self.state()?;
        let names: Vec<String> =
            state.names().filter_map(|name| name.strip_prefix(PREFIX)).map(str::to_owned).collect();
        let mut files = Vec::new();
        for name in names {
            let len = state.file(&format!("{PREFIX}{name}"))?.len()?;
            files.push((name, len));
        }
        Ok(files)
    }

    fn read(&self, name: &str, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.state()?.file(&format!("{PREFIX}{name}"))?.read(offset, out)
    }

    fn append(&self, name: &str, len: u64, bytes: &[u8]) -> io::Result<()> {
        self.state()?.append(&format!("{PREFIX}{name}"), len, bytes)
    }

    fn put(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.state()?;
        if state.sync_fails {
            return Err(io::Error::other("injected: flush failed"));
        }
        state.use_space(bytes.len())?;
        if state.take_due_crash().is_some() {
            state.cut_power();
            return Err(power_lost_error());
        }
        let file = state.file(&format!("{PREFIX}{name}"))?;
        file.set_len(bytes.len() as u64)?;
        file.write(0, bytes)?;
        file.sync()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.state()?.remove(&format!("{PREFIX}{name}"))
    }
}
