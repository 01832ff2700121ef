//! Tests for crashes, corruption, expiry and gaps in the history.

use gantry_engine::state::{EmittedRecord, HistoryEvent, HistoryHead, HistoryRecord};
use gantry_model::ids::{JobAttempt, JobId, Revision};
use gantry_model::jobs::JobRecord;
use gantry_model::units::Timestamp;
use gantry_wire::ErrorChain;

use super::damage::SegmentAssembler;
use super::fetch::FillError;
use super::{ArchiveLookup, FLOOR_FILE, Gap, History, HistoryPage};
use crate::config::{
    HISTORY_CHANGES_KEPT, HISTORY_RECORDS_MAX, HISTORY_RETENTION, SEGMENT_RECORDS,
};
use crate::disk::{Disk, DiskError, FaultyDisk};

/// Emits records as the state machine does. Record 0 holds job 1, and so on.
#[derive(Clone, Default)]
struct RecordSource {
    head: HistoryHead,
    at: Timestamp,
    emitted: Vec<EmittedRecord>,
}

impl RecordSource {
    fn with_records(n: u64) -> Self {
        let mut source = Self::default();
        source.emit(n);
        source
    }

    fn emit(&mut self, n: u64) {
        for _ in 0..n {
            let position = self.head.count;
            let job = JobRecord {
                id: JobId(position + 1),
                ops: Vec::new(),
                received: self.at,
                start: None,
                end: Some(self.at),
                attempt: JobAttempt(1),
                cancel: false,
                kill: false,
                acknowledged: true,
            };
            let event = HistoryEvent::Job { job: Box::new(job), cut: false };
            let revision = Revision(position + 10);
            let at = self.at;
            let record = HistoryRecord { position, revision, at, event };
            let encoded = record.encode().expect("encodes");
            self.head = self.head.with_record(&encoded);
            self.emitted.push(EmittedRecord { record, encoded });
        }
    }

    fn head_at(&self, count: u64) -> HistoryHead {
        let encoded = self.emitted[..count as usize].iter().map(|item| &item.encoded);
        encoded.fold(HistoryHead::default(), |head, encoded| head.with_record(encoded))
    }

    fn records_from(&self, position: u64) -> Vec<EmittedRecord> {
        self.emitted[position as usize..].to_vec()
    }
}

fn open(disk: &FaultyDisk, snapshot_head: &HistoryHead) -> Result<History, DiskError> {
    History::open(disk.open_history().expect("the medium works"), snapshot_head)
}

fn open_filled(disk: &FaultyDisk, source: &RecordSource) -> History {
    let history = open(disk, &HistoryHead::default()).expect("opens");
    history.push(source.records_from(0));
    history.flush().expect("the medium works");
    history
}

/// Reads all records back as another replica would, and verifies the hash chain.
fn assert_complete(history: &History, source: &RecordSource) {
    let mut until = source.head.clone();
    while until.count > 0 {
        let answer = history.read_chunk_before(until.count).expect("reads");
        assert!(!answer.records.is_empty(), "records before {} are missing", until.count);
        let head = HistoryHead { count: answer.first, chain: answer.chain.clone() };
        let end =
            answer.records.iter().fold(head.clone(), |head, encoded| head.with_record(encoded));
        assert_eq!(end, until);
        until = head;
    }
    assert_eq!(until, HistoryHead::default());
}

#[test]
fn crash_at_any_append_neither_loses_nor_duplicates_records() {
    let n_records = 2 * SEGMENT_RECORDS + 40;
    let source = RecordSource::with_records(n_records);
    let step = SEGMENT_RECORDS as usize / 3;
    for torn_by in [None, Some(1), Some(2), Some(3), Some(4)] {
        for n_before in 0.. {
            let disk = FaultyDisk::in_memory();
            disk.crash_at_append(n_before, torn_by);
            let history = open(&disk, &HistoryHead::default()).expect("opens");
            let mut n_flushed = 0;
            let mut crashed = false;
            for batch in source.emitted.chunks(step) {
                history.push(batch.to_vec());
                if history.flush().is_err() {
                    crashed = true;
                    break;
                }
                n_flushed += batch.len() as u64;
            }
            drop(history);
            // The entries after the last snapshot are replayed.
            let history = open(&disk, &source.head_at(n_flushed)).expect("repairs what is torn");
            history.push(source.records_from(n_flushed));
            history.flush().expect("the medium works again");
            assert_complete(&history, &source);
            drop(history);
            assert_complete(&open(&disk, &source.head).expect("opens"), &source);
            if !crashed {
                assert!(n_before > 5, "only {n_before} appends were tried");
                break;
            }
        }
    }
}

#[test]
fn torn_tail_is_truncated_and_rewritten() {
    let source = RecordSource::with_records(20);
    let disk = FaultyDisk::in_memory();
    drop(open_filled(&disk, &source));
    // The snapshot counts ten records. The last of the twenty is damaged.
    let (name, len) = disk.files().expect("the medium works").remove(0);
    disk.flip_bit_in_file(&name, len - 3, 1).expect("the medium works");
    let history = open(&disk, &source.head_at(10)).expect("repairs");
    assert_eq!(history.inner().durable.count, 19);
    history.push(source.records_from(10));
    history.flush().expect("the medium works");
    assert_complete(&history, &source);
}

#[test]
fn damaged_record_covered_by_the_snapshot_is_reported_on_open() {
    let source = RecordSource::with_records(20);
    let disk = FaultyDisk::in_memory();
    drop(open_filled(&disk, &source));
    let (name, len) = disk.files().expect("the medium works").remove(0);
    disk.flip_bit_in_file(&name, len / 2, 1).expect("the medium works");
    let error = ErrorChain(&open(&disk, &source.head).expect_err("corrupt")).to_string();
    assert!(error.starts_with("history segment 0 is corrupt: record "), "{error}");
    assert!(error.ends_with("its checksum does not match"), "{error}");
}

#[test]
fn damaged_record_in_a_sealed_segment_is_reported_on_read() {
    let source = RecordSource::with_records(SEGMENT_RECORDS + 10);
    let disk = FaultyDisk::in_memory();
    drop(open_filled(&disk, &source));
    let (name, len) = disk.files().expect("the medium works").remove(0);
    disk.flip_bit_in_file(&name, len / 2, 1).expect("the medium works");
    let history = open(&disk, &source.head).expect("opens");
    assert_eq!(history.find(JobId(SEGMENT_RECORDS)).expect("noticed"), ArchiveLookup::BeingFetched);
    history.mark_unrecoverable(&history.newest_damaged().expect("noticed"));
    let error = ErrorChain(&history.find(JobId(SEGMENT_RECORDS)).expect_err("corrupt")).to_string();
    assert!(error.starts_with("history segment 0 is corrupt: record "), "{error}");
    let later = history.find(JobId(SEGMENT_RECORDS + 1)).expect("the other one is whole");
    assert!(matches!(later, ArchiveLookup::Found(_)), "{later:?}");
    let newest = history.read_newest_jobs(1_000).expect("the other one is whole");
    assert_eq!((newest.jobs.len(), newest.damaged), (10, vec![error]));
}

#[test]
fn damaged_segment_is_replaced_only_by_the_original_records() {
    let source = RecordSource::with_records(2 * SEGMENT_RECORDS + 10);
    let remote = open_filled(&FaultyDisk::in_memory(), &source);
    let disk = FaultyDisk::in_memory();
    drop(open_filled(&disk, &source));
    let (name, len) = disk.files().expect("the medium works").remove(1);
    disk.flip_bit_in_file(&name, len / 2, 1).expect("the medium works");
    let history = open(&disk, &source.head).expect("opens");
    let job = JobId(SEGMENT_RECORDS + 7);
    assert_eq!(history.find(job).expect("noticed"), ArchiveLookup::BeingFetched);
    let damaged = history.newest_damaged().expect("noticed");
    assert_eq!(damaged.before.count, SEGMENT_RECORDS);

    let mut assembler = SegmentAssembler::new(&damaged);
    while let Some(end) = assembler.next_end() {
        let answer = remote.read_chunk_before(end.count).expect("reads");
        // Include a record of the previous segment, as if the peer had other segment boundaries.
        let begin = source.head_at(answer.first - 1);
        let before = source.emitted[answer.first as usize - 1].encoded.clone().into();
        let records: Vec<_> = std::iter::once(before).chain(answer.records).collect();
        assembler.add_chunk(begin, &records);
    }
    let original = assembler.into_records();
    let mut forged = original.clone();
    forged.swap(3, 4);
    let error = history.replace(&damaged, &forged).expect_err("not what was there");
    assert!(matches!(error, FillError::Mismatch(_)), "{error:?}");
    assert_eq!(history.find(job).expect("still damaged"), ArchiveLookup::BeingFetched);

    history.replace(&damaged, &original).expect("it is what was there");
    assert!(history.newest_damaged().is_none());
    assert_complete(&history, &source);
    drop(history);
    assert_complete(&open(&disk, &source.head).expect("opens"), &source);
}

#[test]
fn a_history_of_another_state_is_refused() {
    let source = RecordSource::with_records(20);
    let disk = FaultyDisk::in_memory();
    drop(open_filled(&disk, &source));
    let other = HistoryHead { chain: "00".into(), ..source.head };
    let error = ErrorChain(&open(&disk, &other).expect_err("refused")).to_string();
    assert!(error.contains("corrupt"), "{error}");
}

// covers: S229
#[test]
fn segments_expire_when_their_newest_record_is_too_old() {
    let mut source = RecordSource::with_records(SEGMENT_RECORDS);
    source.at = Timestamp(source.at.0 + HISTORY_RETENTION.as_micros() as u64);
    source.emit(SEGMENT_RECORDS);
    let disk = FaultyDisk::in_memory();
    let history = open_filled(&disk, &source);
    assert_eq!(disk.files().expect("the medium works").len(), 2, "not older than that");
    source.at.0 += 1;
    source.emit(SEGMENT_RECORDS);
    history.push(source.records_from(2 * SEGMENT_RECORDS));
    history.flush().expect("the medium works");
    let files = disk.files().expect("the medium works");
    assert_eq!(files.iter().filter(|(name, _)| !name.ends_with(FLOOR_FILE)).count(), 2);
    assert_eq!(history.find(JobId(1)).expect("reads"), ArchiveLookup::Unknown);
    let kept = history.find(JobId(SEGMENT_RECORDS + 1)).expect("reads");
    assert!(matches!(kept, ArchiveLookup::Found(_)), "{kept:?}");
}

#[test]
fn expired_records_are_not_fetched_after_a_restart() {
    let mut source = RecordSource::with_records(SEGMENT_RECORDS);
    source.at = Timestamp(HISTORY_RETENTION.as_micros() as u64 + 1);
    source.emit(SEGMENT_RECORDS);
    let disk = FaultyDisk::in_memory();
    drop(open_filled(&disk, &source));
    let history = open(&disk, &source.head).expect("opens");
    assert_eq!(history.find(JobId(1)).expect("reads"), ArchiveLookup::Unknown);
    assert_eq!(history.read_page_before(0, SEGMENT_RECORDS).expect("reads"), HistoryPage::Gone);
    let answer = history.read_chunk_before(SEGMENT_RECORDS).expect("reads");
    assert_eq!(answer.lowest, Some(SEGMENT_RECORDS), "other replicas can stop fetching too");
}

#[test]
fn expired_gap_after_an_older_segment_is_not_fetched() {
    let source = RecordSource::with_records(20);
    let disk = FaultyDisk::in_memory();
    let history = open(&disk, &HistoryHead::default()).expect("opens");
    history.push(source.emitted[..10].to_vec());
    history.on_snapshot_installed(&source.head).expect("the medium works");
    assert_eq!(history.find(JobId(15)).expect("reads"), ArchiveLookup::BeingFetched);
    history.raise_floor(20).expect("the medium works");
    drop(history);
    let history = open(&disk, &source.head).expect("opens");
    assert_eq!(history.find(JobId(15)).expect("reads"), ArchiveLookup::Unknown);
    assert!(matches!(history.find(JobId(5)).expect("reads"), ArchiveLookup::Found(_)));
    assert_eq!(history.read_chunk_before(20).expect("reads").lowest, Some(20));
}

#[test]
fn oldest_segments_expire_when_there_are_too_many_records() {
    let disk = FaultyDisk::in_memory();
    let history = open_filled(&disk, &RecordSource::with_records(3 * SEGMENT_RECORDS));
    let mut inner = history.inner();
    assert_eq!(inner.pop_expired(), None);
    inner.segments.last_entry().expect("some").get_mut().after.count += HISTORY_RECORDS_MAX;
    assert_eq!(inner.pop_expired().map(|expired| expired.before.count), Some(0));
    assert_eq!(inner.pop_expired().map(|expired| expired.before.count), Some(SEGMENT_RECORDS));
    assert_eq!(inner.pop_expired(), None, "the newest stays");
}

#[test]
fn gap_left_by_a_snapshot_is_filled_from_another_replica() {
    let mut source = RecordSource::with_records(3 * SEGMENT_RECORDS + 7);
    let remote = open_filled(&FaultyDisk::in_memory(), &source);
    let disk = FaultyDisk::in_memory();
    let local = open(&disk, &HistoryHead::default()).expect("opens");
    local.push(source.emitted[..10].to_vec());
    local.on_snapshot_installed(&source.head).expect("the medium works");
    assert_eq!(local.find(JobId(500)).expect("reads"), ArchiveLookup::BeingFetched);
    // New records keep arriving in the meantime.
    let before = source.head.count;
    source.emit(5);
    local.push(source.records_from(before));
    local.flush().expect("the medium works");

    let mut n_chunks = 0;
    loop {
        let gap = local.inner().newest_gap();
        let Some(gap) = gap else { break };
        let answer = remote.read_chunk_before(gap.until.count).expect("reads");
        local.fill(&gap, &answer).expect("fits");
        n_chunks += 1;
    }
    assert_eq!(n_chunks, 4);
    assert_complete(&local, &source);
    assert!(matches!(local.find(JobId(500)).expect("reads"), ArchiveLookup::Found(_)));
    assert_eq!(local.find(JobId(5_000)).expect("reads"), ArchiveLookup::Unknown);
    drop(local);
    assert_complete(&open(&disk, &source.head).expect("opens"), &source);
}

#[test]
fn record_that_breaks_the_hash_chain_is_rejected() {
    let source = RecordSource::with_records(20);
    let remote = open_filled(&FaultyDisk::in_memory(), &source);
    let local = open(&FaultyDisk::in_memory(), &source.head).expect("opens");
    let gap = local.inner().newest_gap().expect("everything is missing");
    assert_eq!(gap, Gap { from: 0, until: source.head.clone() });
    let mut answer = remote.read_chunk_before(20).expect("reads");
    let mut forged = HistoryRecord::decode(&answer.records[4]).expect("decodes");
    forged.at.0 += 1;
    answer.records[4] = forged.encode().expect("encodes").into();
    let error = local.fill(&gap, &answer).expect_err("refused");
    assert!(matches!(error, FillError::Mismatch(_)), "{error:?}");
    assert!(local.inner().segments.is_empty(), "nothing of it was kept");
}

#[test]
fn pages_are_read_newest_first_from_memory_and_from_files() {
    let mut source = RecordSource::with_records(SEGMENT_RECORDS + 10);
    let history = open_filled(&FaultyDisk::in_memory(), &source);
    source.emit(5);
    history.push(source.records_from(SEGMENT_RECORDS + 10));
    let mut before = source.head.count;
    let mut positions = Vec::new();
    while let HistoryPage::Records(records) = history.read_page_before(3, before).expect("reads") {
        before -= records.len() as u64;
        positions.extend(records.iter().map(|record| record.position));
    }
    assert_eq!(positions, (3..source.head.count).rev().collect::<Vec<_>>());
}

#[test]
fn old_changes_stay_until_there_are_enough_newer_ones() {
    let history =
        open_filled(&FaultyDisk::in_memory(), &RecordSource::with_records(2 * SEGMENT_RECORDS));
    let mut inner = history.inner();
    inner.segments.first_entry().expect("some").get_mut().changes = 1;
    for (n_newer, expires) in [(HISTORY_CHANGES_KEPT - 1, false), (HISTORY_CHANGES_KEPT, true)] {
        let last = inner.segments.last_entry().expect("some").into_mut();
        last.changes = n_newer;
        last.newest = Timestamp(u64::MAX);
        assert_eq!(inner.pop_expired().is_some(), expires, "{n_newer}");
    }
}
