//! Tracking of damaged history segments and their replacement from other members.
//!
//! Damage is detected when a segment is read: each record has a checksum, and the records must
//! produce the hash chain in the seal. There is no background scrubbing. A damaged header or seal
//! is reported when the history is opened.

use bytes::Bytes;
use gantry_engine::state::HistoryHead;

use super::History;
use super::fetch::{FillError, Mismatch};
use super::segment::{SegmentSummary, build_sealed_segment, file_name};
use crate::disk::DiskError;

/// Repair status of a damaged segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Damage {
    /// Whether no other member can provide the segment.
    is_unrecoverable: bool,
}

impl History {
    /// Records that a segment could not be read. Returns whether another member may still have it;
    /// if not, the caller should report the error.
    pub(super) fn record_damage(&self, summary: &SegmentSummary, error: &DiskError) -> bool {
        let first = summary.before.count;
        let mut inner = self.inner();
        if let Some(known) = inner.damaged.get(&first) {
            return !known.is_unrecoverable;
        }
        let error = gantry_wire::ErrorChain(error).to_string();
        let segment = file_name(first);
        tracing::error!(segment, error, "a segment of the history is damaged");
        // Only a sealed segment can be fetched as a whole; the last one is still growing.
        inner.damaged.insert(first, Damage { is_unrecoverable: !summary.is_sealed });
        drop(inner);
        self.repair_needed.notify_one();
        summary.is_sealed
    }

    /// The newest damaged segment that is sealed and can therefore be fetched.
    pub(super) fn newest_damaged(&self) -> Option<SegmentSummary> {
        let inner = self.inner();
        let mut positions = inner.damaged.keys().rev();
        positions.find_map(|first| {
            inner.segments.get(first).filter(|summary| summary.is_sealed).cloned()
        })
    }

    /// Records that no other member could provide a damaged segment.
    pub(super) fn mark_unrecoverable(&self, summary: &SegmentSummary) {
        let first = summary.before.count;
        let mut inner = self.inner();
        let Some(damage) = inner.damaged.get_mut(&first) else { return };
        if !std::mem::replace(&mut damage.is_unrecoverable, true) {
            let segment = file_name(first);
            tracing::error!(segment, "no other Raft member has the damaged segment");
        }
    }

    /// Replaces a damaged segment with records from another member. Blocks.
    pub(super) fn replace(
        &self,
        damaged: &SegmentSummary,
        records: &[Bytes],
    ) -> Result<(), FillError> {
        let (rebuilt, bytes) = build_sealed_segment(damaged.before.clone(), records)?;
        if rebuilt.after != damaged.after {
            return Err(FillError::Mismatch(Mismatch::NotTheOriginal));
        }
        let name = file_name(damaged.before.count);
        let put = self.files.put(&name, &bytes);
        put.map_err(|e| FillError::Disk(DiskError::io("replace", &name, e)))?;
        let mut inner = self.inner();
        inner.damaged.remove(&damaged.before.count);
        // If the segment has expired in the meantime, its file is removed again below.
        if let Some(segment) = inner.segments.get_mut(&damaged.before.count) {
            *segment = rebuilt;
            tracing::info!(segment = name, "a damaged segment of the history was replaced");
            return Ok(());
        }
        drop(inner);
        let removed = self.files.remove(&name);
        removed.map_err(|e| FillError::Disk(DiskError::io("remove", &name, e)))
    }
}

/// Reassembles a segment from chunks, which arrive newest first.
#[derive(Debug)]
pub(super) struct SegmentAssembler {
    from: u64,
    /// End of the range that is still missing.
    until: HistoryHead,
    /// Newest first.
    records: Vec<Bytes>,
}

impl SegmentAssembler {
    pub(super) fn new(damaged: &SegmentSummary) -> Self {
        let from = damaged.before.count;
        let until = damaged.after.clone();
        Self { from, until, records: Vec::new() }
    }

    /// Where the next chunk must end, or `None` if the segment is complete.
    pub(super) fn next_end(&self) -> Option<&HistoryHead> {
        (self.until.count > self.from).then_some(&self.until)
    }

    /// Adds a chunk that starts at `begin` and ends at [`SegmentAssembler::next_end`]. Records that
    /// precede the segment are dropped.
    pub(super) fn add_chunk(&mut self, begin: HistoryHead, records: &[Bytes]) {
        let n_preceding = self.from.saturating_sub(begin.count);
        let in_segment = records.iter().skip(usize::try_from(n_preceding).unwrap_or(usize::MAX));
        self.records.extend(in_segment.rev().cloned());
        self.until = begin;
    }

    /// Returns the records, oldest first.
    pub(super) fn into_records(mut self) -> Vec<Bytes> {
        self.records.reverse();
        self.records
    }
}
