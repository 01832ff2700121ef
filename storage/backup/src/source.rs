//! The sources from which a backup reads disks.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use gantry_host::nbd::NbdClient;

/// A disk that does not change while it is read.
pub trait Source: Send + Sync {
    /// Returns the disk's length in bytes.
    fn length(&mut self) -> io::Result<u64>;

    /// Returns the first range that ends after `from` and may contain data. `from` never decreases.
    fn next_part(&mut self, from: u64) -> io::Result<Option<Range<u64>>>;

    /// Fills `bytes` with the data at `offset`.
    fn read(&mut self, offset: u64, bytes: &mut [u8]) -> io::Result<()>;

    /// Fills each buffer with the data at its offset. The ranges do not overlap.
    fn read_scattered(&mut self, buffers: Vec<(u64, &mut [u8])>) -> io::Result<()> {
        buffers.into_iter().try_for_each(|(offset, bytes)| self.read(offset, bytes))
    }
}

impl Source for File {
    fn length(&mut self) -> io::Result<u64> {
        self.seek(SeekFrom::End(0))
    }

    fn next_part(&mut self, from: u64) -> io::Result<Option<Range<u64>>> {
        gantry_host::fs::sparse::find_next_data(self, from)
    }

    fn read(&mut self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(bytes, offset)
    }
}

/// Reads a file only up to the given length in bytes.
pub struct FilePrefix(pub File, pub u64);

impl Source for FilePrefix {
    fn length(&mut self) -> io::Result<u64> {
        self.0.length().map(|length| length.min(self.1))
    }

    fn next_part(&mut self, from: u64) -> io::Result<Option<Range<u64>>> {
        Ok(self.0.next_part(from)?.filter(|part| part.start < self.1))
    }

    fn read(&mut self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.0.read(offset, bytes)
    }
}

impl Source for NbdClient {
    fn length(&mut self) -> io::Result<u64> {
        Ok(Self::length(self))
    }

    fn next_part(&mut self, from: u64) -> io::Result<Option<Range<u64>>> {
        Self::next_part(self, from)
    }

    fn read(&mut self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        Self::read(self, offset, bytes)
    }

    fn read_scattered(&mut self, buffers: Vec<(u64, &mut [u8])>) -> io::Result<()> {
        Self::read_scattered(self, buffers)
    }
}

impl Source for Vec<u8> {
    fn length(&mut self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn next_part(&mut self, from: u64) -> io::Result<Option<Range<u64>>> {
        Ok(Some(from..self.len() as u64).filter(|rest| !rest.is_empty()))
    }

    fn read(&mut self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        io::Read::read_exact(&mut self.get(offset as usize..).unwrap_or_default(), bytes)
    }
}
