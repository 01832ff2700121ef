//! The in-memory disk of a simulated machine, with a crash point before and after each flush.

use std::io;
use std::time::Duration;

use gantry_store::disk::{Disk, FaultyDisk, HistoryFiles};
use redb::{BackendError, StorageBackend};

use super::crash::{CrashSchedule, FlushPhase};
use super::machine::MachineNumber;

/// What a machine's disk is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskUse {
    /// The replicated log.
    Log,
    /// The intent journal.
    Journal,
}

/// One disk of a machine. Clones refer to the same disk.
#[derive(Clone, Debug)]
pub(crate) struct SimDisk {
    pub(crate) machine: MachineNumber,
    pub(crate) used_for: DiskUse,
    pub(crate) inner: FaultyDisk,
    pub(crate) schedule: CrashSchedule,
}

impl Disk for SimDisk {
    fn open_log(&self) -> io::Result<Box<dyn StorageBackend>> {
        Ok(Box::new(SimBackend { disk: self.clone(), inner: self.inner.open_log()? }))
    }

    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.inner.read(name)
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.inner.replace(name, bytes)
    }

    fn open_history(&self) -> io::Result<Box<dyn HistoryFiles>> {
        self.inner.open_history()
    }

    fn free_bytes(&self) -> io::Result<Option<u64>> {
        self.inner.free_bytes()
    }

    fn simulated_sync_delay(&self) -> Duration {
        self.inner.simulated_sync_delay()
    }
}

/// The open log file of a [`SimDisk`].
#[derive(Debug)]
struct SimBackend {
    disk: SimDisk,
    inner: Box<dyn StorageBackend>,
}

impl StorageBackend for SimBackend {
    fn len(&self) -> Result<u64, BackendError> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.inner.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.inner.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let SimDisk { machine, used_for, schedule, .. } = &self.disk;
        schedule.pass_flush_point(*machine, *used_for, FlushPhase::Before);
        // This fails if the crash point above has cut the power.
        let synced = self.inner.sync_data();
        if synced.is_ok() {
            schedule.pass_flush_point(*machine, *used_for, FlushPhase::After);
        }
        synced
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.inner.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.inner.close()
    }
}
