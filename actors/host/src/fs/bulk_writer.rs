//! Writes large amounts of data to a file or block device, and reports [progress](crate::stall).
//!
//! These calls block their thread. The caller does the last flush.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::fs::sparse;
use crate::stall;
use crate::stall::Stalled;

/// Maximum number of bytes between two progress reports, and between two flushes. Without flushes,
/// the page cache of a large node absorbs gigabytes at once, and the writeback looks like a stall.
/// Smaller chunks cost more flushes; larger ones make slow disks look stalled.
const CHUNK_BYTES: u64 = 128 << 20;

/// The block size for comparisons: the smallest chunk size of a thin pool.
const COMPARE_BLOCK_BYTES: usize = 64 << 10;

/// Writes to one file. All offsets are in bytes.
///
/// Each method fails with the OS error, or with [`Stalled`] if the work was abandoned.
pub struct BulkWriter<'a> {
    file: &'a File,
    unflushed_bytes: AtomicU64,
    is_new: bool,
}

impl<'a> BulkWriter<'a> {
    /// Creates a writer for `file`, which must be open for writing.
    #[must_use]
    pub fn new(file: &'a File) -> Self {
        Self { file, unflushed_bytes: AtomicU64::new(0), is_new: false }
    }

    /// Creates a writer for a new file in which each range is written once. Zeroed ranges become
    /// holes. Writes fail before the file system is full; see [`sparse::check_reserve`].
    #[must_use]
    pub fn sparse(file: &'a File) -> Self {
        Self { is_new: true, ..Self::new(file) }
    }

    /// The file that is written to.
    pub fn file(&self) -> &'a File {
        self.file
    }

    /// Writes `bytes` at `offset`.
    pub fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_chunk(offset..offset + bytes.len() as u64, || {
            self.file.write_all_at(bytes, offset)
        })
    }

    /// Makes a range read as zeros, without writing them if the storage supports that.
    pub fn zero(&self, range: Range<u64>) -> io::Result<()> {
        if self.is_new {
            return self
                .run_chunk(0, || self.file.set_len(range.end.max(self.file.metadata()?.len())));
        }
        chunks(range).try_for_each(|chunk| {
            self.write_chunk(chunk.clone(), || sparse::zero(self.file, chunk))
        })
    }

    /// Overwrites a range with the data from `source`, but only the blocks that differ, so that
    /// thin storage does not allocate space for zeros. Returns whether any block differed.
    pub fn update(&self, range: Range<u64>, mut source: impl Read) -> io::Result<bool> {
        let mut new_data = vec![0; COMPARE_BLOCK_BYTES];
        let mut old_data = vec![0; COMPARE_BLOCK_BYTES];
        let mut has_differed = false;
        for start in range.clone().step_by(COMPARE_BLOCK_BYTES) {
            let length = (range.end - start).min(COMPARE_BLOCK_BYTES as u64) as usize;
            source.read_exact(&mut new_data[..length])?;
            self.run_chunk(0, || self.file.read_exact_at(&mut old_data[..length], start))?;
            if new_data[..length] != old_data[..length] {
                has_differed = true;
                self.write(start, &new_data[..length])?;
            }
            stall::set_write_position(start + length as u64);
        }
        Ok(has_differed)
    }

    /// Copies the first `length` bytes of `source`, without reading its holes.
    pub fn copy(&self, source: &File, length: u64) -> io::Result<()> {
        let mut done = 0;
        while done < length {
            let data = sparse::find_next_data(source, done)?.unwrap_or(length..length);
            let data = data.start.min(length)..data.end.min(length);
            self.zero(done..data.start)?;
            done = data.end;
            self.copy_range(source, data)?;
        }
        Ok(())
    }

    /// Copies a range of `source` to the same offset.
    pub fn copy_range(&self, mut source: &File, range: Range<u64>) -> io::Result<()> {
        source.seek(SeekFrom::Start(range.start))?;
        self.fill(range, source)
    }

    /// Writes the next bytes of `source` to a range.
    pub fn fill(&self, range: Range<u64>, mut source: impl Read) -> io::Result<()> {
        let mut file = self.file;
        file.seek(SeekFrom::Start(range.start))?;
        chunks(range).try_for_each(|chunk| {
            let length = chunk.end - chunk.start;
            self.write_chunk(chunk, || {
                match io::copy(&mut source.by_ref().take(length), &mut file)? {
                    copied if copied == length => Ok(()),
                    _ => Err(io::Error::other("the source has become shorter")),
                }
            })
        })
    }

    fn write_chunk(
        &self,
        range: Range<u64>,
        write: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        self.run_chunk(range.end - range.start, write)?;
        stall::set_write_position(range.end);
        Ok(())
    }

    fn run_chunk(&self, length: u64, write: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        if stall::is_abandoned() {
            return Err(io::Error::other(Stalled));
        }
        if self.is_new {
            sparse::check_reserve(self.file)?;
        }
        write()?;
        if self.unflushed_bytes.fetch_add(length, Ordering::Relaxed) + length >= CHUNK_BYTES {
            self.unflushed_bytes.store(0, Ordering::Relaxed);
            self.file.sync_data()?;
        }
        stall::report_progress();
        Ok(())
    }
}

fn chunks(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let end = range.end;
    range.step_by(CHUNK_BYTES as usize).map(move |start| start..end.min(start + CHUNK_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_cover_a_range_exactly() {
        let middle = 7 + CHUNK_BYTES;
        let end = 9 + CHUNK_BYTES;
        assert_eq!(chunks(7..end).collect::<Vec<_>>(), [7..middle, middle..end]);
        assert_eq!(chunks(7..7).count(), 0);
    }
}
