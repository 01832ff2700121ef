//! Streams a range of a disk, for copying it to another node.
//!
//! A frame starts with three big-endian `u64`s: the offset of a chunk, its length, and the length
//! of the payload. The payload is deflated if it is shorter than the chunk. Holes and chunks of
//! zeros are skipped. The last frame has a length of 0, and the checksum of all chunks in place of
//! the offset. The writer compares that checksum with the data that it reads back from its disk.
//!
//! All calls block their thread.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::{Bytes, BytesMut};
use crc32fast::Hasher;
use gantry_host::fs::direct_io::{AlignedBuffer, DirectFile};
use gantry_host::fs::file_locks;
use gantry_host::fs::sparse;
use gantry_host::{BulkWriter, stall};
use gantry_model::rpc::calls::TargetContent;
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::decompress_to_vec_with_limit;

/// The maximum chunk size. Smaller chunks need more thread switches; larger ones skip fewer zeros.
const CHUNK_BYTES: u64 = 1 << 20;
const HEADER_BYTES: usize = 24;

const DIFFERS: &str = "the disk returns other data than were written to it";

fn header(offset_or_checksum: u64, length: u64, payload_length: u64) -> Vec<u8> {
    [offset_or_checksum, length, payload_length].map(u64::to_be_bytes).concat()
}

fn add_to_checksum(checksum: &mut Hasher, offset: u64, data: &[u8]) {
    checksum.update(&offset.to_be_bytes());
    checksum.update(data);
}

fn invalid_data(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Encodes a range of a disk as frames.
pub struct RangeReader {
    file: File,
    remaining: Range<u64>,
    /// The end of the data that was last found. Searching for a hole can scan the whole file.
    data_end: u64,
    /// `None` after the last frame.
    checksum: Option<Hasher>,
    compression: u8,
    /// Frames that the network may still be sending. Their memory is reused, because allocating new
    /// pages costs as much as reading into them.
    in_flight: VecDeque<Bytes>,
}

impl RangeReader {
    /// Opens a byte range of a file or block device. `compression` is the deflate level, or 0 for
    /// no compression.
    pub fn open(device: &Path, range: Range<u64>, compression: u8) -> io::Result<Self> {
        let checksum = Some(Hasher::new());
        let in_flight = VecDeque::new();
        let file = File::open(device)?;
        Ok(Self { file, remaining: range, data_end: 0, checksum, compression, in_flight })
    }

    /// Starts the frames of another range, which must lie behind the previous one.
    pub fn continue_with(&mut self, range: Range<u64>) {
        self.remaining = range;
        self.checksum = Some(Hasher::new());
    }

    fn next_data(&mut self) -> io::Result<Option<Range<u64>>> {
        if self.remaining.start >= self.data_end {
            let Some(data) = sparse::find_next_data(&self.file, self.remaining.start)? else {
                return Ok(None);
            };
            if data.start >= self.remaining.end {
                return Ok(None);
            }
            self.remaining.start = data.start;
            self.data_end = data.end;
        }
        let data = self.remaining.start..self.data_end.min(self.remaining.end);
        Ok(Some(data).filter(|data| !data.is_empty()))
    }

    /// Returns the next frame, or `None` after the last one.
    pub fn next_frame(&mut self) -> io::Result<Option<Bytes>> {
        let Some(mut sum) = self.checksum.take() else { return Ok(None) };
        let unused = self.in_flight.pop_front_if(|frame| frame.is_unique());
        let mut frame = unused.map(BytesMut::from).unwrap_or_default();
        while let Some(Range { start, end }) = self.next_data()? {
            let length = (end - start).min(CHUNK_BYTES);
            self.remaining.start = start + length;
            frame.resize(HEADER_BYTES + length as usize, 0);
            let chunk = &mut frame[HEADER_BYTES..];
            self.file.read_exact_at(chunk, start)?;
            if chunk.chunks(ZEROS.len()).all(|block| block == &ZEROS[..block.len()]) {
                continue;
            }
            add_to_checksum(&mut sum, start, chunk);
            self.checksum = Some(sum);
            let compressed =
                (self.compression > 0).then(|| compress_to_vec(chunk, self.compression));
            if let Some(compressed) = compressed.filter(|compressed| compressed.len() < chunk.len())
            {
                frame.truncate(HEADER_BYTES);
                frame.extend_from_slice(&compressed);
            }
            let head = header(start, length, (frame.len() - HEADER_BYTES) as u64);
            frame[..HEADER_BYTES].copy_from_slice(&head);
            self.in_flight.push_back(frame.freeze());
            return Ok(self.in_flight.back().cloned());
        }
        Ok(Some(header(sum.finalize().into(), 0, 0).into()))
    }
}

static ZEROS: [u8; 4096] = [0; 4096];

/// Decodes frames and writes them to the same range of another disk.
pub struct RangeWriter {
    target: DirectFile,
    remaining: Range<u64>,
    content: TargetContent,
    /// The header bytes of the current frame that have arrived so far. `piece` holds its payload.
    header_bytes: Vec<u8>,
    buffer: AlignedBuffer,
    n_filled: usize,
    written: Vec<Range<u64>>,
    /// The checksum from the last frame, once that frame has arrived.
    checksum: Option<u64>,
}

impl RangeWriter {
    /// Opens a byte range of the target, which holds `content`.
    pub fn open(device: &Path, range: Range<u64>, content: TargetContent) -> io::Result<Self> {
        let target = DirectFile::open(device, File::options().read(true).write(true))?;
        file_locks::lock_for_writing(&target.buffered)?;
        Ok(Self {
            target,
            remaining: range,
            content,
            header_bytes: Vec::new(),
            buffer: AlignedBuffer::new(CHUNK_BYTES),
            n_filled: 0,
            written: Vec::new(),
            checksum: None,
        })
    }

    /// Whether the last frame of the range has arrived.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.checksum.is_some()
    }

    /// The offset up to which the range has been written.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.remaining.start
    }

    /// Consumes the next bytes of the stream, which need not end at a frame boundary. Returns how
    /// many of them follow the last frame of the range.
    pub fn write(&mut self, mut bytes: &[u8]) -> io::Result<usize> {
        while !bytes.is_empty() && !self.is_complete() {
            let (head, rest) =
                bytes.split_at(bytes.len().min(HEADER_BYTES - self.header_bytes.len()));
            self.header_bytes.extend_from_slice(head);
            let Some([offset_or_checksum, length, payload_length]) = self.parse_header()? else {
                break;
            };
            let unfilled = &mut self.buffer.slice_mut(payload_length)[self.n_filled..];
            let (data, remaining) = rest.split_at(rest.len().min(unfilled.len()));
            unfilled[..data.len()].copy_from_slice(data);
            self.n_filled += data.len();
            bytes = remaining;
            if self.n_filled as u64 == payload_length {
                if payload_length < length {
                    self.inflate(payload_length, length)?;
                }
                self.store(offset_or_checksum, length)?;
                self.header_bytes.clear();
                self.n_filled = 0;
            }
        }
        Ok(bytes.len())
    }

    fn parse_header(&self) -> io::Result<Option<[u64; 3]>> {
        let [offset_or_checksum, length, payload_length] = self.header_bytes.as_chunks::<8>().0
        else {
            return Ok(None);
        };
        let [offset_or_checksum, length, payload_length] =
            [*offset_or_checksum, *length, *payload_length].map(u64::from_be_bytes);
        let is_inside = offset_or_checksum >= self.remaining.start
            && length <= self.remaining.end.saturating_sub(offset_or_checksum);
        let fits = payload_length <= length && length <= CHUNK_BYTES;
        if !fits || (length > 0 && !is_inside) {
            return Err(invalid_data("the other node has sent data that were not asked for"));
        }
        Ok(Some([offset_or_checksum, length, payload_length]))
    }

    fn inflate(&mut self, payload_length: u64, length: u64) -> io::Result<()> {
        let data =
            decompress_to_vec_with_limit(self.buffer.slice_mut(payload_length), length as usize)
                .ok();
        let data = data.filter(|data| data.len() as u64 == length);
        let data = data.ok_or_else(|| invalid_data("the other node has sent damaged data"))?;
        self.buffer.slice_mut(length).copy_from_slice(&data);
        Ok(())
    }

    fn store(&mut self, offset_or_checksum: u64, length: u64) -> io::Result<()> {
        let start = if length == 0 { self.remaining.end } else { offset_or_checksum };
        self.clear(self.remaining.start..start)?;
        self.remaining.start = start + length;
        if length == 0 {
            self.checksum = Some(offset_or_checksum);
            return Ok(());
        }
        self.written.push(start..start + length);
        let chunk = self.buffer.slice_mut(length);
        if self.content == TargetContent::EarlierVersion {
            let writer = BulkWriter::new(&self.target.buffered);
            return writer.update(start..start + length, &*chunk).map(drop);
        }
        self.target.with_descriptor(&(start..start + length), |file| {
            BulkWriter::new(file).write(start, chunk)
        })
    }

    /// Makes a range read as zeros.
    fn clear(&self, mut range: Range<u64>) -> io::Result<()> {
        let file = &self.target.buffered;
        match self.content {
            TargetContent::Zeros => Ok(()),
            TargetContent::Unknown => BulkWriter::new(file).zero(range),
            TargetContent::EarlierVersion => {
                while !range.is_empty() {
                    let Some(data) = sparse::find_next_data(file, range.start)? else { break };
                    let data = data.start.min(range.end)..data.end.min(range.end);
                    range.start = data.end;
                    BulkWriter::new(file).update(data, io::repeat(0))?;
                }
                Ok(())
            }
        }
    }

    /// Flushes and verifies the range. Returns the number of data bytes received, uncompressed.
    pub fn finish(mut self) -> io::Result<u64> {
        let expected =
            self.checksum.ok_or_else(|| invalid_data("the other node did not send everything"))?;
        if self.written.is_empty() && self.content == TargetContent::Zeros {
            return if expected == 0 { Ok(0) } else { Err(invalid_data(DIFFERS)) };
        }
        self.target.buffered.sync_all()?;
        sparse::drop_cache(&self.target.buffered)?;
        let mut sum = Hasher::new();
        for range in &self.written {
            let chunk = self.buffer.slice_mut(range.end - range.start);
            self.target.with_descriptor(range, |file| file.read_exact_at(chunk, range.start))?;
            add_to_checksum(&mut sum, range.start, chunk);
            stall::report_progress();
        }
        if u64::from(sum.finalize()) == expected {
            Ok(self.written.iter().map(|range| range.end - range.start).sum())
        } else {
            Err(invalid_data(DIFFERS))
        }
    }
}

/// Copies a byte range between two files or devices of this node, skipping zeros, and verifies the
/// copy. What lies beyond the end of `source` counts as zeros. `target` holds `content`.
pub fn copy_range(
    source: &Path,
    target: &Path,
    range: Range<u64>,
    content: TargetContent,
) -> io::Result<()> {
    let mut reader = RangeReader::open(source, range.clone(), 0)?;
    let mut writer = RangeWriter::open(target, range, content)?;
    while let Some(frame) = reader.next_frame()? {
        writer.write(&frame)?;
    }
    writer.finish().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: u64 = 5 * CHUNK_BYTES;

    /// Creates a target full of old data. Returns the stream of a source disk that contains data, a
    /// hole, zeros and more data.
    fn stream_and_target(dir: &Path, compression: u8) -> Vec<u8> {
        let source = File::create(dir.join("source")).expect("created");
        source.write_all_at(&[7; 5000], 0).expect("written");
        source.write_all_at(&vec![0; 2 * CHUNK_BYTES as usize], 2 * CHUNK_BYTES).expect("written");
        source.write_all_at(&[8], SIZE - 1).expect("written");
        std::fs::write(dir.join("target"), vec![b'o'; SIZE as usize]).expect("written");
        let mut reader =
            RangeReader::open(&dir.join("source"), 0..SIZE, compression).expect("opens");
        std::iter::from_fn(|| reader.next_frame().expect("reads")).flatten().collect()
    }

    fn copy(dir: &Path, stream: &[u8], range: Range<u64>) -> io::Result<u64> {
        let mut writer = RangeWriter::open(&dir.join("target"), range, TargetContent::Unknown)?;
        stream.chunks(1201).try_for_each(|bytes| writer.write(bytes).map(drop))?;
        writer.finish()
    }

    // covers: D121
    #[test]
    fn a_failover_sees_that_a_file_is_being_written() {
        let disk = tempfile::NamedTempFile::new().expect("made");
        let is_unlocked = || file_locks::is_unlocked(disk.reopen().expect("opens")).expect("asked");
        let writer = RangeWriter::open(disk.path(), 0..SIZE, TargetContent::Zeros).expect("opens");
        assert!(!is_unlocked());
        drop(writer);
        assert!(is_unlocked());
    }

    #[test]
    fn zeros_are_not_sent_but_the_copy_is_identical() {
        for (compression, bytes_max) in [(0, 2 * CHUNK_BYTES), (6, 1000)] {
            let dir = tempfile::tempdir().expect("tempdir");
            let stream = stream_and_target(dir.path(), compression);
            assert!(stream.len() as u64 <= bytes_max, "{}", stream.len());
            let sent = copy(dir.path(), &stream, 0..SIZE).expect("copied");
            assert!(sent <= 2 * CHUNK_BYTES, "{sent}");
            let read = |name| std::fs::read(dir.path().join(name)).expect("reads");
            assert!(read("source") == read("target"));
        }
    }

    #[test]
    fn a_copy_over_an_earlier_version_is_identical_and_leaves_its_holes() {
        let dir = tempfile::tempdir().expect("tempdir");
        stream_and_target(dir.path(), 0);
        let [source, target] = ["source", "target"].map(|name| dir.path().join(name));
        let earlier = File::create(&target).expect("created");
        earlier.set_len(SIZE).expect("resized");
        for offset in [100, 3 * CHUNK_BYTES] {
            earlier.write_all_at(b"removed since", offset).expect("written");
        }
        copy_range(&source, &target, 0..SIZE, TargetContent::EarlierVersion).expect("copied");
        let next = sparse::find_next_data(&earlier, CHUNK_BYTES).expect("seeks").expect("data");
        assert_eq!(next.start, 3 * CHUNK_BYTES);
        assert!(std::fs::read(source).expect("reads") == std::fs::read(target).expect("reads"));
    }

    #[test]
    fn ranges_can_follow_each_other_in_one_stream() {
        let dir = tempfile::tempdir().expect("tempdir");
        stream_and_target(dir.path(), 0);
        let [source, target] = ["source", "target"].map(|name| dir.path().join(name));
        let ranges =
            [0..4096, 4096..CHUNK_BYTES, CHUNK_BYTES..3 * CHUNK_BYTES, 3 * CHUNK_BYTES..SIZE];
        let mut reader = RangeReader::open(&source, 0..0, 0).expect("opens");
        let mut stream = Vec::new();
        for range in ranges.clone() {
            reader.continue_with(range);
            stream.extend(std::iter::from_fn(|| reader.next_frame().expect("reads")).flatten());
        }
        for range in ranges {
            let mut writer =
                RangeWriter::open(&target, range, TargetContent::Unknown).expect("opens");
            let n_left = writer.write(&stream).expect("written");
            stream.drain(..stream.len() - n_left);
            writer.finish().expect("verified");
        }
        assert!(std::fs::read(source).expect("reads") == std::fs::read(target).expect("reads"));
    }

    #[test]
    fn a_truncated_corrupted_or_out_of_range_stream_is_refused() {
        for compression in [0, 6] {
            let dir = tempfile::tempdir().expect("tempdir");
            let mut stream = stream_and_target(dir.path(), compression);
            copy(dir.path(), &stream[..stream.len() - HEADER_BYTES], 0..SIZE).expect_err("cut");
            copy(dir.path(), &stream, 0..SIZE - 1).expect_err("outside");
            stream[HEADER_BYTES] ^= 1;
            copy(dir.path(), &stream, 0..SIZE).expect_err("changed");
        }
    }
}
