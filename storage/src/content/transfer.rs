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
use gantry_host::fs::sparse;
use gantry_host::{BulkWriter, stall};
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::decompress_to_vec_with_limit;

use crate::content::direct_io::{AlignedBuffer, DirectFile};

/// The maximum chunk size. Smaller chunks need more thread switches; larger ones skip fewer zeros.
const PIECE_BYTES: u64 = 1 << 20;
const HEADER_BYTES: usize = 24;

fn header(offset_or_checksum: u64, length: u64, payload_length: u64) -> Vec<u8> {
    [offset_or_checksum, length, payload_length].map(u64::to_be_bytes).concat()
}

fn add(checksum: &mut Hasher, offset: u64, data: &[u8]) {
    checksum.update(&offset.to_be_bytes());
    checksum.update(data);
}

fn damaged(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Encodes a range of a disk as frames.
pub struct PartReader {
    file: File,
    rest: Range<u64>,
    /// `None` after the last frame.
    sum: Option<Hasher>,
    compression: u8,
    /// Frames that the network may still be sending. Their memory is reused, because allocating new
    /// pages costs as much as reading into them.
    sent: VecDeque<Bytes>,
}

impl PartReader {
    /// Opens a byte range of a file or block device. `compression` is the deflate level, or 0 for
    /// no compression.
    pub fn open(device: &Path, range: Range<u64>, compression: u8) -> io::Result<Self> {
        let sum = Some(Hasher::new());
        let sent = VecDeque::new();
        Ok(Self { file: File::open(device)?, rest: range, sum, compression, sent })
    }

    /// Returns the next frame, or `None` after the last one.
    pub fn frame(&mut self) -> io::Result<Option<Bytes>> {
        let Some(mut sum) = self.sum.take() else { return Ok(None) };
        let unused = self.sent.pop_front_if(|frame| frame.is_unique());
        let mut frame = unused.map(BytesMut::from).unwrap_or_default();
        while let Some(data) = sparse::next_data(&self.file, self.rest.start)? {
            let start = data.start;
            let end = data.end.min(self.rest.end);
            if start >= end {
                break;
            }
            let length = (end - start).min(PIECE_BYTES);
            self.rest.start = start + length;
            frame.resize(HEADER_BYTES + length as usize, 0);
            let chunk = &mut frame[HEADER_BYTES..];
            self.file.read_exact_at(chunk, start)?;
            if chunk.chunks(ZEROS.len()).all(|block| block == &ZEROS[..block.len()]) {
                continue;
            }
            add(&mut sum, start, chunk);
            self.sum = Some(sum);
            let compressed =
                (self.compression > 0).then(|| compress_to_vec(chunk, self.compression));
            if let Some(compressed) = compressed.filter(|compressed| compressed.len() < chunk.len())
            {
                frame.truncate(HEADER_BYTES);
                frame.extend_from_slice(&compressed);
            }
            let head = header(start, length, (frame.len() - HEADER_BYTES) as u64);
            frame[..HEADER_BYTES].copy_from_slice(&head);
            self.sent.push_back(frame.freeze());
            return Ok(self.sent.back().cloned());
        }
        Ok(Some(header(sum.finalize().into(), 0, 0).into()))
    }
}

static ZEROS: [u8; 4096] = [0; 4096];

/// Decodes frames and writes them to the same range of another disk.
pub struct PartWriter {
    target: DirectFile,
    rest: Range<u64>,
    is_blank: bool,
    /// The header bytes of the current frame that have arrived so far. `piece` holds its payload.
    head: Vec<u8>,
    piece: AlignedBuffer,
    n_filled: usize,
    written: Vec<Range<u64>>,
    /// The checksum from the last frame, once that frame has arrived.
    sum: Option<u64>,
}

impl PartWriter {
    /// Opens a byte range of the target. `is_blank` means that the range already reads as zeros.
    pub fn open(device: &Path, range: Range<u64>, is_blank: bool) -> io::Result<Self> {
        Ok(Self {
            target: DirectFile::open(device, File::options().read(true).write(true))?,
            rest: range,
            is_blank,
            head: Vec::new(),
            piece: AlignedBuffer::new(PIECE_BYTES),
            n_filled: 0,
            written: Vec::new(),
            sum: None,
        })
    }

    /// Consumes the next bytes of the stream, which need not end at a frame boundary.
    pub fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let (head, rest) = bytes.split_at(bytes.len().min(HEADER_BYTES - self.head.len()));
            self.head.extend_from_slice(head);
            let Some([offset_or_checksum, length, payload_length]) = self.header()? else { break };
            let unfilled = &mut self.piece.first(payload_length)[self.n_filled..];
            let (data, remaining) = rest.split_at(rest.len().min(unfilled.len()));
            unfilled[..data.len()].copy_from_slice(data);
            self.n_filled = self.n_filled + data.len();
            bytes = remaining;
            if self.n_filled as u64 == payload_length {
                if payload_length < length {
                    self.inflate(payload_length, length)?;
                }
                self.store(offset_or_checksum, length)?;
                self.head.clear();
                self.n_filled = 0;
            }
        }
        Ok(())
    }

    fn header(&self) -> io::Result<Option<[u64; 3]>> {
        let [offset_or_checksum, length, payload_length] = self.head.as_chunks::<8>().0 else {
            return Ok(None);
        };
        let [offset_or_checksum, length, payload_length] =
            [*offset_or_checksum, *length, *payload_length].map(u64::from_be_bytes);
        let is_inside = offset_or_checksum >= self.rest.start
            && length <= self.rest.end.saturating_sub(offset_or_checksum);
        let fits = payload_length <= length && length <= PIECE_BYTES;
        if self.sum.is_some() || !fits || (length > 0 && !is_inside) {
            return Err(damaged("the other node has sent data that were not asked for"));
        }
        Ok(Some([offset_or_checksum, length, payload_length]))
    }

    fn inflate(&mut self, payload_length: u64, length: u64) -> io::Result<()> {
        let data =
            decompress_to_vec_with_limit(self.piece.first(payload_length), length as usize).ok();
        let data = data.filter(|data| data.len() as u64 == length);
        let data = data.ok_or_else(|| damaged("the other node has sent damaged data"))?;
        self.piece.first(length).copy_from_slice(&data);
        Ok(())
    }

    fn store(&mut self, offset_or_checksum: u64, length: u64) -> io::Result<()> {
        let start = if length == 0 { self.rest.end } else { offset_or_checksum };
        if !self.is_blank {
            BulkWriter::new(&self.target.cached).zero(self.rest.start..start)?;
        }
        self.rest.start = start + length;
        if length == 0 {
            self.sum = Some(offset_or_checksum);
            return Ok(());
        }
        self.written.push(start..start + length);
        let chunk = self.piece.first(length);
        self.target.at(&(start..start + length), |file| BulkWriter::new(file).write(start, chunk))
    }

    /// Flushes and verifies the range. Returns the number of data bytes received, uncompressed.
    pub fn finish(mut self) -> io::Result<u64> {
        let expected = self.sum.ok_or_else(|| damaged("the other node did not send everything"))?;
        self.target.cached.sync_all()?;
        sparse::drop_cache(&self.target.cached)?;
        let mut sum = Hasher::new();
        for range in &self.written {
            let chunk = self.piece.first(range.end - range.start);
            self.target.at(range, |file| file.read_exact_at(chunk, range.start))?;
            add(&mut sum, range.start, chunk);
            stall::report_progress();
        }
        if u64::from(sum.finalize()) == expected {
            Ok(self.written.iter().map(|range| range.end - range.start).sum())
        } else {
            Err(damaged("the disk returns other data than were written to it"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: u64 = 5 * PIECE_BYTES;

    /// Creates a target full of old data. Returns the stream of a source disk that contains data, a
    /// hole, zeros and more data.
    fn stream_and_target(dir: &Path, compression: u8) -> Vec<u8> {
        let source = File::create(dir.join("source")).expect("created");
        source.write_all_at(&[7; 5000], 0).expect("written");
        source.write_all_at(&vec![0; 2 * PIECE_BYTES as usize], 2 * PIECE_BYTES).expect("written");
        source.write_all_at(&[8], SIZE - 1).expect("written");
        std::fs::write(dir.join("target"), vec![b'o'; SIZE as usize]).expect("written");
        let mut reader =
            PartReader::open(&dir.join("source"), 0..SIZE, compression).expect("opens");
        std::iter::from_fn(|| reader.frame().expect("reads")).flatten().collect()
    }

    fn copy(dir: &Path, stream: &[u8], range: Range<u64>) -> io::Result<u64> {
        let mut writer = PartWriter::open(&dir.join("target"), range, false)?;
        stream.chunks(1201).try_for_each(|bytes| writer.write(bytes))?;
        writer.finish()
    }

    // covers: D121
    #[test]
    fn zeros_are_not_sent_but_the_copy_is_identical() {
        for (compression, bytes_max) in [(0, 2 * PIECE_BYTES), (6, 1000)] {
            let dir = tempfile::tempdir().expect("tempdir");
            let stream = stream_and_target(dir.path(), compression);
            assert!(stream.len() as u64 <= bytes_max, "{}", stream.len());
            let sent = copy(dir.path(), &stream, 0..SIZE).expect("copied");
            assert!(sent <= 2 * PIECE_BYTES, "{sent}");
            let read = |name| std::fs::read(dir.path().join(name)).expect("reads");
            assert!(read("source") == read("target"));
        }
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
