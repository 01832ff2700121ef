//! Opening the history: torn writes are truncated and corruption is reported.

use std::collections::{BTreeMap, VecDeque};

use gantry_engine::state::HistoryHead;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::floor::{FLOOR_FILE, load_floor};
use super::segment::{
    FrameReader, NextFrame, SegmentSummary, TRAILER_BYTES, corruption_error, decode_record,
    decode_summary, file_name, parse_file_name, parse_seal_len,
};
use super::{History, Inner};
use crate::disk::{DiskError, HistoryFiles};

/// Upper bound for a segment header, which needs about 100 bytes.
const HEADER_BYTES_MAX: u64 = 4096;

impl History {
    /// Opens the history. `snapshot_head` is the history head in the stored snapshot. Records
    /// before it were durable, so if they are missing they are corrupt or were never on this node.
    /// Records after it may be torn, and will be emitted again.
    pub(crate) fn open(
        files: Box<dyn HistoryFiles>,
        snapshot_head: &HistoryHead,
    ) -> Result<Self, DiskError> {
        let mut segments = BTreeMap::new();
        let mut end: Option<HistoryHead> = None;
        let mut floor = 0;
        let listed = files.list().map_err(|e| DiskError::io("list", "the history", e))?;
        for (name, len) in listed {
            if name == FLOOR_FILE {
                floor = load_floor(files.as_ref())?;
                continue;
            }
            let Some(first) = parse_file_name(&name) else {
                return Err(DiskError::corrupt("the history", format!("{name} is not a segment")));
            };
            let Some(summary) = open_segment(files.as_ref(), first, len, snapshot_head)? else {
                continue;
            };
            check_follows(end.as_ref(), &summary, snapshot_head)?;
            end = Some(summary.after.clone());
            segments.insert(first, summary);
        }
        let durable = end.unwrap_or_default();
        if durable.count == snapshot_head.count && durable.chain != snapshot_head.chain {
            let detail = format!("its {} records do not match the snapshot", snapshot_head.count);
            return Err(DiskError::corrupt("the history", detail));
        }
        let inner = Inner {
            segments,
            durable,
            pending: VecDeque::new(),
            pending_bytes: 0,
            floor,
            damaged: BTreeMap::new(),
        };
        let history = Self {
            files,
            inner: Mutex::new(inner),
            writing: Mutex::new(()),
            repair_needed: Notify::new(),
        };
        history.seal_all_but_last()?;
        history.skip_to(snapshot_head)?;
        if history.inner().newest_gap().is_some() {
            history.repair_needed.notify_one();
        }
        Ok(history)
    }

    /// Seals all segments except the last, in case a crash prevented that.
    fn seal_all_but_last(&self) -> Result<(), DiskError> {
        let last = self.inner().segments.last_key_value().map(|(first, _)| *first);
        let open: Vec<SegmentSummary> = {
            let inner = self.inner();
            let unsealed = inner.segments.values().filter(|summary| !summary.is_sealed);
            unsealed.filter(|summary| Some(summary.before.count) != last).cloned().collect()
        };
        for summary in open {
            self.seal(summary)?;
        }
        Ok(())
    }
}

/// Checks that a segment neither overlaps the previous one nor breaks its hash chain. A gap is
/// allowed only within the range that the snapshot covers.
fn check_follows(
    end: Option<&HistoryHead>,
    summary: &SegmentSummary,
    snapshot_head: &HistoryHead,
) -> Result<(), DiskError> {
    let first = summary.before.count;
    let Some(end) = end else { return Ok(()) };
    if first < end.count {
        return Err(corruption_error(first, format!("the one before it ends at {}", end.count)));
    }
    if first == end.count && summary.before.chain != end.chain {
        return Err(corruption_error(first, "it does not continue the one before it"));
    }
    if first > end.count && first > snapshot_head.count {
        return Err(corruption_error(first, format!("records from {} on are missing", end.count)));
    }
    Ok(())
}

/// Opens one segment. Returns `None` if no part of it was durable.
fn open_segment(
    files: &dyn HistoryFiles,
    first: u64,
    len: u64,
    snapshot_head: &HistoryHead,
) -> Result<Option<SegmentSummary>, DiskError> {
    let name = file_name(first);
    if let Some(summary) = read_seal(files, first, len)? {
        return Ok(Some(summary));
    }
    let bytes = read_range(files, &name, 0, len)?;
    let scanned = scan(first, &bytes, snapshot_head);
    match scanned {
        Ok(summary) => {
            if summary.len < len {
                tracing::warn!(segment = name, at = summary.len, "truncated an incomplete record");
                let truncated = files.append(&name, summary.len, &[]);
                truncated.map_err(|e| DiskError::io("repair", &name, e))?;
            }
            Ok(Some(summary))
        }
        // Not even the header reached the disk, and the snapshot counts none of the records.
        Err(DiskError::Corrupt { .. }) if first >= snapshot_head.count => {
            tracing::warn!(segment = name, "removed an incomplete segment");
            files.remove(&name).map_err(|e| DiskError::io("remove", &name, e))?;
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

pub(super) fn read_range(
    files: &dyn HistoryFiles,
    name: &str,
    offset: u64,
    len: u64,
) -> Result<Vec<u8>, DiskError> {
    let io = |e| DiskError::io("read", name, e);
    let mut bytes = vec![0; usize::try_from(len).map_err(|e| io(std::io::Error::other(e)))?];
    files.read(name, offset, &mut bytes).map_err(io)?;
    Ok(bytes)
}

/// Summarizes a segment from its header and seal. Returns `None` if it has no valid seal.
fn read_seal(
    files: &dyn HistoryFiles,
    first: u64,
    len: u64,
) -> Result<Option<SegmentSummary>, DiskError> {
    let name = file_name(first);
    let Some(end) = len.checked_sub(TRAILER_BYTES as u64) else { return Ok(None) };
    let mut trailer = [0; TRAILER_BYTES];
    files.read(&name, end, &mut trailer).map_err(|e| DiskError::io("read", &name, e))?;
    let Some(seal_len) = parse_seal_len(&trailer) else { return Ok(None) };
    let Some(begin) = end.checked_sub(seal_len as u64) else { return Ok(None) };
    let head = read_range(files, &name, 0, len.min(HEADER_BYTES_MAX))?;
    let seal = read_range(files, &name, begin, seal_len as u64)?;
    // A torn append may have written only the trailer. The caller then scans the segment.
    Ok(decode_summary(first, &head, &seal, len).ok())
}

/// Scans an unsealed segment. Records after those that the snapshot counts may be torn.
fn scan(
    first: u64,
    bytes: &[u8],
    snapshot_head: &HistoryHead,
) -> Result<SegmentSummary, DiskError> {
    let mut frames = FrameReader::new(first, bytes)?;
    let mut summary = SegmentSummary::empty(frames.read_header()?, frames.offset() as u64);
    loop {
        let position = summary.after.count;
        if position == snapshot_head.count && summary.after.chain != snapshot_head.chain {
            return Err(corruption_error(
                first,
                format!("record {position}: its chain does not match the state"),
            ));
        }
        match frames.next(position) {
            Ok(NextFrame::Record(range)) => {
                let encoded = &bytes[range];
                let record = decode_record(position, encoded)
                    .map_err(|e| corruption_error(first, format!("record {position}: {e}")))?;
                summary.add(&record, encoded);
                summary.len = frames.offset() as u64;
            }
            // The segment has no intact seal, or `read_seal` would have found it.
            Ok(NextFrame::Seal | NextFrame::End) => return Ok(summary),
            Err(_) if position >= snapshot_head.count => return Ok(summary),
            Err(error) => return Err(error),
        }
    }
}
