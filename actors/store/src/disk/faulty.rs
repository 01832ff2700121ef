//! A disk with fault injection, for simulated nodes and tests.
//!
//! Its content is kept outside the store, so it survives a crash of the store. It tracks which
//! writes were flushed, and a power loss drops or tears the others. Handles opened before a power
//! loss return errors afterwards, because the process that held them would no longer exist.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redb::{BackendError, StorageBackend};

use super::dirty_pages::{DirtyPages, PAGE_BYTES, Page, SECTOR_BYTES};
use super::faulty_files::{FaultyFiles, PlannedCrash};
use super::{Disk, HistoryFiles};

/// Where the flushed bytes are stored.
#[derive(Debug)]
pub enum Medium {
    Memory,
    /// Files in a directory.
    Files(PathBuf),
}

/// A disk with fault injection. Clones refer to the same disk.
#[derive(Clone, Debug)]
pub struct FaultyDisk {
    state: Arc<Mutex<DiskState>>,
}

#[derive(Debug)]
pub(super) struct DiskState {
    files: BTreeMap<String, FlushedFile>,
    medium: Medium,
    /// Incremented at each power loss and each opening of the log, which invalidates older handles.
    pub(super) power_cycle: u64,
    /// Unflushed writes of the open log.
    dirty: DirtyPages,
    /// Length of the open log, including unflushed changes.
    log_len: u64,
    /// Length of the valid part of the flushed log. The rest has an unflushed truncation.
    valid_len: u64,
    space_bytes: Option<u64>,
    pub(super) sync_fails: bool,
    sync_duration: Duration,
    n_syncs: u64,
    /// Number of appends to history files.
    pub(super) n_appends: u64,
    pub(super) append_crash: Option<PlannedCrash>,
}

#[derive(Debug)]
pub(super) enum FlushedFile {
    Memory(Vec<u8>),
    File(File),
}

const LOG: &str = "log";

impl FaultyDisk {
    /// Creates an empty disk without faults.
    ///
    /// # Errors
    /// The I/O error if the directory of [`Medium::Files`] cannot be created.
    pub fn new(medium: Medium) -> io::Result<Self> {
        if let Medium::Files(dir) = &medium {
            std::fs::create_dir_all(dir)?;
        }
        let state = DiskState {
            files: BTreeMap::new(),
            medium,
            power_cycle: 0,
            dirty: DirtyPages::default(),
            log_len: 0,
            valid_len: 0,
            space_bytes: None,
            sync_fails: false,
            sync_duration: Duration::ZERO,
            n_syncs: 0,
            n_appends: 0,
            append_crash: None,
        };
        Ok(Self { state: Arc::new(Mutex::new(state)) })
    }

    /// Creates an empty disk in memory.
    #[must_use]
    pub fn in_memory() -> Self {
        Self::new(Medium::Memory).expect("memory needs no directory")
    }

    /// Returns a copy of the flushed content of an in-memory disk.
    #[must_use]
    pub fn backup(&self) -> Self {
        let in_memory = |(name, file): (&String, &FlushedFile)| match file {
            FlushedFile::Memory(bytes) => Some((name.clone(), FlushedFile::Memory(bytes.clone()))),
            FlushedFile::File(_) => None,
        };
        let copy = Self::in_memory();
        copy.state().files = self.state().files.iter().filter_map(in_memory).collect();
        copy.lose_power(None).expect("memory needs no file");
        copy
    }

    /// Removes all files and invalidates the open handles. Injected faults remain.
    ///
    /// # Errors
    /// The I/O error if the underlying medium fails.
    pub fn erase(&self) -> io::Result<()> {
        let mut state = self.state();
        drop(state.cut_power());
        let names: Vec<String> = state.names().map(str::to_owned).collect();
        names.iter().try_for_each(|name| state.remove(name))
    }

    /// Makes the disk full after `bytes` more bytes have been written; `None` removes the limit.
    /// Overwrites count too, as on a copy-on-write file system.
    pub fn fill_up(&self, bytes: Option<u64>) {
        self.state().space_bytes = bytes;
    }

    /// Sets whether flushes fail.
    pub fn fail_syncs(&self, fail: bool) {
        self.state().sync_fails = fail;
    }

    /// Sets how long a flush takes on the runtime's clock.
    pub fn set_sync_delay(&self, duration: Duration) {
        self.state().sync_duration = duration;
    }

    /// Returns the number of log flushes so far.
    #[must_use]
    pub fn n_syncs(&self) -> u64 {
        self.state().n_syncs
    }

    /// Simulates a power loss, which drops all unflushed writes. With `tear_seed` they are torn
    /// instead: the seed decides for each unflushed sector whether it reaches the disk.
    ///
    /// # Errors
    /// The I/O error if the underlying medium fails.
    pub fn lose_power(&self, tear_seed: Option<u64>) -> io::Result<()> {
        let mut state = self.state();
        let dirty = state.cut_power();
        if let Some(seed) = tear_seed {
            state.tear(dirty, seed)?;
        }
        Ok(())
    }

    /// Schedules a power loss during a history append, after `n_before` successful ones. The append
    /// is torn as described for [`FaultyDisk::lose_power`].
    pub fn crash_at_append(&self, n_before: u64, tear_seed: Option<u64>) {
        self.state().append_crash = Some(PlannedCrash { n_before, tear_seed });
    }

    /// Returns the number of history appends so far.
    #[must_use]
    pub fn n_appends(&self) -> u64 {
        self.state().n_appends
    }

    /// Flips one bit of a file other than the log.
    ///
    /// # Errors
    /// `UnexpectedEof` if `offset` is beyond the end, or the I/O error if the medium fails.
    pub fn flip_bit_in_file(&self, name: &str, offset: u64, bit: u8) -> io::Result<()> {
        self.state().flip_bit(name, offset, bit)
    }

    /// Returns the names and sizes of all files, sorted by name.
    ///
    /// # Errors
    /// The I/O error if the medium fails.
    pub fn files(&self) -> io::Result<Vec<(String, u64)>> {
        let mut state = self.state();
        let names: Vec<String> = state.names().map(str::to_owned).collect();
        names
            .into_iter()
            .map(|name| {
                let len = state.file(&name)?.len()?;
                Ok((name, len))
            })
            .collect()
    }

    /// Flips one bit of the flushed log.
    ///
    /// # Errors
    /// `UnexpectedEof` if `offset` is beyond the end, or the I/O error if the medium fails.
    pub fn flip_bit(&self, offset: u64, bit: u8) -> io::Result<()> {
        self.state().flip_bit(LOG, offset, bit)
    }

    /// Returns the offsets of all occurrences of `needle` in the flushed log.
    ///
    /// # Errors
    /// The I/O error if the medium fails.
    pub fn find(&self, needle: &[u8]) -> io::Result<Vec<u64>> {
        let mut state = self.state();
        let file = state.file(LOG)?;
        let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
        file.read(0, &mut bytes)?;
        let found = bytes.windows(needle.len()).enumerate().filter(|(_, part)| *part == needle);
        Ok(found.map(|(at, _)| at as u64).collect())
    }

    pub(super) fn state(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock()
    }
}

impl DiskState {
    pub(super) fn file(&mut self, name: &str) -> io::Result<&mut FlushedFile> {
        if !self.files.contains_key(name) {
            let file = match &self.medium {
                Medium::Memory => FlushedFile::Memory(Vec::new()),
                Medium::Files(dir) => FlushedFile::File(open(&dir.join(name))?),
            };
            self.files.insert(name.to_owned(), file);
        }
        self.files.get_mut(name).ok_or_else(|| io::Error::other("the file was just inserted"))
    }

    /// Invalidates all open handles and returns the unflushed pages.
    pub(super) fn cut_power(&mut self) -> BTreeMap<u64, Page> {
        self.power_cycle += 1;
        self.dirty.take()
    }

    /// Returns the file names in sorted order.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.files.keys().map(String::as_str)
    }

    pub(super) fn remove(&mut self, name: &str) -> io::Result<()> {
        if let (Some(_), Medium::Files(dir)) = (self.files.remove(name), &self.medium) {
            std::fs::remove_file(dir.join(name))?;
        }
        Ok(())
    }

    fn flushed_page(&mut self, number: u64) -> io::Result<Page> {
        let valid = self.valid_len;
        let file = self.file(LOG)?;
        let mut page: Page = Box::new([0; PAGE_BYTES as usize]);
        let start = number * PAGE_BYTES;
        let n_bytes = valid.min(file.len()?).saturating_sub(start).min(PAGE_BYTES) as usize;
        file.read(start, &mut page[..n_bytes])?;
        Ok(page)
    }

    pub(super) fn use_space(&mut self, n_bytes: usize) -> io::Result<()> {
        if let Some(space) = &mut self.space_bytes {
            *space = space.checked_sub(n_bytes as u64).ok_or(io::ErrorKind::StorageFull)?;
        }
        Ok(())
    }

    fn flip_bit(&mut self, name: &str, offset: u64, bit: u8) -> io::Result<()> {
        let file = self.file(name)?;
        let mut byte = [0];
        file.read(offset, &mut byte)?;
        byte[0] ^= 1 << (bit % 8);
        file.write(offset, &byte)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.n_syncs += 1;
        if self.sync_fails {
            return Err(io::Error::other("injected: flush failed"));
        }
        let len = self.log_len;
        let valid = self.valid_len;
        let dirty = self.dirty.take();
        self.valid_len = len;
        let file = self.file(LOG)?;
        // Truncate first, so that a region that was truncated and extended again is zeroed.
        file.set_len(valid)?;
        file.set_len(len)?;
        for (number, page) in dirty {
            let start = number * PAGE_BYTES;
            let n_bytes = len.saturating_sub(start).min(PAGE_BYTES) as usize;
            file.write(start, &page[..n_bytes])?;
        }
        file.sync()
    }

    fn tear(&mut self, dirty: BTreeMap<u64, Page>, seed: u64) -> io::Result<()> {
        let mut rng = StdRng::seed_from_u64(seed);
        let len = self.log_len;
        let file = self.file(LOG)?;
        // The new length reaches the disk before any data written beyond the old length.
        if file.len()? < len {
            file.set_len(len)?;
        }
        for (number, page) in dirty {
            for (i, sector) in page.chunks(SECTOR_BYTES).enumerate() {
                let start = number * PAGE_BYTES + (i * SECTOR_BYTES) as u64;
                let n_bytes = len.saturating_sub(start).min(SECTOR_BYTES as u64) as usize;
                if rng.random_bool(0.5) {
                    file.write(start, &sector[..n_bytes])?;
                }
            }
        }
        file.sync()
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)
}

impl FlushedFile {
    pub(super) fn len(&self) -> io::Result<u64> {
        match self {
            Self::Memory(bytes) => Ok(bytes.len() as u64),
            Self::File(file) => Ok(file.metadata()?.len()),
        }
    }

    pub(super) fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        match self {
            Self::Memory(bytes) => {
                let start = usize::try_from(offset).map_err(io::Error::other)?;
                let found =
                    bytes.get(start..start + out.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
                out.copy_from_slice(found);
                Ok(())
            }
            Self::File(file) => file.read_exact_at(out, offset),
        }
    }

    pub(super) fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        match self {
            Self::Memory(bytes) => {
                let start = usize::try_from(offset).map_err(io::Error::other)?;
                let end = start + data.len();
                if bytes.len() < end {
                    bytes.resize(end, 0);
                }
                bytes[start..end].copy_from_slice(data);
                Ok(())
            }
            Self::File(file) => file.write_all_at(data, offset),
        }
    }

    pub(super) fn set_len(&mut self, len: u64) -> io::Result<()> {
        match self {
            Self::Memory(bytes) => {
                let len = usize::try_from(len).map_err(io::Error::other)?;
                // In a debug build, `resize` would take 6 % of the time of simulated clusters.
                bytes.truncate(len);
                bytes.extend_from_slice(&vec![0; len - bytes.len()]);
                Ok(())
            }
            Self::File(file) => file.set_len(len),
        }
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        match self {
            Self::Memory(_) => Ok(()),
            Self::File(file) => file.sync_data(),
        }
    }
}

impl Disk for FaultyDisk {
    fn open_log(&self) -> io::Result<Box<dyn StorageBackend>> {
        let mut state = self.state();
        state.power_cycle += 1;
        state.dirty = DirtyPages::default();
        state.log_len = state.file(LOG)?.len()?;
        state.valid_len = state.log_len;
        let power_cycle = state.power_cycle;
        Ok(Box::new(FaultyBackend { disk: self.clone(), power_cycle }))
    }

    fn open_history(&self) -> io::Result<Box<dyn HistoryFiles>> {
        let power_cycle = self.state().power_cycle;
        Ok(Box::new(FaultyFiles::new(self.clone(), power_cycle)))
    }

    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let mut state = self.state();
        let file = state.file(name)?;
        let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
        file.read(0, &mut bytes)?;
        Ok((!bytes.is_empty()).then_some(bytes))
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.state();
        if state.sync_fails {
            return Err(io::Error::other("injected: flush failed"));
        }
        state.use_space(bytes.len())?;
        let file = state.file(name)?;
        file.set_len(bytes.len() as u64)?;
        file.write(0, bytes)?;
        file.sync()
    }

    fn free_bytes(&self) -> io::Result<Option<u64>> {
        Ok(self.state().space_bytes)
    }

    fn simulated_sync_delay(&self) -> Duration {
        self.state().sync_duration
    }
}

/// A handle to the log of a [`FaultyDisk`], valid until the next power loss.
#[derive(Debug)]
pub struct FaultyBackend {
    disk: FaultyDisk,
    power_cycle: u64,
}

impl FaultyBackend {
    fn state(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.disk.state();
        if state.power_cycle == self.power_cycle {
            Ok(state)
        } else {
            Err(io::Error::new(io::ErrorKind::NotConnected, "injected: the power was lost"))
        }
    }
}

impl StorageBackend for FaultyBackend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.state()?.log_len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let mut state = self.state()?;
        if offset + out.len() as u64 > state.log_len {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        let dirty = std::mem::take(&mut state.dirty);
        let result = dirty.read(offset, out, |number| state.flushed_page(number));
        state.dirty = dirty;
        Ok(result?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut state = self.state()?;
        if len < state.log_len {
            state.dirty.truncate(len);
            state.valid_len = state.valid_len.min(len);
        }
        state.log_len = len;
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.state()?.flush()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut state = self.state()?;
        state.use_space(data.len())?;
        let mut dirty = std::mem::take(&mut state.dirty);
        let result = dirty.write(offset, data, |number| state.flushed_page(number));
        state.dirty = dirty;
        Ok(result?)
    }
}
