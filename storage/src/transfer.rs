//! A part of a disk as a stream of bytes, for a copy to another node (row D121).
//!
//! The stream is frames: offset and length of a piece, as two big-endian `u64`, and then its data.
//! Holes and blocks of zeros are left out. The last frame has the length 0, and the checksum of all
//! pieces in place of an offset. The writer compares it with what it reads back from its disk.
//!
//! All calls block their thread.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crc32fast::Hasher;
use gantry_host::{BulkWriter, progress, sparse};

/// Most bytes of a piece. Lower costs a change of threads more often; higher finds fewer zeros.
const PIECE_BYTES: u64 = 1 << 20;
const HEADER_BYTES: usize = 16;

fn header(first: u64, length: u64) -> Vec<u8> {
    [first.to_be_bytes(), length.to_be_bytes()].concat()
}

fn add(sum: &mut Hasher, offset: u64, data: &[u8]) {
    sum.update(&offset.to_be_bytes());
    sum.update(data);
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Turns a part of a disk into frames.
pub struct PartReader {
    file: File,
    rest: Range<u64>,
    /// `None` after the last frame.
    sum: Option<Hasher>,
}

impl PartReader {
    /// For these bytes of a file or block device.
    pub fn open(device: &Path, part: Range<u64>) -> io::Result<Self> {
        Ok(Self { file: File::open(device)?, rest: part, sum: Some(Hasher::new()) })
    }

    /// The next frame; `None` after the last.
    pub fn frame(&mut self) -> io::Result<Option<Vec<u8>>> {
        let Some(mut sum) = self.sum.take() else { return Ok(None) };
        let mut frame = Vec::new();
        while let Some(data) = sparse::next_data(&self.file, self.rest.start)? {
            let (start, end) = (data.start, data.end.min(self.rest.end));
            if start >= end {
                break;
            }
            let length = (end - start).min(PIECE_BYTES);
            self.rest.start = start + length;
            frame.resize(HEADER_BYTES + length as usize, 0);
            let (head, piece) = frame.split_at_mut(HEADER_BYTES);
            self.file.read_exact_at(piece, start)?;
            if piece.chunks(ZEROS.len()).any(|block| block != &ZEROS[..block.len()]) {
                head.copy_from_slice(&header(start, length));
                add(&mut sum, start, piece);
                self.sum = Some(sum);
                return Ok(Some(frame));
            }
        }
        Ok(Some(header(sum.finalize().into(), 0)))
    }
}

static ZEROS: [u8; 4096] = [0; 4096];

/// Writes frames to the same part of another disk.
pub struct PartWriter {
    file: File,
    rest: Range<u64>,
    is_blank: bool,
    /// The beginning of a frame.
    pending: Vec<u8>,
    written: Vec<Range<u64>>,
    /// From the last frame.
    sum: Option<u64>,
}

impl PartWriter {
    /// `is_blank` says that the part reads as zeros already.
    pub fn open(device: &Path, part: Range<u64>, is_blank: bool) -> io::Result<Self> {
        let file = File::options().read(true).write(true).open(device)?;
        Ok(Self { file, rest: part, is_blank, pending: Vec::new(), written: Vec::new(), sum: None })
    }

    /// Takes the next bytes of the stream, wherever they end.
    pub fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let wanted = HEADER_BYTES + self.header()?.map_or(0, |(_, length)| length as usize);
            let (now, later) = bytes.split_at(bytes.len().min(wanted - self.pending.len()));
            self.pending.extend_from_slice(now);
            bytes = later;
            let Some((first, length)) = self.header()? else { continue };
            if self.pending.len() == HEADER_BYTES + length as usize {
                self.store(first, length)?;
                self.pending.clear();
            }
        }
        Ok(())
    }

    fn header(&self) -> io::Result<Option<(u64, u64)>> {
        let [first, length, ..] = self.pending.as_chunks::<8>().0 else { return Ok(None) };
        let (first, length) = (u64::from_be_bytes(*first), u64::from_be_bytes(*length));
        let is_inside = first >= self.rest.start && length <= self.rest.end.saturating_sub(first);
        if self.sum.is_some() || length > PIECE_BYTES || (length > 0 && !is_inside) {
            return Err(damaged("the other node has sent data that were not asked for"));
        }
        Ok(Some((first, length)))
    }

    fn store(&mut self, first: u64, length: u64) -> io::Result<()> {
        let start = if length == 0 { self.rest.end } else { first };
        let writer = BulkWriter::new(&self.file);
        if !self.is_blank {
            writer.zero(self.rest.start..start)?;
        }
        self.rest.start = start + length;
        if length == 0 {
            self.sum = Some(first);
            return Ok(());
        }
        self.written.push(start..start + length);
        writer.write(start, &self.pending[HEADER_BYTES..])
    }

    /// Flushes the part and verifies it. Returns how many bytes of it were sent.
    pub fn finish(self) -> io::Result<u64> {
        let expected = self.sum.ok_or_else(|| damaged("the other node did not send everything"))?;
        self.file.sync_all()?;
        sparse::drop_cache(&self.file)?;
        let (mut sum, mut piece) = (Hasher::new(), Vec::new());
        for range in &self.written {
            piece.resize((range.end - range.start) as usize, 0);
            self.file.read_exact_at(&mut piece, range.start)?;
            add(&mut sum, range.start, &piece);
            progress::made();
        }
        match u64::from(sum.finalize()) == expected {
            true => Ok(self.written.iter().map(|range| range.end - range.start).sum()),
            false => Err(damaged("the disk returns other data than were written to it")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: u64 = 5 * PIECE_BYTES;

    /// The stream of a disk with data, a hole, zeros and data, and a disk full of old data.
    fn stream_and_target(dir: &Path) -> Vec<u8> {
        let source = File::create(dir.join("source")).expect("created");
        source.write_all_at(&[7; 5000], 0).expect("written");
        source.write_all_at(&vec![0; 2 * PIECE_BYTES as usize], 2 * PIECE_BYTES).expect("written");
        source.write_all_at(&[8], SIZE - 1).expect("written");
        std::fs::write(dir.join("target"), vec![b'o'; SIZE as usize]).expect("written");
        let mut reader = PartReader::open(&dir.join("source"), 0..SIZE).expect("opens");
        std::iter::from_fn(|| reader.frame().expect("reads")).flatten().collect()
    }

    fn copy(dir: &Path, stream: &[u8], part: Range<u64>) -> io::Result<u64> {
        let mut writer = PartWriter::open(&dir.join("target"), part, false)?;
        stream.chunks(1201).try_for_each(|bytes| writer.write(bytes))?;
        writer.finish()
    }

    // covers: D121
    #[test]
    fn zeros_are_not_sent_and_the_copy_is_equal_all_the_same() {
        let dir = tempfile::tempdir().expect("tempdir");
        let sent = copy(dir.path(), &stream_and_target(dir.path()), 0..SIZE).expect("copied");
        assert!(sent <= 2 * PIECE_BYTES, "{sent}");
        let read = |name| std::fs::read(dir.path().join(name)).expect("reads");
        assert!(read("source") == read("target"));
    }

    #[test]
    fn a_stream_that_is_cut_changed_or_outside_its_part_is_refused() {
        let dir = tempfile::tempdir().expect("tempdir");
        let mut stream = stream_and_target(dir.path());
        copy(dir.path(), &stream[..stream.len() - HEADER_BYTES], 0..SIZE).expect_err("cut");
        copy(dir.path(), &stream, 0..SIZE - 1).expect_err("outside");
        stream[HEADER_BYTES] ^= 1;
        copy(dir.path(), &stream, 0..SIZE).expect_err("changed");
    }
}
