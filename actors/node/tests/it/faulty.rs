//! An in-memory disk that can be full, fail to flush, and lose unflushed data.

use std::path::PathBuf;
use std::sync::Arc;

use gantry_node::journal::Medium;
use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

#[derive(Debug, Default)]
struct DiskState {
    /// What survives a power cut.
    flushed: Vec<u8>,
    /// What reads return.
    current: Vec<u8>,
    bytes_max: Option<u64>,
    sync_fails: bool,
}

/// Clones share the contents, so the data survives reopening.
#[derive(Clone, Debug, Default)]
pub(crate) struct FaultyDisk(Arc<Mutex<DiskState>>);

impl FaultyDisk {
    pub(crate) fn medium(&self) -> Medium {
        let disk = self.clone();
        Medium::Backend(
            PathBuf::from("/simulated/agent.redb"),
            Arc::new(move || Box::new(disk.clone())),
        )
    }

    /// Discards everything that was not flushed.
    pub(crate) fn cut_power(&self) {
        let mut state = self.0.lock();
        state.current = state.flushed.clone();
    }

    /// Makes the disk refuse to grow beyond its current size; `false` lifts the limit.
    pub(crate) fn set_full(&self, full: bool) {
        let mut state = self.0.lock();
        state.bytes_max = full.then_some(state.current.len() as u64);
    }

    pub(crate) fn fail_sync(&self, fails: bool) {
        self.0.lock().sync_fails = fails;
    }
}

impl StorageBackend for FaultyDisk {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.lock().current.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let state = self.0.lock();
        let from = offset as usize;
        let bytes = state.current.get(from..from + out.len());
        out.copy_from_slice(bytes.ok_or(std::io::Error::from(std::io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut state = self.0.lock();
        if state.bytes_max.is_some_and(|max| len > max) {
            return Err(std::io::Error::from(std::io::ErrorKind::StorageFull).into());
        }
        state.current.resize(len as usize, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut state = self.0.lock();
        if state.sync_fails {
            return Err(std::io::Error::other("simulated: the disk is gone").into());
        }
        state.flushed = state.current.clone();
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut state = self.0.lock();
        let end = offset as usize + data.len();
        state
            .current
            .get_mut(offset as usize..end)
            .ok_or(std::io::Error::from(std::io::ErrorKind::UnexpectedEof))?
            .copy_from_slice(data);
        Ok(())
    }
}
