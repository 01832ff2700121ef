//! Reading the history, for queries and for other replicas.

use bytes::Bytes;
use gantry_engine::state::{HistoryHead, HistoryRecord};
use gantry_model::ids::JobId;
use gantry_model::jobs::JobRecord;
use gantry_wire::ErrorChain;

use super::History;
use super::opening::read_range;
use super::segment::{
    FrameReader, NextFrame, SegmentSummary, corruption_error, decode_record, file_name,
};
use crate::config::{HISTORY_CHUNK_BYTES, SEGMENT_RECORDS};
use crate::disk::DiskError;
use crate::formats::HistoryAnswer;

/// The result of looking up a job in the history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveLookup {
    Found(Box<JobRecord>),
    /// Not found so far, but missing or damaged history is still being fetched from other replicas.
    BeingFetched,
    /// The job was never archived or has expired.
    Unknown,
}

/// The newest jobs in the history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchivedJobs {
    /// Newest first.
    pub jobs: Vec<JobRecord>,
    /// Whether some jobs may be missing because history is still being fetched.
    pub being_fetched: bool,
    /// An error message for each damaged segment that no other replica has.
    pub damaged: Vec<String>,
}

/// A page of history records, read backwards from a position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryPage {
    /// Consecutive records, newest first. Never empty.
    Records(Vec<HistoryRecord>),
    /// The records are missing or damaged here and are being fetched from another replica.
    BeingFetched,
    /// The records never existed or have expired.
    Gone,
}

/// The segments that a read had to skip.
struct SkippedSegments {
    /// Whether a skipped segment may still be fetched from another replica.
    being_fetched: bool,
    /// The errors of the segments that cannot be fetched.
    damaged: Vec<DiskError>,
}

/// The records of one segment, decoded on access.
struct Records {
    first: u64,
    bytes: Vec<u8>,
    ranges: Vec<std::ops::Range<usize>>,
}

impl Records {
    fn get(&self, position: u64) -> Result<HistoryRecord, DiskError> {
        decode_record(position, self.encoded(position))
            .map_err(|error| corruption_error(self.first, format!("record {position}: {error}")))
    }

    fn encoded(&self, position: u64) -> &[u8] {
        &self.bytes[self.ranges[(position - self.first) as usize].clone()]
    }

    fn positions(&self) -> std::ops::Range<u64> {
        self.first..self.first + self.ranges.len() as u64
    }
}

impl History {
    /// Looks up a job, skipping damaged segments. Blocks.
    ///
    /// # Errors
    /// If the job may be in a damaged segment that no other replica has.
    pub(crate) fn find(&self, job: JobId) -> Result<ArchiveLookup, DiskError> {
        let (segments, has_gap) = {
            let inner = self.inner();
            let mut pending = inner.pending.iter().rev().filter_map(|item| item.record.job());
            if let Some(found) = pending.find(|record| record.id == job) {
                return Ok(ArchiveLookup::Found(Box::new(found.clone())));
            }
            let may_hold = |summary: &&SegmentSummary| {
                summary.jobs.is_some_and(|(low, high)| (low..=high).contains(&job))
            };
            let segments: Vec<SegmentSummary> =
                inner.segments.values().rev().filter(may_hold).cloned().collect();
            (segments, inner.newest_gap().is_some())
        };
        let mut skipped = SkippedSegments { being_fetched: has_gap, damaged: Vec::new() };
        for summary in segments {
            let Some(records) = self.read_or_skip(&summary, &mut skipped) else { continue };
            for position in records.positions().rev() {
                let record = records.get(position)?;
                if let Some(found) = record.job().filter(|found| found.id == job) {
                    return Ok(ArchiveLookup::Found(Box::new(found.clone())));
                }
            }
        }
        match skipped.damaged.into_iter().next() {
            Some(error) => Err(error),
            None if skipped.being_fetched => Ok(ArchiveLookup::BeingFetched),
            None => Ok(ArchiveLookup::Unknown),
        }
    }

    /// Returns up to `max` of the newest jobs from the readable segments. Blocks.
    pub(crate) fn read_newest_jobs(&self, max: usize) -> Result<ArchivedJobs, DiskError> {
        let (mut jobs, segments, being_fetched) = {
            let inner = self.inner();
            let pending = inner.pending.iter().rev().filter_map(|item| item.record.job().cloned());
            let jobs: Vec<JobRecord> = pending.take(max).collect();
            let segments: Vec<SegmentSummary> = inner.segments.values().rev().cloned().collect();
            (jobs, segments, inner.newest_gap().is_some())
        };
        let mut skipped = SkippedSegments { being_fetched, damaged: Vec::new() };
        for summary in segments {
            if jobs.len() >= max {
                break;
            }
            let Some(records) = self.read_or_skip(&summary, &mut skipped) else { continue };
            for position in records.positions().rev() {
                if jobs.len() < max
                    && let Some(job) = records.get(position)?.job()
                {
                    jobs.push(job.clone());
                }
            }
        }
        let damaged = skipped.damaged.iter().map(|error| ErrorChain(error).to_string()).collect();
        Ok(ArchivedJobs { jobs, being_fetched: skipped.being_fetched, damaged })
    }

    /// Returns a page with the newest records in `lowest..before`. Blocks.
    pub(crate) fn read_page_before(
        &self,
        lowest: u64,
        before: u64,
    ) -> Result<HistoryPage, DiskError> {
        let summary = {
            let inner = self.inner();
            let pending = inner.pending.iter().rev().map(|item| &item.record);
            let pending = pending.filter(|record| (lowest..before).contains(&record.position));
            let pending: Vec<_> = pending.take(SEGMENT_RECORDS as usize).cloned().collect();
            if !pending.is_empty() {
                return Ok(HistoryPage::Records(pending));
            }
            let below = inner.segments.range(..before).next_back().map(|(_, summary)| summary);
            match below.filter(|summary| before > lowest && summary.contains(before - 1)) {
                Some(summary) => summary.clone(),
                None if before > lowest.max(inner.floor) && inner.newest_gap().is_some() => {
                    return Ok(HistoryPage::BeingFetched);
                }
                None => return Ok(HistoryPage::Gone),
            }
        };
        let records = match self.read_segment(&summary) {
            Ok(Some(records)) => records,
            Ok(None) => return Ok(HistoryPage::Gone),
            Err(error) if self.record_damage(&summary, &error) => {
                return Ok(HistoryPage::BeingFetched);
            }
            Err(error) => return Err(error),
        };
        let positions = (lowest.max(records.first)..before).rev();
        positions
            .map(|position| records.get(position))
            .collect::<Result<_, _>>()
            .map(HistoryPage::Records)
    }

    /// Returns a chunk for another replica: records of one segment that end at `before`. Blocks.
    pub(crate) fn read_chunk_before(&self, before: u64) -> Result<HistoryAnswer, DiskError> {
        let (summary, lowest) = {
            let inner = self.inner();
            let below = inner.segments.range(..before).next_back().map(|(_, summary)| summary);
            let summary =
                below.filter(|summary| before > 0 && summary.contains(before - 1)).cloned();
            // A replica with a gap cannot tell where the history begins.
            let lowest = inner.newest_gap().is_none().then(|| {
                let first = inner.segments.first_key_value().map(|(first, _)| *first);
                first.unwrap_or(inner.durable.count).max(inner.floor)
            });
            (summary, lowest.filter(|_| inner.durable.count >= before))
        };
        let empty = HistoryAnswer { first: before, chain: String::new(), records: vec![], lowest };
        let Some(summary) = summary else { return Ok(empty) };
        let records = self.read_segment(&summary).inspect_err(|error| {
            self.record_damage(&summary, error);
        })?;
        let Some(records) = records else { return Ok(empty) };
        let mut first = before;
        let mut n_bytes = 0;
        while first > records.first && n_bytes < HISTORY_CHUNK_BYTES {
            first -= 1;
            n_bytes += records.encoded(first).len();
        }
        let start = summary.before.clone();
        let head = (start.count..first)
            .fold(start, |head: HistoryHead, position| head.with_record(records.encoded(position)));
        let copied =
            (first..before).map(|position| Bytes::copy_from_slice(records.encoded(position)));
        Ok(HistoryAnswer { first, chain: head.chain, records: copied.collect(), lowest })
    }

    /// Reads a segment, or records in `skipped` why it is unreadable.
    fn read_or_skip(
        &self,
        summary: &SegmentSummary,
        skipped: &mut SkippedSegments,
    ) -> Option<Records> {
        match self.read_segment(summary) {
            Ok(records) => return records,
            Err(error) if self.record_damage(summary, &error) => skipped.being_fetched = true,
            Err(error) => skipped.damaged.push(error),
        }
        None
    }

    /// Reads a segment. Returns `None` if it has just expired and was removed.
    fn read_segment(&self, summary: &SegmentSummary) -> Result<Option<Records>, DiskError> {
        let first = summary.before.count;
        let bytes = match read_range(self.files.as_ref(), &file_name(first), 0, summary.len) {
            Ok(bytes) => bytes,
            Err(_) if !self.inner().segments.contains_key(&first) => return Ok(None),
            Err(error) => return Err(error),
        };
        let mut frames = FrameReader::new(first, &bytes)?;
        let mut head = frames.read_header()?;
        let mut ranges = Vec::new();
        for position in first..summary.after.count {
            match frames.next(position)? {
                NextFrame::Record(range) => {
                    head = head.with_record(&bytes[range.clone()]);
                    ranges.push(range);
                }
                NextFrame::Seal | NextFrame::End => {
                    let detail = format!("it ends before record {position}");
                    return Err(corruption_error(first, detail));
                }
            }
        }
        if head != summary.after {
            return Err(corruption_error(first, "its records do not match its chain"));
        }
        Ok(Some(Records { first, bytes, ranges }))
    }
}
