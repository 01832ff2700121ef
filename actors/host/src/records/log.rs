//! The log file of a record store: a sequence of frames, appended by the holder of the lock.
//!
//! ```text
//! frame   = length of the body (u32 LE)   checksum of the body (u64 LE)   body
//! body    = change …
//! change  = length of the name (u16 LE)  name  0 | 1 length (u32 LE) bytes
//! ```
//!
//! A killed writer leaves at most one torn frame at the end. That frame was never acknowledged, so
//! the next writer truncates it. A frame with a valid checksum but an invalid body is an error.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use crate::fs::durable;

/// The name of the log file. It is not a valid record name.
const NAME: &str = ".records";

/// The temporary name of the file during compaction.
const TEMPORARY_NAME: &str = ".records.new";

/// The size of a frame header: length and checksum.
const HEADER_BYTES: usize = 12;

/// The minimum file size for compaction. It avoids rewriting a small store again and again.
const COMPACT_BYTES_MIN: u64 = 1024 * 1024;

/// A file is compacted when it exceeds this multiple of its live data. A lower value rewrites more
/// often; a higher one makes a new process read more.
const WASTE_FACTOR: u64 = 4;

/// A file is checked for compaction again once it has grown by `size / GROWTH_DIVISOR`. The check
/// visits all records and blocks every access, so it must be rare for a large store.
const GROWTH_DIVISOR: u64 = 4;

/// A change to one record. `bytes` is `None` if the record was removed.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) name: String,
    pub(super) bytes: Option<Vec<u8>>,
}

/// The open log file, and how much of it this process has read.
#[derive(Debug)]
pub(super) struct LogFile {
    file: File,
    inode: u64,
    /// All frames before this offset are applied in memory.
    read_bytes: u64,
    /// The file size at which to check for compaction next.
    next_check_bytes: u64,
}

impl LogFile {
    /// Brings `records` up to date with the file. The caller must hold the lock.
    pub(super) fn catch_up(
        directory: &Path,
        open_log: Option<Self>,
        records: &mut BTreeMap<String, Vec<u8>>,
    ) -> io::Result<Self> {
        let path = directory.join(NAME);
        let current_inode = match std::fs::metadata(&path) {
            Ok(metadata) => Some(metadata.ino()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let mut log = match (open_log, current_inode) {
            (Some(open_log), Some(inode)) if open_log.inode == inode => open_log,
            (_, Some(_)) => {
                records.clear();
                Self::from_file(OpenOptions::new().read(true).write(true).open(&path)?)?
            }
            (_, None) => {
                *records = read_legacy_format(directory)?;
                return Self::compact(directory, records);
            }
        };
        log.read_new_frames(&path, records)?;
        Ok(log)
    }

    fn from_file(file: File) -> io::Result<Self> {
        let inode = file.metadata()?.ino();
        Ok(Self { file, inode, read_bytes: 0, next_check_bytes: COMPACT_BYTES_MIN })
    }

    /// Compacts the log: replaces the file with one that contains only the live records.
    pub(super) fn compact(
        directory: &Path,
        records: &BTreeMap<String, Vec<u8>>,
    ) -> io::Result<Self> {
        let path = directory.join(TEMPORARY_NAME);
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create(true).truncate(true).open(&path)?;
        let mut log = Self::from_file(file)?;
        let changes: Vec<Change> = records
            .iter()
            .map(|(name, bytes)| Change { name: name.clone(), bytes: Some(bytes.clone()) })
            .collect();
        log.append(&changes)?;
        std::fs::rename(&path, directory.join(NAME))?;
        Ok(log)
    }

    /// Applies the frames that others have appended, and truncates a torn frame at the end.
    fn read_new_frames(
        &mut self,
        path: &Path,
        records: &mut BTreeMap<String, Vec<u8>>,
    ) -> io::Result<()> {
        let length = self.file.metadata()?.len();
        if length <= self.read_bytes {
            return Ok(());
        }
        let new_bytes = usize::try_from(length - self.read_bytes).map_err(io::Error::other)?;
        let mut new = vec![0; new_bytes];
        self.file.read_exact_at(&mut new, self.read_bytes)?;
        let mut rest = new.as_slice();
        while let Some((body, after)) = next_frame(rest) {
            apply(body, records).ok_or_else(|| damage_error(path, self.read_bytes))?;
            self.read_bytes += (rest.len() - after.len()) as u64;
            rest = after;
        }
        if !rest.is_empty() {
            tracing::info!(
                n_bytes = rest.len(),
                "truncated an incomplete change of a record store"
            );
            self.file.set_len(self.read_bytes)?;
        }
        Ok(())
    }

    /// Appends one frame.
    pub(super) fn append(&mut self, changes: &[Change]) -> io::Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        let mut frame = vec![0; HEADER_BYTES];
        for Change { name, bytes } in changes {
            frame.extend(u16::try_from(name.len()).map_err(io::Error::other)?.to_le_bytes());
            frame.extend(name.as_bytes());
            match bytes {
                None => frame.push(0),
                Some(bytes) => {
                    frame.push(1);
                    frame.extend(
                        u32::try_from(bytes.len()).map_err(io::Error::other)?.to_le_bytes(),
                    );
                    frame.extend(bytes);
                }
            }
        }
        let body = &frame[HEADER_BYTES..];
        let length = u32::try_from(body.len()).map_err(io::Error::other)?;
        let sum = checksum(body);
        frame[..4].copy_from_slice(&length.to_le_bytes());
        frame[4..HEADER_BYTES].copy_from_slice(&sum.to_le_bytes());
        self.file.write_all_at(&frame, self.read_bytes)?;
        self.read_bytes += frame.len() as u64;
        Ok(())
    }

    /// Whether most of the file is obsolete. Returns false until the file is due for a check.
    pub(super) fn needs_compaction(&mut self, records: &BTreeMap<String, Vec<u8>>) -> bool {
        if self.read_bytes < self.next_check_bytes {
            return false;
        }
        self.next_check_bytes = self.read_bytes + self.read_bytes / GROWTH_DIVISOR;
        let live: usize = records.iter().map(|(name, bytes)| name.len() + bytes.len()).sum();
        self.read_bytes > WASTE_FACTOR * live as u64
    }
}

/// Takes `n` bytes off the front.
fn take<'a>(rest: &mut &'a [u8], n: usize) -> Option<&'a [u8]> {
    let (taken, after) = rest.split_at_checked(n)?;
    *rest = after;
    Some(taken)
}

/// The body of the next frame and the bytes after it; `None` if the frame is torn.
fn next_frame(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = bytes;
    let length = u32::from_le_bytes(take(&mut rest, 4)?.try_into().ok()?);
    let sum = u64::from_le_bytes(take(&mut rest, 8)?.try_into().ok()?);
    let body = take(&mut rest, length as usize)?;
    (checksum(body) == sum).then_some((body, rest))
}

/// Applies the changes in a frame body; `None` if the body is malformed.
fn apply(body: &[u8], records: &mut BTreeMap<String, Vec<u8>>) -> Option<()> {
    let mut rest = body;
    while !rest.is_empty() {
        let length = u16::from_le_bytes(take(&mut rest, 2)?.try_into().ok()?);
        let name = std::str::from_utf8(take(&mut rest, usize::from(length))?).ok()?;
        match take(&mut rest, 1)? {
            [0] => drop(records.remove(name)),
            [1] => {
                let length = u32::from_le_bytes(take(&mut rest, 4)?.try_into().ok()?);
                let bytes = take(&mut rest, length as usize)?;
                records.insert(name.to_owned(), bytes.to_owned());
            }
            _ => return None,
        }
    }
    Some(())
}

/// FNV-1a, which is sufficient to detect a torn frame.
fn checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |sum, byte| {
        (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

fn damage_error(path: &Path, at: u64) -> io::Error {
    let text = format!("{} is damaged at byte {at}", path.display());
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// Reads the legacy format, in which each record is a file in the directory.
fn read_legacy_format(directory: &Path) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let mut records = BTreeMap::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if super::validate_name(&name).is_ok()
            && let Some(bytes) = durable::read(&entry.path())?
        {
            records.insert(name, bytes);
        }
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_is_only_considered_after_the_file_has_grown() {
        let file = tempfile::tempfile().expect("a file");
        let mut log = LogFile::from_file(file).expect("it has an inode");
        log.read_bytes = COMPACT_BYTES_MIN - 1;
        let nothing = BTreeMap::new();
        assert!(!log.needs_compaction(&nothing), "it is small");
        log.read_bytes = COMPACT_BYTES_MIN;
        let live = BTreeMap::from([("a".to_owned(), vec![0; COMPACT_BYTES_MIN as usize])]);
        assert!(!log.needs_compaction(&live), "all of it is needed");
        log.read_bytes += COMPACT_BYTES_MIN / GROWTH_DIVISOR - 1;
        assert!(!log.needs_compaction(&nothing), "it has not grown enough to be checked");
        log.read_bytes += 1;
        assert!(log.needs_compaction(&nothing));
    }
}
