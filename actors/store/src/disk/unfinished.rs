//! Detection of a log file whose creation was interrupted by a power loss or a full disk.
//!
//! redb writes the magic number of a new file last, after flushing everything else, and never opens
//! a file without one. Such a file has no data yet, so it is safe to recreate. A file with data
//! after the header was in use and has lost its header. That is corruption, so it stays an error.

use std::io;

use redb::StorageBackend;

/// Length of redb's magic number.
const MAGIC_BYTES: usize = 9;

/// Upper bound for the header size. Only a log that was in use has pages after the header.
const HEADER_BYTES: u64 = 4096;

/// Size of one read.
const CHUNK_BYTES: usize = 64 * 1024;

/// Truncates the log if its creation was interrupted, and returns whether it did.
pub(super) fn reset_if_unfinished(log: &dyn StorageBackend) -> io::Result<bool> {
    if log.len()? == 0 || !is_blank(log)? {
        return Ok(false);
    }
    log.set_len(0)?;
    log.sync_data()?;
    Ok(true)
}

/// Whether the file has neither a magic number nor any data after the header.
pub(super) fn is_blank(log: &dyn StorageBackend) -> io::Result<bool> {
    let len = log.len()?;
    let magic = len.min(MAGIC_BYTES as u64);
    Ok(is_zero(log, 0, magic)? && is_zero(log, HEADER_BYTES.min(len), len)?)
}

/// Whether all bytes in `offset..end` are zero.
fn is_zero(log: &dyn StorageBackend, mut offset: u64, end: u64) -> io::Result<bool> {
    let mut chunk = vec![0; CHUNK_BYTES];
    while offset < end {
        let n_bytes = usize::try_from(end - offset).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
        let chunk = &mut chunk[..n_bytes];
        log.read(offset, chunk)?;
        if chunk.iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
        offset += n_bytes as u64;
    }
    Ok(true)
}
