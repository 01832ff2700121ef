//! openraft's log storage. Entries are appended in memory first and made durable by the writer.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use gantry_model::levels::Levels;
use gantry_model::units::{CLOCK_SKEW_MAX, Timestamp};
use gantry_wire::ErrorChain;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, RaftLogReader};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::convert;
use super::stopper::HaltReason;
use super::types::{Config, LogEntry, LogId, Vote};
use super::writer::{Completion, WriteQueue, WriteRequest};
use crate::config::{APPEND_BYTES_MAX, LOG_CACHE_BYTES, LOG_CACHE_COMMITTED_BYTES};
use crate::disk::level_file::LevelFile;
use crate::disk::log_file::{LogFile, LogMetadata, LogWrite};
use crate::disk::{Disk, DiskError};
use crate::formats::{LogIdRepr, LogRecord, VoteRepr};

/// A flush that takes this long is logged as a warning, since every change waits for a flush. A
/// lower value would warn about a busy disk; a higher one would miss a dying disk.
const SLOW_FLUSH_THRESHOLD: Duration = Duration::from_secs(1);

/// State shared by the log store, its readers and the writer.
#[derive(Debug)]
pub(crate) struct LogShared {
    file: LogFile,
    disk: Arc<dyn Disk>,
    state: Mutex<State>,
    /// The state levels that this binary supports.
    levels: Levels,
    level_file: Arc<LevelFile>,
    /// The latest timestamp of any entry, in microseconds. See `next_timestamp`.
    latest_at: AtomicU64,
    /// Set if the store stopped for a reason other than a disk failure. It is outside the lock
    /// because every read of the cluster state checks it.
    halt: OnceLock<HaltReason>,
    flush_stats: FlushStats,
}

/// Number and total duration of log flushes.
#[derive(Debug, Default)]
struct FlushStats {
    count: AtomicU64,
    time_us: AtomicU64,
}

#[derive(Debug)]
struct State {
    metadata: LogMetadata,
    /// The tail of the log: all entries that are not yet durable, and some that are.
    cache: BTreeMap<u64, CachedEntry>,
    cache_bytes: usize,
    /// Entries before this index are durable.
    durable_end: u64,
    /// The last committed entry, if it has not been recorded on disk yet.
    committed: Option<LogIdRepr>,
    /// Entries up to this index are known to be committed.
    committed_index: u64,
    failure: Option<String>,
}

#[derive(Debug)]
struct CachedEntry {
    entry: LogEntry,
    cost_bytes: usize,
}

impl LogShared {
    pub(crate) fn new(
        file: LogFile,
        disk: Arc<dyn Disk>,
        metadata: LogMetadata,
        levels: Levels,
        level_file: Arc<LevelFile>,
    ) -> Self {
        let latest_at = AtomicU64::new(metadata.latest_at.0);
        let state = State {
            cache: BTreeMap::new(),
            cache_bytes: 0,
            durable_end: metadata.last.map_or(0, |last| last.index + 1),
            committed: None,
            committed_index: metadata.committed.map_or(0, |committed| committed.index),
            failure: None,
            metadata,
        };
        let state = Mutex::new(state);
        let halt = OnceLock::new();
        let flush_stats = FlushStats::default();
        Self { file, disk, state, levels, level_file, latest_at, halt, flush_stats }
    }

    /// Why the log no longer accepts writes, if it has failed.
    pub(crate) fn failure(&self) -> Option<String> {
        self.state().failure.clone()
    }

    /// Whether there is a log at all.
    pub(crate) fn is_initialised(&self) -> bool {
        self.state().metadata.last.is_some()
    }

    /// Halts rather than truncate committed entries. A leader can only conflict with them if it has
    /// lost part of its log, for example by restoring an old backup. This node then has the only
    /// correct copy.
    fn check_not_committed(&self, from: u64) -> Result<(), HaltReason> {
        let committed = self.state().committed_index;
        if committed < from {
            return Ok(());
        }
        let halt = HaltReason::Ahead { entry: from, committed };
        self.halt(halt.clone());
        Err(halt)
    }

    /// Checks that the leader's entries match the committed entries of this node. Raft assumes that
    /// they do, and only compares later entries.
    pub(crate) fn check_committed_match(
        &self,
        vote: VoteRepr,
        sent: &[LogIdRepr],
    ) -> Result<(), HaltReason> {
        let (committed, purged, last) = {
            let state = self.state();
            // A deposed leader may send anything; Raft rejects it.
            if state.metadata.vote.is_some_and(|ours| convert::vote(ours) > convert::vote(vote)) {
                return Ok(());
            }
            let purged = state.metadata.purged.map_or(0, |purged| purged.index);
            (state.committed_index, purged, state.metadata.last)
        };
        let known = sent.iter().filter(|id| (purged + 1..=committed).contains(&id.index));
        // If two logs share an entry, they share all earlier ones (Raft's log matching property).
        let Some(theirs) = known.max_by_key(|id| id.index) else { return Ok(()) };
        // A heartbeat refers to the last entry, so there is no need to read it.
        if last == Some(*theirs) {
            return Ok(());
        }
        let ours =
            self.read_entries(theirs.index..theirs.index + 1, usize::MAX).unwrap_or_default();
        let is_same = |entry: &LogEntry| convert::log_id_repr(&entry.log_id) == *theirs;
        match ours.first() {
            Some(entry) if !is_same(entry) => {
                Err(HaltReason::Ahead { entry: theirs.index, committed })
            }
            _ => Ok(()),
        }
    }

    /// The last entry of the log, if it is durable.
    pub(crate) fn last_durable(&self) -> Option<LogIdRepr> {
        let state = self.state();
        state.metadata.last.filter(|last| last.index < state.durable_end)
    }

    /// Takes the latest timestamp from a snapshot that ends at index `last`, unless later entries
    /// in the log have already provided one.
    pub(crate) fn update_time_from_snapshot(&self, last: u64, at: Timestamp) {
        let has_later = self.state().metadata.last.is_some_and(|entry| entry.index > last);
        let update = |known| (known == 0 || !has_later).then_some(at.0);
        let _unchanged = self.latest_at.try_update(Ordering::AcqRel, Ordering::Acquire, update);
    }

    /// Returns the timestamp for a new entry. Leaders' clocks differ slightly, so a time shortly
    /// before the previous entry is rounded up. If `now` is much earlier, the previous entry came
    /// from a wrong clock that has since been corrected, and `now` is used.
    pub(crate) fn next_timestamp(&self, now: Timestamp) -> Timestamp {
        let stamped = |earlier: u64| {
            if earlier > now.0 + CLOCK_SKEW_MAX.0 * 1000 { now.0 } else { earlier.max(now.0) }
        };
        let update = |earlier| Some(stamped(earlier));
        let earlier = self.latest_at.try_update(Ordering::AcqRel, Ordering::Acquire, update);
        let earlier = earlier.unwrap_or_else(|unchanged| unchanged);
        if stamped(earlier) < earlier {
            let behind_s = Timestamp(earlier).seconds() - now.seconds();
            tracing::warn!(
                behind_s,
                "the clock is behind the log's timestamps: it is wrong now, or was wrong earlier"
            );
        }
        Timestamp(stamped(earlier))
    }

    /// The time of the last entry.
    pub(crate) fn latest_at(&self) -> Timestamp {
        Timestamp(self.latest_at.load(Ordering::Acquire))
    }

    pub(crate) fn file(&self) -> &LogFile {
        &self.file
    }

    pub(super) fn simulated_sync_delay(&self) -> Duration {
        self.disk.simulated_sync_delay()
    }

    /// Records the duration of a transaction, whether or not it succeeded.
    pub(super) fn record_flush_time(&self, took: Duration) {
        let took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.flush_stats.count.fetch_add(1, Ordering::Relaxed);
        self.flush_stats.time_us.fetch_add(took_us, Ordering::Relaxed);
        if took >= SLOW_FLUSH_THRESHOLD {
            tracing::warn!(took_ms = took_us / 1000, "the disk was slow to flush the log");
        }
    }

    /// Number and total duration of transactions.
    pub(crate) fn flush_stats(&self) -> (u64, Duration) {
        let time_us = self.flush_stats.time_us.load(Ordering::Relaxed);
        (self.flush_stats.count.load(Ordering::Relaxed), Duration::from_micros(time_us))
    }

    /// Takes the commit index to record in a transaction that makes all entries before
    /// `durable_end` durable. A majority may commit an entry before this disk has it. A commit
    /// index beyond the end of the log would prevent reopening, so it is held back until then.
    pub(super) fn take_committed(&self, durable_end: u64) -> Option<LogIdRepr> {
        self.state().committed.take_if(|committed| committed.index < durable_end)
    }

    /// The value that `durable_end` will have once `writes` are flushed.
    pub(super) fn durable_end_after(&self, writes: &[LogWrite]) -> u64 {
        self.state().durable_end.max(appended_end(writes))
    }

    /// Records a disk failure. Returns the first failure, which all later callers also get.
    pub(super) fn fail(&self, error: &DiskError) -> String {
        let mut state = self.state();
        if state.failure.is_none() {
            let reason = ErrorChain(error).to_string();
            tracing::error!(reason, "writing the log failed; the store stops");
            state.failure = Some(reason);
        }
        state.failure.clone().unwrap_or_default()
    }

    /// Stops all writing, applying and acknowledging, as after a disk failure. The first reason
    /// wins.
    pub(crate) fn halt(&self, halt: HaltReason) {
        let reason = halt.to_string();
        if self.halt.set(halt).is_ok() {
            tracing::error!(reason, "this node no longer takes part in the log; the store stops");
            self.state().failure.get_or_insert(reason);
        }
    }

    /// Why the store was halted, if it was.
    pub(crate) fn halt_reason(&self) -> Option<&HaltReason> {
        self.halt.get()
    }

    /// Describes the divergence from the other members, if one was detected.
    pub(crate) fn divergence(&self) -> Option<&Arc<str>> {
        match self.halt.get() {
            Some(HaltReason::Diverged(reason)) => Some(reason),
            Some(HaltReason::Level(_) | HaltReason::Outdated { .. } | HaltReason::Ahead { .. })
            | None => None,
        }
    }

    /// Halts the store if `error` is due to an unsupported state level, and records that level so
    /// that this binary cannot reopen the store.
    fn halt_if_unsupported(&self, error: DiskError) -> DiskError {
        if let Some(unknown) = error.to_level_error(self.levels) {
            if let Err(error) = self.level_file.raise_to(unknown.required_level()) {
                tracing::error!(%error, "could not record the reason for stopping on disk");
            }
            self.halt(HaltReason::Level(unknown));
        }
        error
    }

    pub(super) fn mark_durable(&self, writes: &[LogWrite]) {
        let mut state = self.state();
        state.durable_end = state.durable_end.max(appended_end(writes));
        state.shrink_cache();
    }

    /// Reads the entries of `range` up to `bytes_max` bytes, but at least one if any exists.
    pub(crate) fn read_entries(
        &self,
        range: std::ops::Range<u64>,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, DiskError> {
        let mut batch = EntryBatch { entries: Vec::new(), bytes: 0, bytes_max };
        let mut next = range.start;
        while next < range.end {
            // The writer may evict entries from the cache at any time.
            let cached_from = {
                let state = self.state();
                match state.cache.range(next..range.end).next() {
                    Some((index, _)) if *index == next => {
                        for cached in state.cache.range(next..range.end).map(|(_, cached)| cached) {
                            if !batch.add(cached.entry.clone(), cached.cost_bytes) {
                                break;
                            }
                        }
                        break;
                    }
                    Some((index, _)) => *index,
                    None => range.end,
                }
            };
            let records = self.file.read(next..cached_from)?;
            for record in records {
                let cost_bytes = record.cost_bytes();
                let entry = convert::log_entry(record, self.levels);
                if !batch.add(entry.map_err(|error| self.halt_if_unsupported(error))?, cost_bytes) {
                    return Ok(batch.entries);
                }
            }
            next = cached_from;
        }
        Ok(batch.entries)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// The index after the last entry that these writes append; 0 if they append none.
fn appended_end(writes: &[LogWrite]) -> u64 {
    let ends = writes.iter().filter_map(|write| match write {
        LogWrite::Append(records) => records.last().map(|(last, _)| last + 1),
        LogWrite::Vote(_) | LogWrite::Truncate { .. } | LogWrite::Purge { .. } => None,
    });
    ends.max().unwrap_or_default()
}

struct EntryBatch {
    entries: Vec<LogEntry>,
    bytes: usize,
    bytes_max: usize,
}

impl EntryBatch {
    /// Adds an entry and returns true, or returns false if it does not fit.
    fn add(&mut self, entry: LogEntry, cost_bytes: usize) -> bool {
        if !self.entries.is_empty() && self.bytes.saturating_add(cost_bytes) > self.bytes_max {
            return false;
        }
        self.bytes += cost_bytes;
        self.entries.push(entry);
        true
    }
}

impl State {
    fn push(&mut self, entry: LogEntry, record: &LogRecord) {
        let cost_bytes = record.cost_bytes();
        self.metadata.last = Some(record.id);
        self.cache_bytes += cost_bytes;
        self.cache.insert(record.id.index, CachedEntry { entry, cost_bytes });
    }

    /// Evicts the oldest durable entries until the cache is within its limits.
    fn shrink_cache(&mut self) {
        while let Some(oldest) = self.cache.first_entry() {
            let index = *oldest.key();
            let is_committed = index <= self.committed_index;
            let bytes_max = if is_committed { LOG_CACHE_COMMITTED_BYTES } else { LOG_CACHE_BYTES };
            if index >= self.durable_end || self.cache_bytes <= bytes_max {
                break;
            }
            self.cache_bytes -= oldest.remove().cost_bytes;
        }
    }

    fn drop_cached(&mut self, range: impl RangeBounds<u64>) {
        let indexes: Vec<u64> = self.cache.range(range).map(|(index, _)| *index).collect();
        for index in indexes {
            if let Some(cached) = self.cache.remove(&index) {
                self.cache_bytes -= cached.cost_bytes;
            }
        }
    }
}

/// The log as openraft sees it. Clones share the same log.
#[derive(Clone)]
pub(crate) struct LogStore {
    shared: Arc<LogShared>,
    write_queue: WriteQueue,
}

impl LogStore {
    pub(super) fn new(shared: Arc<LogShared>, write_queue: WriteQueue) -> Self {
        Self { shared, write_queue }
    }

    async fn enqueue(&self, write: LogWrite, completion: Completion) -> io::Result<()> {
        if let Some(reason) = self.shared.failure() {
            return Err(DiskError::Failed { reason }.into());
        }
        let sent = self.write_queue.send(WriteRequest { write, completion }).await;
        sent.map_err(|_| io::Error::other("the log's writer has ended"))
    }

    async fn write_and_wait(&self, write: LogWrite) -> io::Result<()> {
        let (done, durable) = oneshot::channel();
        self.enqueue(write, Completion::Caller(done)).await?;
        durable.await.map_err(|_| io::Error::other("the log's writer has ended"))?
    }
}

/// Reads the log.
#[derive(Clone)]
pub(crate) struct LogReader(Arc<LogShared>);

impl RaftLogReader<Config> for LogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<LogEntry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        Ok(self.0.read_entries(start..end, usize::MAX)?)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<LogEntry>> {
        Ok(self.0.read_entries(start..end, APPEND_BYTES_MAX)?)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.0.state().metadata.vote.map(convert::vote))
    }
}

impl RaftLogStorage<Config> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<Config>> {
        let state = self.shared.state();
        Ok(LogState {
            last_purged_log_id: state.metadata.purged.map(convert::log_id),
            last_log_id: state.metadata.last.map(convert::log_id),
        })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader(self.shared.clone())
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let repr: VoteRepr = convert::vote_repr(vote);
        self.write_and_wait(LogWrite::Vote(repr)).await?;
        self.shared.state().metadata.vote = Some(repr);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        // The next transaction records it. A separate flush would double the cost of an entry, and
        // a stale commit index only means that a restart applies some entries later.
        if let Some(committed) = committed {
            let mut state = self.shared.state();
            state.committed = Some(convert::log_id_repr(&committed));
            state.committed_index = state.committed_index.max(committed.index);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.shared.state().metadata.committed.map(convert::log_id))
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Config>) -> io::Result<()>
    where
        I: IntoIterator<Item = LogEntry> + Send,
        I::IntoIter: Send,
    {
        let mut records: Vec<(u64, Bytes)> = Vec::new();
        let mut latest = 0;
        let mut encoded = Vec::new();
        for entry in entries {
            let record = convert::log_record(&entry);
            let what = format!("log record {}", record.id.index);
            let bytes = gantry_wire::encode(&record)
                .map_err(|source| DiskError::Encode { what, source })?;
            records.push((record.id.index, bytes.into()));
            if let EntryPayload::Normal(proposal) = &entry.payload {
                latest = latest.max(proposal.entry.at.0);
            }
            encoded.push((entry, record));
        }
        self.shared.latest_at.fetch_max(latest, Ordering::AcqRel);
        {
            let mut state = self.shared.state();
            for (entry, record) in encoded {
                state.push(entry, &record);
            }
        }
        self.enqueue(LogWrite::Append(records), Completion::Raft(flushed)).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.as_ref().map_or(0, |last| last.index + 1);
        self.shared.check_not_committed(from).map_err(|halt| io::Error::other(halt.to_string()))?;
        self.write_and_wait(LogWrite::Truncate { from }).await?;
        let mut state = self.shared.state();
        state.drop_cached(from..);
        state.durable_end = state.durable_end.min(from);
        state.metadata.last = last.as_ref().map(convert::log_id_repr).or(state.metadata.purged);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let upto = convert::log_id_repr(&upto);
        {
            let mut state = self.shared.state();
            state.drop_cached(..=upto.index);
            state.metadata.purged = Some(upto);
            if state.metadata.last.is_none_or(|last| last.index <= upto.index) {
                state.metadata.last = Some(upto);
                state.durable_end = upto.index + 1;
            }
        }
        // No need to wait: entries that survive a crash are purged again.
        self.enqueue(LogWrite::Purge { upto }, Completion::Nobody).await
    }
}
