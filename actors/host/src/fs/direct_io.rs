//! Direct I/O, with a fallback to the page cache.
//!
//! Bypassing the cache saves a quarter of a copy's CPU time, and leaves the cache to the guests.
//!
//! All calls block their thread, and fail with the OS error.

use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::path::Path;

use super::sparse;

/// On all common disks, direct I/O needs offsets, lengths and addresses that are multiples of this.
pub const ALIGNMENT: usize = 4096;

/// A buffer that is aligned for direct I/O.
pub struct AlignedBuffer(Vec<u8>);

impl AlignedBuffer {
    /// Creates a buffer of this many bytes.
    #[must_use]
    pub fn new(capacity: u64) -> Self {
        Self(vec![0; capacity as usize + ALIGNMENT])
    }

    /// The first `length` bytes, which must not exceed the capacity.
    pub fn slice_mut(&mut self, length: u64) -> &mut [u8] {
        let start = self.0.as_ptr().align_offset(ALIGNMENT);
        &mut self.0[start..][..length as usize]
    }
}

/// A file or block device that is open twice: for buffered I/O and, if supported, for direct I/O.
pub struct DirectFile {
    /// The descriptor for buffered I/O.
    pub buffered: File,
    direct: Option<File>,
}

impl DirectFile {
    /// Opens both descriptors with these options.
    pub fn open(path: &Path, options: &OpenOptions) -> io::Result<Self> {
        Ok(Self { buffered: options.open(path)?, direct: sparse::open_direct(path, options)? })
    }

    /// Adds a descriptor for direct writes to a file that is open for writing.
    pub fn for_writing(buffered: File) -> io::Result<Self> {
        let path = format!("/proc/self/fd/{}", buffered.as_raw_fd());
        let direct = sparse::open_direct(path.as_ref(), File::options().write(true))?;
        Ok(Self { buffered, direct })
    }

    /// Runs `io` on the direct descriptor if `range` is aligned, and on the buffered one otherwise.
    pub fn with_descriptor(
        &self,
        range: &Range<u64>,
        mut io: impl FnMut(&File) -> io::Result<()>,
    ) -> io::Result<()> {
        let is_aligned = (range.start | range.end).is_multiple_of(ALIGNMENT as u64);
        match self.direct.as_ref().filter(|_| is_aligned).map(&mut io) {
            // The device has larger blocks than `ALIGNMENT`.
            Some(Err(error)) if error.kind() == io::ErrorKind::InvalidInput => io(&self.buffered),
            Some(result) => result,
            None => io(&self.buffered),
        }
    }
}
