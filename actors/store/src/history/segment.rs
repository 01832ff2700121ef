//! Encoding and decoding of history segments.
//!
//! Layout: magic, version, then frames of kind, length, checksum and content. The frames are the
//! header, the records and, in a sealed segment, the seal. The seal's length and a second magic end
//! the file. A frame's checksum also covers its position, which detects misplaced frames.

use std::ops::Range;

use bytes::Bytes;
use gantry_engine::state::{HistoryEvent, HistoryHead, HistoryRecord};
use gantry_model::ids::JobId;
use gantry_model::units::Timestamp;
use gantry_wire::CodecError;
use serde::Serialize;

use super::fetch::{FillError, Mismatch};
use crate::disk::DiskError;
use crate::disk::checksum::{RECORD_CHECKSUM_BYTES, record_checksum};
use crate::formats::{HISTORY_VERSION, SegmentHeader, SegmentSeal};

const MAGIC: &[u8; 8] = b"GANTRYHI";
const END_MAGIC: &[u8; 8] = b"GANTRYHE";
const PREFIX_BYTES: usize = MAGIC.len() + size_of::<u32>();
const FRAME_HEADER_BYTES: usize = 1 + size_of::<u32>() + RECORD_CHECKSUM_BYTES;
/// Size of the trailer after the seal: the seal's length and the end magic.
pub(super) const TRAILER_BYTES: usize = size_of::<u32>() + END_MAGIC.len();
/// Upper bound for a seal, which needs about 200 bytes.
const SEAL_BYTES_MAX: usize = 4096;

/// Kinds of frames.
const HEADER_FRAME: u8 = b'H';
const RECORD_FRAME: u8 = b'R';
const SEAL_FRAME: u8 = b'S';

/// Name of the file of the segment that begins at this position.
pub(super) fn file_name(first: u64) -> String {
    format!("history-{first:020}")
}

/// Parses the first position of a segment from its file name.
pub(super) fn parse_file_name(name: &str) -> Option<u64> {
    name.strip_prefix("history-").filter(|digits| digits.len() == 20)?.parse().ok()
}

pub(super) fn corruption_error(first: u64, detail: impl Into<String>) -> DiskError {
    DiskError::corrupt(format!("history segment {first}"), detail)
}

fn push_frame(bytes: &mut Vec<u8>, kind: u8, index: u64, content: &[u8]) {
    let length = u32::try_from(content.len()).expect("a record is limited to some MiB");
    bytes.push(kind);
    bytes.extend(length.to_be_bytes());
    bytes.extend(record_checksum(index, content));
    bytes.extend(content);
}

fn encode<T: Serialize>(what: &str, value: &T) -> Result<Vec<u8>, DiskError> {
    gantry_wire::encode(value).map_err(|source| DiskError::Encode { what: what.to_owned(), source })
}

/// Encodes the start of a segment: magic, version and header frame.
pub(super) fn encode_header(head: &HistoryHead) -> Result<Vec<u8>, DiskError> {
    let header = SegmentHeader { first: head.count, chain: head.chain.clone() };
    let mut bytes = Vec::new();
    bytes.extend(MAGIC);
    bytes.extend(HISTORY_VERSION.to_be_bytes());
    push_frame(&mut bytes, HEADER_FRAME, header.first, &encode("a segment's head", &header)?);
    Ok(bytes)
}

/// Appends a record frame to `bytes`.
pub(super) fn push_record(bytes: &mut Vec<u8>, position: u64, content: &[u8]) {
    push_frame(bytes, RECORD_FRAME, position, content);
}

/// Metadata of a segment, available without reading its records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SegmentSummary {
    /// Position and hash chain before the first record.
    pub(super) before: HistoryHead,
    /// Position and hash chain after the last record.
    pub(super) after: HistoryHead,
    pub(super) newest: Timestamp,
    pub(super) jobs: Option<(JobId, JobId)>,
    /// Number of records that are configuration changes.
    pub(super) changes: u64,
    pub(super) is_sealed: bool,
    /// Length of the valid part of the file, in bytes.
    pub(super) len: u64,
}

impl SegmentSummary {
    pub(super) fn empty(before: HistoryHead, len: u64) -> Self {
        let after = before.clone();
        let newest = Timestamp::default();
        Self { before, after, newest, jobs: None, changes: 0, is_sealed: false, len }
    }

    pub(super) fn count(&self) -> u64 {
        self.after.count - self.before.count
    }

    pub(super) fn contains(&self, position: u64) -> bool {
        (self.before.count..self.after.count).contains(&position)
    }

    /// Accounts for one more record. The caller updates `len`.
    pub(super) fn add(&mut self, record: &HistoryRecord, encoded: &[u8]) {
        self.after = self.after.with_record(encoded);
        self.newest = self.newest.max(record.at);
        self.changes += u64::from(matches!(record.event, HistoryEvent::Change(_)));
        if let Some(job) = record.job() {
            let (low, high) = self.jobs.unwrap_or((job.id, job.id));
            self.jobs = Some((low.min(job.id), high.max(job.id)));
        }
    }

    /// Encodes the seal and the trailer.
    pub(super) fn encode_seal(&self) -> Result<Vec<u8>, DiskError> {
        let seal = SegmentSeal {
            count: self.count(),
            chain: self.after.chain.clone(),
            newest: self.newest,
            jobs: self.jobs,
            changes: self.changes,
        };
        let mut bytes = Vec::new();
        push_frame(&mut bytes, SEAL_FRAME, self.after.count, &encode("a segment's seal", &seal)?);
        let length = u32::try_from(bytes.len()).expect("a seal is small");
        bytes.extend(length.to_be_bytes());
        bytes.extend(END_MAGIC);
        Ok(bytes)
    }
}

/// Builds a sealed segment from `records`. Returns its summary and the file content.
pub(super) fn build_sealed_segment(
    before: HistoryHead,
    records: &[Bytes],
) -> Result<(SegmentSummary, Vec<u8>), FillError> {
    let mut bytes = encode_header(&before).map_err(FillError::Disk)?;
    let mut summary = SegmentSummary::empty(before, 0);
    for encoded in records {
        let position = summary.after.count;
        let record = decode_record(position, encoded)
            .map_err(|error| FillError::Mismatch(Mismatch::Record(error)))?;
        push_record(&mut bytes, position, encoded);
        summary.add(&record, encoded);
    }
    bytes.extend(summary.encode_seal().map_err(FillError::Disk)?);
    summary.len = bytes.len() as u64;
    summary.is_sealed = true;
    Ok((summary, bytes))
}

/// Returns the length of the seal, or `None` if `trailer` is not a valid trailer.
pub(super) fn parse_seal_len(trailer: &[u8; TRAILER_BYTES]) -> Option<usize> {
    let (length, magic) = trailer.split_first_chunk::<4>()?;
    let length = u32::from_be_bytes(*length) as usize;
    (magic == END_MAGIC && length <= SEAL_BYTES_MAX).then_some(length)
}

/// Decodes the header and the seal of a sealed segment.
pub(super) fn decode_summary(
    first: u64,
    head: &[u8],
    seal: &[u8],
    len: u64,
) -> Result<SegmentSummary, DiskError> {
    let mut frames = FrameReader::new(first, head)?;
    let head = frames.read_header()?;
    let seal = decode_seal(first, seal)?;
    Ok(SegmentSummary {
        after: HistoryHead { count: first + seal.count, chain: seal.chain },
        before: head,
        newest: seal.newest,
        jobs: seal.jobs,
        changes: seal.changes,
        is_sealed: true,
        len,
    })
}

fn decode_seal(first: u64, bytes: &[u8]) -> Result<SegmentSeal, DiskError> {
    let frame = next_frame(bytes, 0)
        .map_err(|detail| corruption_error(first, format!("seal: {detail}")))?;
    let seal: SegmentSeal = gantry_wire::decode(&bytes[frame.content.clone()])
        .map_err(|e| corruption_error(first, format!("seal: {e}")))?;
    if frame.kind != SEAL_FRAME || !frame.has_valid_checksum(bytes, first + seal.count) {
        return Err(corruption_error(first, "its seal does not match its checksum"));
    }
    Ok(seal)
}

struct Frame {
    kind: u8,
    checksum: [u8; RECORD_CHECKSUM_BYTES],
    content: Range<usize>,
}

impl Frame {
    fn has_valid_checksum(&self, bytes: &[u8], index: u64) -> bool {
        record_checksum(index, &bytes[self.content.clone()]) == self.checksum
    }
}

/// Where the bytes end before a frame is complete.
#[derive(Debug, thiserror::Error)]
enum TruncatedFrame {
    #[error("it ends before a frame")]
    Missing,
    #[error("it is truncated in a length field")]
    InLength,
    #[error("it is truncated in a checksum")]
    InChecksum,
    #[error("it ends inside a frame")]
    InContent,
}

fn next_frame(bytes: &[u8], at: usize) -> Result<Frame, TruncatedFrame> {
    let rest = bytes.get(at..).unwrap_or_default();
    let Some((kind, rest)) = rest.split_first() else { return Err(TruncatedFrame::Missing) };
    let Some((length, rest)) = rest.split_first_chunk::<4>() else {
        return Err(TruncatedFrame::InLength);
    };
    let Some((sum, rest)) = rest.split_first_chunk::<RECORD_CHECKSUM_BYTES>() else {
        return Err(TruncatedFrame::InChecksum);
    };
    let length = u32::from_be_bytes(*length) as usize;
    if rest.len() < length {
        return Err(TruncatedFrame::InContent);
    }
    let begin = at + FRAME_HEADER_BYTES;
    Ok(Frame { kind: *kind, checksum: *sum, content: begin..begin + length })
}

/// Walks the frames of a segment.
pub(super) struct FrameReader<'a> {
    first: u64,
    bytes: &'a [u8],
    offset: usize,
}

/// The result of reading the next frame.
pub(super) enum NextFrame {
    /// The byte range of the record's content.
    Record(Range<usize>),
    Seal,
    End,
}

impl<'a> FrameReader<'a> {
    pub(super) fn new(first: u64, bytes: &'a [u8]) -> Result<Self, DiskError> {
        let rest = bytes
            .strip_prefix(MAGIC)
            .ok_or_else(|| corruption_error(first, "it is not a segment"))?;
        let Some((version, _)) = rest.split_first_chunk() else {
            return Err(corruption_error(first, "it is truncated in its version field"));
        };
        let found = u32::from_be_bytes(*version);
        if found != HISTORY_VERSION {
            let file = "a segment of the history";
            let known = HISTORY_VERSION;
            return Err(DiskError::UnknownVersion { file, found, known });
        }
        Ok(Self { first, bytes, offset: PREFIX_BYTES })
    }

    /// Byte offset of the next frame.
    pub(super) fn offset(&self) -> usize {
        self.offset
    }

    pub(super) fn read_header(&mut self) -> Result<HistoryHead, DiskError> {
        let first = self.first;
        let frame = next_frame(self.bytes, self.offset)
            .map_err(|error| corruption_error(first, error.to_string()))?;
        if frame.kind != HEADER_FRAME || !frame.has_valid_checksum(self.bytes, first) {
            return Err(corruption_error(first, "its head does not match its checksum"));
        }
        let header: SegmentHeader = gantry_wire::decode(&self.bytes[frame.content.clone()])
            .map_err(|e| corruption_error(first, e.to_string()))?;
        if header.first != first {
            return Err(corruption_error(first, format!("its head says {}", header.first)));
        }
        self.offset = frame.content.end;
        Ok(HistoryHead { count: first, chain: header.chain })
    }

    /// Reads the next frame, which must be the record at `position` or the seal.
    pub(super) fn next(&mut self, position: u64) -> Result<NextFrame, DiskError> {
        if self.offset == self.bytes.len() {
            return Ok(NextFrame::End);
        }
        let bad =
            |detail: &str| corruption_error(self.first, format!("record {position}: {detail}"));
        let frame = next_frame(self.bytes, self.offset).map_err(|error| bad(&error.to_string()))?;
        if !frame.has_valid_checksum(self.bytes, position) {
            return Err(bad("its checksum does not match"));
        }
        match frame.kind {
            RECORD_FRAME => {
                self.offset = frame.content.end;
                Ok(NextFrame::Record(frame.content))
            }
            SEAL_FRAME if self.bytes.len() == frame.content.end + TRAILER_BYTES => {
                Ok(NextFrame::Seal)
            }
            _ => Err(bad("it is not a record")),
        }
    }
}

/// Why bytes are not the record that was expected.
#[derive(Debug, thiserror::Error)]
pub(super) enum RecordError {
    #[error("{0}")]
    Undecodable(CodecError),
    #[error("it says that it is record {found}")]
    WrongPosition { found: u64 },
}

/// Decodes a record and checks that it has the expected position.
pub(super) fn decode_record(position: u64, encoded: &[u8]) -> Result<HistoryRecord, RecordError> {
    let record = HistoryRecord::decode(encoded).map_err(RecordError::Undecodable)?;
    if record.position != position {
        return Err(RecordError::WrongPosition { found: record.position });
    }
    Ok(record)
}
