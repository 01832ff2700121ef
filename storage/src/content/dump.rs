//! Streams a disk dump between a device, an OS script and an export file.
//!
//! Unlike a disk range, a dump has no known length and may pass through a pipe.
//!
//! A frame starts with two big-endian `u32`s: the length of the chunk and the length of the
//! payload. The payload is empty for a chunk of zeros, and deflated if it is shorter than the
//! chunk. The last frame has a chunk length of 0 and a checksum in place of the payload length.
//!
//! All calls block their thread.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Take, Write};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

use bytes::Bytes;
use crc32fast::Hasher;
use gantry_host::fs::sparse;
use gantry_host::{BulkWriter, stall};
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::decompress_to_vec_with_limit;

/// The maximum chunk size. Smaller chunks need more thread switches; larger ones skip fewer zeros.
const CHUNK_BYTES: usize = 1 << 20;
const HEADER_BYTES: usize = 8;

/// The maximum number of bytes between two flushes. With a higher limit, the last flush could take
/// long enough to count as a stall.
const UNFLUSHED_BYTES_MAX: usize = 64 << 20;

static ZEROS: [u8; 4096] = [0; 4096];

fn header(length: usize, payload_length_or_checksum: u32) -> Vec<u8> {
    [length as u32, payload_length_or_checksum].map(u32::to_be_bytes).concat()
}

/// Adds a chunk to the checksum. `data` is empty for a chunk of zeros.
fn add_to_checksum(checksum: &mut Hasher, length: usize, data: &[u8]) {
    checksum.update(&header(length, data.len() as u32));
    checksum.update(data);
}

fn invalid_data(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Encodes a file, a device or a pipe as frames.
pub struct DumpReader {
    source: Take<File>,
    /// `None` after the last frame.
    checksum: Option<Hasher>,
    compression: u8,
    n_bytes: u64,
    /// The range of a regular file in which its data next lie.
    next_data: Range<u64>,
}

impl DumpReader {
    /// Reads `source` to its end, but at most `bytes_max`. `compression` is the deflate level, or 0
    /// for no compression.
    #[must_use]
    pub fn new(source: File, bytes_max: u64, compression: u8) -> Self {
        Self {
            source: source.take(bytes_max),
            checksum: Some(Hasher::new()),
            compression,
            n_bytes: 0,
            next_data: 0..0,
        }
    }

    /// The number of bytes read from the source so far.
    #[must_use]
    pub fn n_bytes(&self) -> u64 {
        self.n_bytes
    }

    /// Skips the next chunk if it is a hole. Reading those of a large disk would take minutes.
    fn skip_hole(&mut self) -> io::Result<bool> {
        let limit = self.source.limit();
        let file = self.source.get_mut();
        let metadata = file.metadata()?;
        if !metadata.is_file() || limit < CHUNK_BYTES as u64 {
            return Ok(false);
        }
        let start = file.stream_position()?;
        let end = start + CHUNK_BYTES as u64;
        if start >= self.next_data.end {
            let length = metadata.len();
            self.next_data = sparse::find_next_data(file, start)?.unwrap_or(length..length);
        }
        let is_hole = end <= self.next_data.start;
        file.seek(SeekFrom::Start(if is_hole { end } else { start }))?;
        if is_hole {
            self.source.set_limit(limit - CHUNK_BYTES as u64);
        }
        Ok(is_hole)
    }

    /// Returns the next frame, or `None` after the last one.
    pub fn next_frame(&mut self) -> io::Result<Option<Bytes>> {
        let Some(mut sum) = self.checksum.take() else { return Ok(None) };
        let mut frame = Vec::with_capacity(HEADER_BYTES + CHUNK_BYTES);
        frame.resize(HEADER_BYTES, 0);
        let length = if self.skip_hole()? {
            CHUNK_BYTES
        } else {
            self.source.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut frame)?
        };
        stall::report_progress();
        self.n_bytes += length as u64;
        if length == 0 {
            return Ok(Some(header(0, sum.finalize()).into()));
        }
        if frame[HEADER_BYTES..].chunks(ZEROS.len()).all(|block| block == &ZEROS[..block.len()]) {
            frame = vec![0; HEADER_BYTES];
        }
        let data = &frame[HEADER_BYTES..];
        add_to_checksum(&mut sum, length, data);
        self.checksum = Some(sum);
        let compressed = (self.compression > 0).then(|| compress_to_vec(data, self.compression));
        if let Some(compressed) = compressed.filter(|compressed| compressed.len() < data.len()) {
            frame.truncate(HEADER_BYTES);
            frame.extend_from_slice(&compressed);
        }
        let head = header(length, (frame.len() - HEADER_BYTES) as u32);
        frame[..HEADER_BYTES].copy_from_slice(&head);
        Ok(Some(frame.into()))
    }
}

/// The destination of a dump.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DumpTarget {
    /// A new file. Zeros become holes.
    File,
    /// An existing disk, which the dump must fit into.
    Disk {
        /// The size of the disk.
        bytes: u64,
        /// Whether the disk already reads as zeros, so that zeros need not be written.
        is_blank: bool,
    },
    /// A pipe. Zeros are written out, and the data cannot be verified.
    Pipe,
}

/// Decodes frames and writes the dump to its target.
pub struct DumpWriter {
    file: File,
    target: DumpTarget,
    /// The bytes of the next frame that have arrived so far.
    pending: Vec<u8>,
    n_bytes: u64,
    n_unflushed: usize,
    /// The ranges to which data was written. `stored_checksum` is the checksum of that data.
    stored_ranges: Vec<Range<u64>>,
    stored_checksum: Hasher,
    /// `None` after the last frame.
    checksum: Option<Hasher>,
}

impl DumpWriter {
    /// `file` must be open for writing.
    #[must_use]
    pub fn new(file: File, target: DumpTarget) -> Self {
        let pending = Vec::new();
        let checksum = Some(Hasher::new());
        Self {
            file,
            target,
            pending,
            n_bytes: 0,
            n_unflushed: 0,
            stored_ranges: Vec::new(),
            stored_checksum: Hasher::new(),
            checksum,
        }
    }

    /// The number of decoded bytes stored so far.
    #[must_use]
    pub fn n_bytes(&self) -> u64 {
        self.n_bytes
    }

    /// Consumes the next bytes of the stream, which need not end at a frame boundary.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut pending = std::mem::take(&mut self.pending);
        pending.extend_from_slice(bytes);
        let mut n_used = 0;
        while let Some(n_bytes) = self.consume_frame(&pending[n_used..])? {
            n_used += n_bytes;
        }
        pending.drain(..n_used);
        self.pending = pending;
        Ok(())
    }

    /// Stores the first frame in `bytes` and returns its length, or `None` if it is incomplete.
    fn consume_frame(&mut self, bytes: &[u8]) -> io::Result<Option<usize>> {
        let [length, second, ..] = bytes.as_chunks::<4>().0 else { return Ok(None) };
        let [length, payload_length] =
            [*length, *second].map(|word| u32::from_be_bytes(word) as usize);
        let sum = self
            .checksum
            .as_mut()
            .ok_or_else(|| invalid_data("data follow the end of the dump"))?;
        if length == 0 && sum.clone().finalize() as usize == payload_length {
            self.checksum = None;
            return Ok(Some(HEADER_BYTES));
        } else if length == 0 || length > CHUNK_BYTES || payload_length > length {
            return Err(invalid_data("the dump was damaged on its way"));
        }
        let Some(mut data) = bytes[HEADER_BYTES..].get(..payload_length) else { return Ok(None) };
        let inflated;
        if (1..length).contains(&payload_length) {
            inflated = decompress_to_vec_with_limit(data, length).ok();
            let whole = inflated.as_deref().filter(|chunk| chunk.len() == length);
            data = whole.ok_or_else(|| invalid_data("the dump was damaged on its way"))?;
        }
        add_to_checksum(sum, length, data);
        self.store(length, data)?;
        stall::report_progress();
        Ok(Some(HEADER_BYTES + payload_length))
    }

    fn store(&mut self, length: usize, data: &[u8]) -> io::Result<()> {
        let range = self.n_bytes..self.n_bytes + length as u64;
        self.n_bytes = range.end;
        match (self.target, data.is_empty()) {
            (DumpTarget::Pipe, true) => self.file.write_all(&vec![0; length]),
            (DumpTarget::Pipe, false) => self.file.write_all(data),
            (DumpTarget::Disk { bytes, .. }, _) if range.end > bytes => {
                Err(invalid_data("the dump is larger than the disk"))
            }
            (DumpTarget::Disk { is_blank: false, .. }, true) => {
                BulkWriter::new(&self.file).zero(range)
            }
            (_, true) => Ok(()),
            (_, false) => {
                self.stored_checksum.update(data);
                match self.stored_ranges.last_mut() {
                    Some(last) if last.end == range.start => last.end = range.end,
                    _ => self.stored_ranges.push(range.clone()),
                }
                self.n_unflushed += length;
                if self.n_unflushed > UNFLUSHED_BYTES_MAX {
                    self.n_unflushed = 0;
                    self.file.sync_data()?;
                }
                BulkWriter::new(&self.file).write(range.start, data)
            }
        }
    }

    /// Verifies the stored data, because the source or the previous export may be deleted next.
    fn verify(&self) -> io::Result<()> {
        // `self.file` may be open for writing only.
        let file = File::open(format!("/proc/self/fd/{}", self.file.as_raw_fd()))?;
        sparse::drop_cache(&file)?;
        let mut sum = Hasher::new();
        let mut buffer = vec![0; CHUNK_BYTES];
        for range in &self.stored_ranges {
            for start in range.clone().step_by(CHUNK_BYTES) {
                let chunk = &mut buffer[..(range.end - start).min(CHUNK_BYTES as u64) as usize];
                file.read_exact_at(chunk, start)?;
                sum.update(chunk);
                stall::report_progress();
            }
        }
        if sum.finalize() == self.stored_checksum.clone().finalize() {
            Ok(())
        } else {
            Err(invalid_data("the storage returns other data than were written to it"))
        }
    }

    /// Flushes and verifies the dump, and returns its length in bytes.
    pub fn finish(self) -> io::Result<u64> {
        if self.checksum.is_some() || !self.pending.is_empty() {
            return Err(invalid_data("the other node did not send the whole dump"));
        }
        if self.target == DumpTarget::File {
            self.file.set_len(self.n_bytes)?;
        }
        if self.target != DumpTarget::Pipe {
            self.file.sync_all()?;
            self.verify()?;
        }
        Ok(self.n_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file_with(content: &[u8]) -> File {
        let mut file = tempfile::tempfile().expect("made");
        file.write_all(content).and_then(|()| file.rewind()).expect("written");
        file
    }

    /// A chunk of data, a chunk of zeros, another chunk of data, and a partial chunk of zeros.
    fn content() -> Vec<u8> {
        [1, 0, 2].map(|byte| vec![byte; CHUNK_BYTES]).concat().into_iter().chain([0; 5]).collect()
    }

    fn stream(compression: u8) -> Vec<u8> {
        let mut reader = DumpReader::new(file_with(&content()), u64::MAX, compression);
        std::iter::from_fn(|| reader.next_frame().expect("reads")).collect::<Vec<_>>().concat()
    }

    #[test]
    fn holes_give_the_same_frames_as_zeros() {
        let sparse = file_with(&[]);
        let length = 6 * CHUNK_BYTES + 5;
        sparse.set_len(length as u64).expect("extended");
        let mut dense = vec![0; length];
        for offset in [2 * CHUNK_BYTES - 1, 3 * CHUNK_BYTES] {
            sparse.write_all_at(&[1], offset as u64).expect("written");
            dense[offset] = 1;
        }
        for bytes_max in [u64::MAX, 5 * CHUNK_BYTES as u64 - 1] {
            let frames = |mut file: File| {
                file.rewind().expect("rewound");
                let mut reader = DumpReader::new(file, bytes_max, 0);
                std::iter::from_fn(|| reader.next_frame().expect("reads")).collect::<Vec<_>>()
            };
            assert!(frames(sparse.try_clone().expect("cloned")) == frames(file_with(&dense)));
        }
    }

    fn write_stream(stream: &[u8], old: &[u8], target: DumpTarget) -> io::Result<Vec<u8>> {
        let mut file = file_with(old);
        let mut contents = Vec::new();
        let mut writer = DumpWriter::new(file.try_clone()?, target);
        stream.chunks(4_099).try_for_each(|bytes| writer.write(bytes))?;
        writer.finish()?;
        file.rewind().and_then(|()| file.read_to_end(&mut contents)).map(|_| contents)
    }

    // covers: X205
    #[test]
    fn every_target_gets_the_same_bytes() {
        let used = vec![9; content().len()];
        let disk = DumpTarget::Disk { bytes: used.len() as u64, is_blank: false };
        for (old, target) in [(&[][..], DumpTarget::File), (&[], DumpTarget::Pipe), (&used, disk)] {
            for compression in [0, 1] {
                let actual = write_stream(&stream(compression), old, target).expect("written");
                assert!(actual == content(), "{target:?}, level {compression}");
            }
        }
    }

    #[test]
    fn a_truncated_corrupted_or_oversized_stream_is_refused() {
        let whole = stream(0);
        let mut changed = whole.clone();
        changed[100] ^= 1;
        for bad in [&whole[..whole.len() - HEADER_BYTES], &changed, &[&whole[..], &[0]].concat()] {
            assert!(write_stream(bad, &[], DumpTarget::File).is_err());
        }
        assert!(
            write_stream(&whole, &[], DumpTarget::Disk { bytes: 1 << 20, is_blank: true }).is_err()
        );
    }
}

#[cfg(test)]
mod fuzz {
    use super::*;

    #[test]
    fn any_bytes_stay_inside_the_disk() {
        let file = std::panic::AssertUnwindSafe(tempfile::tempfile().expect("made"));
        bolero::check!().for_each(|bytes: &[u8]| {
            // Without small lengths, no frame would get past its header.
            let bytes: Vec<u8> = bytes.iter().map(|byte| byte.saturating_sub(160)).collect();
            let target = DumpTarget::Disk { bytes: 64, is_blank: true };
            let _result = DumpWriter::new(file.try_clone().expect("cloned"), target).write(&bytes);
            assert!(file.metadata().expect("there").len() <= 64);
        });
    }

    #[test]
    fn a_dump_that_its_storage_has_changed_is_not_finished() {
        let source = tempfile::tempfile().expect("made");
        source.write_all_at(b"data", 0).expect("written");
        let target = tempfile::tempfile().expect("made");
        let mut reader = DumpReader::new(source, u64::MAX, 0);
        let mut writer = DumpWriter::new(target.try_clone().expect("cloned"), DumpTarget::File);
        while let Some(frame) = reader.next_frame().expect("read") {
            writer.write(&frame).expect("stored");
        }
        target.write_all_at(b"x", 2).expect("written");
        assert_eq!(writer.finish().expect_err("it differs").kind(), io::ErrorKind::InvalidData);
    }
}
