//! The history: records archived from the state, stored in files next to the log.
//!
//! Applying log entries emits records with consecutive positions. They are stored in segments:
//! append-only files that are sealed when full and deleted as a whole when they expire.
//!
//! A record is flushed before any snapshot that counts it is stored. Records lost in a crash are
//! emitted again when the entries after the snapshot are replayed. Their positions prevent
//! duplicates.
//!
//! A replica that installed a snapshot lacks the records of the entries that it skipped. It fetches
//! them from the other members (`fetch`), newest first, and verifies each chunk against the hash
//! chain in its own state. A damaged segment is replaced in the same way (`damage`). Until then, or
//! if no member has it, readers are told about it and can still read the other segments.
//!
//! The state machine decides what is archived and appends it; [`crate::Store`] reads it.

mod damage;
mod fetch;
mod floor;
mod opening;
mod reading;
mod segment;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use damage::Damage;
pub(crate) use fetch::Fetcher;
pub(crate) use floor::{FLOOR_FILE, save_floor};
use gantry_engine::state::{EmittedRecord, HistoryHead};
use gantry_model::units::Timestamp;
use parking_lot::{Mutex, MutexGuard};
pub use reading::{ArchiveLookup, ArchivedJobs, HistoryPage};
use segment::{SegmentSummary, encode_header, file_name, push_record};
use tokio::sync::Notify;

use crate::config::{
    HISTORY_CHANGES_KEPT, HISTORY_FLUSH_BYTES, HISTORY_RECORDS_MAX, HISTORY_RETENTION,
    SEGMENT_BYTES_MAX, SEGMENT_RECORDS,
};
use crate::disk::{DiskError, HistoryFiles};

/// The history of one replica.
#[derive(Debug)]
pub(crate) struct History {
    files: Box<dyn HistoryFiles>,
    inner: Mutex<Inner>,
    /// Serializes file writes. Separate from `inner`, so that `push` never waits for the disk.
    writing: Mutex<()>,
    /// Wakes the fetcher when a gap or a damaged segment appears.
    repair_needed: Notify,
}

#[derive(Debug)]
struct Inner {
    /// Keyed by the position of the first record.
    segments: BTreeMap<u64, SegmentSummary>,
    /// End of the records on disk. The next record starts here.
    durable: HistoryHead,
    /// Records not yet on disk. The first has the position `durable.count`.
    pending: VecDeque<EmittedRecord>,
    pending_bytes: usize,
    /// Records that are missing below this position have expired or are lost, and are not fetched.
    floor: u64,
    /// Unreadable segments, keyed by the position of the first record.
    damaged: BTreeMap<u64, Damage>,
}

/// A range of records that this replica lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Gap {
    /// Position of the first missing record.
    from: u64,
    /// Position after the last missing record, and the expected hash chain at that position.
    until: HistoryHead,
}

/// One append to a segment file.
struct SegmentAppend {
    name: String,
    offset: u64,
    bytes: Vec<u8>,
    n_records: usize,
    summary: SegmentSummary,
    is_full: bool,
}

impl History {
    /// Queues the records that an entry emitted. Returns whether the caller should flush.
    pub(crate) fn push(&self, emitted: Vec<EmittedRecord>) -> bool {
        let mut inner = self.inner();
        for item in emitted {
            let next = inner.durable.count + inner.pending.len() as u64;
            // Entries replayed after a restart emit records that are already stored.
            if item.record.position == next {
                inner.pending_bytes += item.encoded.len();
                inner.pending.push_back(item);
            }
        }
        inner.pending_bytes >= HISTORY_FLUSH_BYTES
    }

    /// Makes all queued records durable.
    pub(crate) fn flush(&self) -> Result<(), DiskError> {
        let _writing = self.writing.lock();
        self.flush_locked()
    }

    fn flush_locked(&self) -> Result<(), DiskError> {
        loop {
            let Some(append) = self.inner().next_append()? else { return Ok(()) };
            let written = self.files.append(&append.name, append.offset, &append.bytes);
            written.map_err(|e| DiskError::io("append to", &append.name, e))?;
            let is_full = append.is_full;
            {
                let mut inner = self.inner();
                for flushed in inner.pending.drain(..append.n_records).collect::<Vec<_>>() {
                    inner.pending_bytes -= flushed.encoded.len();
                }
                inner.durable = append.summary.after.clone();
                inner.segments.insert(append.summary.before.count, append.summary);
            }
            // Seal only after the records are durable. Otherwise a torn append could leave a seal
            // after records that never reached the disk.
            if is_full {
                self.seal_tail()?;
                self.remove_expired()?;
            }
        }
    }

    /// Advances to the `head` of an installed snapshot. The skipped records become a gap.
    pub(crate) fn on_snapshot_installed(&self, head: &HistoryHead) -> Result<(), DiskError> {
        let _writing = self.writing.lock();
        self.flush_locked()?;
        self.skip_to(head)
    }

    fn skip_to(&self, head: &HistoryHead) -> Result<(), DiskError> {
        if self.inner().durable.count >= head.count {
            return Ok(());
        }
        self.seal_tail()?;
        self.inner().durable = head.clone();
        self.repair_needed.notify_one();
        Ok(())
    }

    /// Seals the last segment if it is still open.
    fn seal_tail(&self) -> Result<(), DiskError> {
        let tail = self.inner().tail().cloned();
        match tail {
            Some(tail) => self.seal(tail),
            None => Ok(()),
        }
    }

    fn seal(&self, mut summary: SegmentSummary) -> Result<(), DiskError> {
        let name = file_name(summary.before.count);
        let bytes = summary.encode_seal()?;
        let sealed = self.files.append(&name, summary.len, &bytes);
        sealed.map_err(|e| DiskError::io("seal", &name, e))?;
        summary.len += bytes.len() as u64;
        summary.is_sealed = true;
        self.inner().segments.insert(summary.before.count, summary);
        Ok(())
    }

    /// Removes the oldest segments until the age and size limits are met.
    fn remove_expired(&self) -> Result<(), DiskError> {
        loop {
            let oldest = self.inner().pop_expired();
            let Some(summary) = oldest else { return Ok(()) };
            // The floor comes first, so that a crash cannot make the segment look like a gap.
            self.save_floor_locked()?;
            let name = file_name(summary.before.count);
            self.files.remove(&name).map_err(|e| DiskError::io("remove", &name, e))?;
            tracing::info!(segment = name, records = summary.count(), "removed expired history");
        }
    }

    /// Stops fetching the records before `position`, even after a restart. Blocks.
    fn raise_floor(&self, position: u64) -> Result<(), DiskError> {
        let _writing = self.writing.lock();
        {
            let mut inner = self.inner();
            inner.floor = inner.floor.max(position);
        }
        self.save_floor_locked()
    }

    fn save_floor_locked(&self) -> Result<(), DiskError> {
        let floor = self.inner().floor;
        save_floor(self.files.as_ref(), floor)
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

impl Inner {
    /// The segment that receives the next record, or `None` if a new one must be started.
    fn tail(&self) -> Option<&SegmentSummary> {
        let (_, last) = self.segments.last_key_value()?;
        (!last.is_sealed && last.after.count == self.durable.count).then_some(last)
    }

    fn next_append(&self) -> Result<Option<SegmentAppend>, DiskError> {
        if self.pending.is_empty() {
            return Ok(None);
        }
        let mut bytes = Vec::new();
        let mut summary = match self.tail() {
            Some(tail) => tail.clone(),
            None => {
                bytes = encode_header(&self.durable)?;
                SegmentSummary::empty(self.durable.clone(), 0)
            }
        };
        let offset = summary.len;
        let mut n_records = 0;
        let is_full = |summary: &SegmentSummary, bytes: &[u8]| {
            summary.count() >= SEGMENT_RECORDS || offset + bytes.len() as u64 >= SEGMENT_BYTES_MAX
        };
        for item in &self.pending {
            push_record(&mut bytes, item.record.position, &item.encoded);
            summary.add(&item.record, &item.encoded);
            n_records += 1;
            if is_full(&summary, &bytes) || bytes.len() >= HISTORY_FLUSH_BYTES {
                break;
            }
        }
        let is_full = is_full(&summary, &bytes);
        summary.len = offset + bytes.len() as u64;
        let name = file_name(summary.before.count);
        Ok(Some(SegmentAppend { name, offset, bytes, n_records, summary, is_full }))
    }

    /// Removes and returns the oldest segment if it has expired. The newest is always kept.
    fn pop_expired(&mut self) -> Option<SegmentSummary> {
        let newest = self.newest_timestamp();
        let n_records: u64 = self.segments.values().map(SegmentSummary::count).sum();
        let (first, oldest) = self.segments.first_key_value()?;
        let is_needed =
            oldest.changes > 0 && self.n_changes() - oldest.changes < HISTORY_CHANGES_KEPT;
        let is_expired =
            n_records > HISTORY_RECORDS_MAX || (is_too_old(oldest.newest, newest) && !is_needed);
        if self.segments.len() < 2 || !is_expired {
            return None;
        }
        let first = *first;
        let oldest = oldest.clone();
        self.segments.remove(&first);
        self.damaged.remove(&first);
        self.floor = self.floor.max(oldest.after.count);
        Some(oldest)
    }

    fn n_changes(&self) -> u64 {
        self.segments.values().map(|summary| summary.changes).sum()
    }

    /// The reference time for expiry. It comes from the log, not from the clock.
    fn newest_timestamp(&self) -> Timestamp {
        self.segments.last_key_value().map(|(_, last)| last.newest).unwrap_or_default()
    }

    /// The newest range of missing records.
    fn newest_gap(&self) -> Option<Gap> {
        let mut until = self.durable.clone();
        for summary in self.segments.values().rev() {
            if summary.after.count < until.count {
                let from = summary.after.count.max(self.floor);
                return (until.count > from).then_some(Gap { from, until });
            }
            until = summary.before.clone();
        }
        (until.count > self.floor).then_some(Gap { from: self.floor, until })
    }
}

fn is_too_old(created: Timestamp, now: Timestamp) -> bool {
    u128::from(now.micros_since(created)) > HISTORY_RETENTION.as_micros()
}
