//! The snapshot file. A store keeps only its latest snapshot.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use gantry_engine::state::ClusterState;
use gantry_model::levels::Levels;
use parking_lot::Mutex;

use super::{Disk, DiskError, snapshot_codec};
use crate::config::SNAPSHOT_BYTES_MAX;
use crate::formats::{LogIdRepr, SnapshotHeader};

const SNAPSHOT_FILE: &str = "state.snapshot";

/// Free space that a snapshot must leave for the log. With less, a snapshot could fill the disk and
/// stop the store; with more, harmless snapshots would be postponed.
const SPARE_BYTES: u64 = 1024 * 1024;

/// A writer that only counts bytes.
struct ByteCounter(u64);

impl io::Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The file that holds the newest snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotFile {
    disk: Arc<dyn Disk>,
    /// The last entry in the stored snapshot. Locked while the file is replaced, so that a slow
    /// build cannot overwrite a newer snapshot that a leader has sent in the meantime.
    last_stored: Mutex<Option<LogIdRepr>>,
}

impl SnapshotFile {
    /// Opens the file, and decodes and verifies the stored snapshot if there is one.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        levels: Levels,
    ) -> Result<(Self, Option<SnapshotHeader>), DiskError> {
        let file = Self { disk, last_stored: Mutex::new(None) };
        let Some(bytes) = file.read_bytes()? else { return Ok((file, None)) };
        let head = snapshot_codec::decode(&bytes, levels)?;
        *file.lock() = Some(head.last);
        Ok((file, Some(head)))
    }

    /// Stores a snapshot unless the stored one is newer. Returns whether it was written.
    pub(crate) fn save(&self, last: LogIdRepr, bytes: &[u8]) -> Result<bool, DiskError> {
        let mut stored = self.lock();
        if stored.is_some_and(|stored| stored > last) {
            return Ok(false);
        }
        self.disk
            .replace(SNAPSHOT_FILE, bytes)
            .map_err(|e| DiskError::io("replace", SNAPSHOT_FILE, e))?;
        *stored = Some(last);
        Ok(true)
    }

    /// Whether a snapshot of this state fits on the disk and leaves enough free space for the log.
    pub(crate) fn has_space_for(&self, state: &ClusterState) -> io::Result<bool> {
        let free = self.disk.free_bytes()?.filter(|free| *free < SNAPSHOT_BYTES_MAX);
        let Some(free) = free else { return Ok(true) };
        let mut size = ByteCounter(0);
        state.encode_to(&mut size).map_err(io::Error::other)?;
        Ok(size.0 + SPARE_BYTES <= free)
    }

    /// Reads the stored snapshot without decoding it.
    pub(crate) fn read_bytes(&self) -> Result<Option<Bytes>, DiskError> {
        let read = self.disk.read(SNAPSHOT_FILE);
        Ok(read.map_err(|e| DiskError::io("read", SNAPSHOT_FILE, e))?.map(Bytes::from))
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Option<LogIdRepr>> {
        self.last_stored.lock()
    }
}
