//! Files of patches. Each record has its length and CRC-32, little-endian, and then some patches.
//!
//! A *redo log* leads to the next recovery point, and is complete before any of it is applied. An
//! *undo log* leads back to the present point, and has the old content of each block before that is
//! overwritten. Replaying either can be interrupted and repeated.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use gantry_host::fs::{durable, sparse};

use super::{Patch, ReplicaDisks};

const HEADER_BYTES: usize = 8;

/// A log that is being written. It is locked until this is dropped.
pub struct PatchLog {
    file: File,
    length: u64,
}

impl PatchLog {
    /// Creates an empty log. It is always a new file, because an earlier attempt may still be
    /// writing to the old one.
    ///
    /// # Errors
    /// The error of the file system.
    pub fn create(path: &Path) -> io::Result<Self> {
        durable::remove(path)?;
        let file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        file.lock()?;
        durable::sync_parent(path)?;
        Ok(Self { file, length: 0 })
    }

    /// Appends the patches of at most one window.
    ///
    /// # Errors
    /// `StorageFull` if the file system is nearly full, or its error.
    pub fn append(&mut self, patches: &[Patch]) -> io::Result<()> {
        sparse::check_reserve(&self.file)?;
        let record = gantry_wire::encode(patches).map_err(io::Error::other)?;
        let header = [record.len() as u32, crc32fast::hash(&record)].map(u32::to_le_bytes);
        self.file.write_all(header.as_flattened())?;
        self.file.write_all(&record)?;
        self.length += (HEADER_BYTES + record.len()) as u64;
        Ok(())
    }

    /// Makes the log durable, and returns its length in bytes.
    ///
    /// # Errors
    /// If a write has failed.
    pub fn flush(&self) -> io::Result<u64> {
        self.file.sync_data().map(|()| self.length)
    }
}

/// Returns the next record, or `None` if there is no intact one.
fn read_record(log: &mut impl Read) -> io::Result<Option<Vec<u8>>> {
    let mut header = Vec::new();
    log.by_ref().take(HEADER_BYTES as u64).read_to_end(&mut header)?;
    let &[length, checksum] = header.as_chunks().0 else { return Ok(None) };
    let length = (u32::from_le_bytes(length) as usize).min(gantry_wire::FRAME_BYTES_MAX);
    let mut record = Vec::with_capacity(length);
    log.take(length as u64).read_to_end(&mut record)?;
    let is_intact = length > 0 && crc32fast::hash(&record) == u32::from_le_bytes(checksum);
    Ok(is_intact.then_some(record))
}

/// Applies the intact records at the start of a log, and returns their length.
fn replay(log: &File, disks: &ReplicaDisks) -> io::Result<u64> {
    let mut log = BufReader::new(log);
    let mut length = 0;
    while let Some(record) = read_record(&mut log)? {
        let mut patches: Vec<Patch> = gantry_wire::decode(&record).map_err(io::Error::other)?;
        // The instance may have lost a disk since.
        patches.retain(|patch| disks.length(patch.disk).is_some());
        disks.apply(&patches)?;
        length += (HEADER_BYTES + record.len()) as u64;
        gantry_host::stall::report_progress();
    }
    disks.flush().map(|()| length)
}

/// Applies a redo log of `length` bytes, and empties it. The empty file shows that it was applied.
///
/// # Errors
/// `InvalidData` if the log is missing or damaged, or the error of a disk.
pub fn replay_redo_log(path: &Path, length: u64, disks: &ReplicaDisks) -> io::Result<()> {
    let damaged =
        |how| io::Error::new(ErrorKind::InvalidData, format!("{} is {how}", path.display()));
    let log = match File::options().read(true).write(true).open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Err(damaged("missing")),
        opened => opened?,
    };
    if log.metadata()?.len() == 0 {
        return Ok(());
    }
    if replay(&log, disks)? != length {
        return Err(damaged("damaged"));
    }
    log.set_len(0).and_then(|()| log.sync_all())
}

/// Applies and removes an undo log, if there is one. It first waits for the log's writer to end. A
/// torn last record is normal: its blocks were not overwritten yet.
///
/// # Errors
/// The error of the log or of a disk.
pub fn replay_undo_log(path: &Path, disks: &ReplicaDisks) -> io::Result<()> {
    let log = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    log.lock()?;
    replay(&log, disks)?;
    durable::remove(path)
}

#[cfg(test)]
mod fuzz {
    use super::*;

    #[test]
    fn any_record_lies_within_its_log() {
        bolero::check!().for_each(|bytes: &[u8]| {
            let record = read_record(&mut &*bytes).expect("a slice can be read");
            assert!(record.is_none_or(|record| HEADER_BYTES + record.len() <= bytes.len()));
        });
    }
}
