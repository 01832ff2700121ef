//! The log file: records, vote and metadata in one redb database.
//!
//! Every transaction uses a two-phase commit. redb's crash bugs came from mixing one-phase and
//! two-phase commits, and only the latter survive a second crash during repair.

use std::ops::{Bound, Range};

use bytes::Bytes;
use gantry_model::fault_injection;
use gantry_model::fault_injection::Guard;
use gantry_model::ids::NodeUuid;
use gantry_model::levels::Levels;
use gantry_model::units::Timestamp;
use parking_lot::RwLock;
use redb::{
    BackendError, Database, Durability, ReadTransaction, ReadableDatabase, ReadableTable,
    StorageBackend, TableDefinition, WriteTransaction,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::checksum::{RECORD_CHECKSUM_BYTES, record_checksum};
use super::{Disk, DiskError, unfinished};
use crate::config::PAGE_CACHE_BYTES;
use crate::formats::{LOG_VERSION, LogIdRepr, LogRecord, MembershipRepr, RecordPayload, VoteRepr};
use crate::level::decode_entry;

const RECORDS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("records");
const METADATA: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("metadata");

const HEADER_KEY: &str = "header";
const VOTE_KEY: &str = "vote";
const COMMITTED_KEY: &str = "committed";
const PURGED_KEY: &str = "purged";

/// Index that goes into the checksum of a metadata value. No record ever has this index.
const METADATA_CHECKSUM_INDEX: u64 = u64::MAX;

/// Identifies the file. Its schema never changes, so that every release can read the version.
#[derive(Debug, Serialize, Deserialize)]
struct FileHeader {
    version: u32,
    node: NodeUuid,
}

/// A change to the log. A transaction applies several of them in order.
#[derive(Debug)]
pub(crate) enum LogWrite {
    /// Appends encoded records, each given with its index.
    Append(Vec<(u64, Bytes)>),
    /// Saves the vote.
    Vote(VoteRepr),
    /// Removes the records from this index on.
    Truncate { from: u64 },
    /// Removes the records up to and including this one.
    Purge { upto: LogIdRepr },
}

impl LogWrite {
    pub(crate) fn cost_bytes(&self) -> usize {
        match self {
            Self::Append(records) => records.iter().map(|(_, bytes)| bytes.len()).sum(),
            Self::Vote(_) | Self::Truncate { .. } | Self::Purge { .. } => size_of::<Self>(),
        }
    }
}

/// Metadata of the log, read or computed when the file is opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogMetadata {
    pub(crate) vote: Option<VoteRepr>,
    /// The last entry known to be committed; may lag.
    pub(crate) committed: Option<LogIdRepr>,
    /// The last entry that was purged from the start of the log.
    pub(crate) purged: Option<LogIdRepr>,
    pub(crate) last: Option<LogIdRepr>,
    /// Timestamp of the last entry that carries a command.
    pub(crate) latest_at: Timestamp,
    /// The members according to the last membership entry.
    pub(crate) members: Option<MembershipRepr>,
}

/// The log database. After `close`, reads and writes fail with `DiskError::Closed`.
#[derive(Debug)]
pub(crate) struct LogFile {
    database: RwLock<Option<Database>>,
}

impl LogFile {
    /// Opens or creates the log of `node` and verifies all its records.
    pub(crate) fn open(
        disk: &dyn Disk,
        node: NodeUuid,
        levels: Levels,
    ) -> Result<(Self, LogMetadata), DiskError> {
        let backend = disk.open_log().map_err(|e| DiskError::io("open", "the log", e))?;
        if unfinished::reset_if_unfinished(backend.as_ref())
            .map_err(|e| DiskError::io("read", "the log", e))?
        {
            tracing::warn!(%node, "creation of the log was interrupted earlier; creating it again");
        }
        Self::open_backend(backend, node, levels)
    }

    /// Opens a log that `node` has used before. The node may have voted, so a log that is empty or
    /// has lost the vote is reported as corrupt.
    pub(crate) fn open_existing(
        disk: &dyn Disk,
        node: NodeUuid,
        levels: Levels,
    ) -> Result<(Self, LogMetadata), DiskError> {
        let corrupt = |detail: &str| DiskError::corrupt("the log", detail);
        let backend = disk.open_log().map_err(|e| DiskError::io("open", "the log", e))?;
        if unfinished::is_blank(backend.as_ref())
            .map_err(|e| DiskError::io("read", "the log", e))?
        {
            return Err(corrupt("it is empty, although this node has used it"));
        }
        let (file, metadata) = Self::open_backend(backend, node, levels)?;
        if metadata.last.is_some() && metadata.vote.is_none() {
            return Err(corrupt("it has entries, but not the vote of this node"));
        }
        Ok((file, metadata))
    }

    fn open_backend(
        backend: Box<dyn StorageBackend>,
        node: NodeUuid,
        levels: Levels,
    ) -> Result<(Self, LogMetadata), DiskError> {
        let database = Database::builder()
            .set_cache_size(PAGE_CACHE_BYTES)
            // A plain open trusts the pages and may panic on an altered file.
            .set_check_integrity_on_open(true)
            .create_with_backend(BoxedBackend(backend))
            .map_err(|e| DiskError::log("open", e))?;
        let file = Self { database: RwLock::new(Some(database)) };
        file.check_header(node)?;
        let metadata = file.check_records(levels)?;
        Ok((file, metadata))
    }

    /// Applies all `writes` atomically and durably.
    pub(crate) fn write(
        &self,
        writes: &[LogWrite],
        committed: Option<LogIdRepr>,
    ) -> Result<(), DiskError> {
        self.run_transaction("write", |tx| {
            let mut records = tx.open_table(RECORDS).map_err(|e| DiskError::log("write", e))?;
            let mut metadata = tx.open_table(METADATA).map_err(|e| DiskError::log("write", e))?;
            for write in writes {
                match write {
                    LogWrite::Append(new_records) => {
                        for (index, bytes) in new_records {
                            let stored = with_checksum(*index, bytes);
                            records
                                .insert(index, stored.as_slice())
                                .map_err(|e| DiskError::log("append to", e))?;
                        }
                    }
                    LogWrite::Vote(vote) => put_metadata(&mut metadata, VOTE_KEY, vote)?,
                    LogWrite::Truncate { from } => records
                        .retain_in(*from.., |_, _| false)
                        .map_err(|e| DiskError::log("truncate", e))?,
                    LogWrite::Purge { upto } => {
                        records
                            .retain_in(..=upto.index, |_, _| false)
                            .map_err(|e| DiskError::log("purge", e))?;
                        put_metadata(&mut metadata, PURGED_KEY, upto)?;
                    }
                }
            }
            if let Some(committed) = committed {
                put_metadata(&mut metadata, COMMITTED_KEY, &committed)?;
            }
            Ok(())
        })
    }

    /// Reads the records that exist in `range`. A gap between them is an error.
    pub(crate) fn read(&self, range: Range<u64>) -> Result<Vec<LogRecord>, DiskError> {
        let tx = self.begin_read()?;
        let table = tx.open_table(RECORDS).map_err(|e| DiskError::log("read", e))?;
        let mut records = Vec::new();
        for row in table.range(range).map_err(|e| DiskError::log("read", e))? {
            let (index, stored) = row.map_err(|e| DiskError::log("read", e))?;
            let record = decode_record(index.value(), stored.value())?;
            check_consecutive(records.last().map(|last: &LogRecord| last.id.index), index.value())?;
            records.push(record);
        }
        Ok(records)
    }

    /// Closes the file once running transactions have finished. The file can then be opened again,
    /// even while this value is still alive.
    pub(crate) fn close(&self) {
        drop(self.database.write().take());
    }

    fn run_transaction(
        &self,
        action: &'static str,
        change: impl FnOnce(&WriteTransaction) -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        let database = self.database.read();
        let database = database.as_ref().ok_or(DiskError::Closed)?;
        let mut tx = database.begin_write().map_err(|e| DiskError::log(action, e))?;
        tx.set_two_phase_commit(true);
        if !fault_injection::is_enabled(Guard::Fsync) {
            tx.set_durability(Durability::None).map_err(|e| DiskError::log(action, e))?;
        }
        change(&tx)?;
        tx.commit().map_err(|e| DiskError::log("commit to", e))
    }

    fn begin_read(&self) -> Result<ReadTransaction, DiskError> {
        let database = self.database.read();
        let database = database.as_ref().ok_or(DiskError::Closed)?;
        database.begin_read().map_err(|e| DiskError::log("read", e))
    }

    fn check_header(&self, node: NodeUuid) -> Result<(), DiskError> {
        let mut existing = None;
        self.run_transaction("open", |tx| {
            tx.open_table(RECORDS).map_err(|e| DiskError::log("open", e))?;
            let mut metadata = tx.open_table(METADATA).map_err(|e| DiskError::log("open", e))?;
            existing = get_metadata::<FileHeader>(&metadata, HEADER_KEY)?;
            if existing.is_none() {
                put_metadata(
                    &mut metadata,
                    HEADER_KEY,
                    &FileHeader { version: LOG_VERSION, node },
                )?;
            }
            Ok(())
        })?;
        match existing {
            Some(header) if header.version != LOG_VERSION => Err(DiskError::UnknownVersion {
                file: "the log",
                found: header.version,
                known: LOG_VERSION,
            }),
            Some(header) if header.node != node => {
                Err(DiskError::WrongNode { found: header.node.to_string(), this: node.to_string() })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Reads every record, so that corruption is reported at startup and not on first use.
    fn check_records(&self, levels: Levels) -> Result<LogMetadata, DiskError> {
        let tx = self.begin_read()?;
        let table = tx.open_table(METADATA).map_err(|e| DiskError::log("read", e))?;
        let mut metadata = LogMetadata {
            vote: get_metadata(&table, VOTE_KEY)?,
            committed: get_metadata(&table, COMMITTED_KEY)?,
            purged: get_metadata(&table, PURGED_KEY)?,
            last: None,
            latest_at: Timestamp::default(),
            members: None,
        };
        metadata.last = metadata.purged;
        let mut last_entry = None;
        let table = tx.open_table(RECORDS).map_err(|e| DiskError::log("read", e))?;
        for row in table.iter().map_err(|e| DiskError::log("read", e))? {
            let (index, stored) = row.map_err(|e| DiskError::log("read", e))?;
            let record = decode_record(index.value(), stored.value())?;
            check_consecutive(metadata.last.map(|last| last.index), index.value())?;
            metadata.last = Some(record.id);
            match record.payload {
                RecordPayload::Entry(encoded) => last_entry = Some((record.id.index, encoded)),
                RecordPayload::Membership(members) => metadata.members = Some(members),
                RecordPayload::Blank => {}
            }
        }
        if let Some((index, encoded)) = last_entry {
            metadata.latest_at = decode_entry(index, &encoded, levels)?.at;
        }
        Ok(metadata)
    }
}

fn check_consecutive(previous: Option<u64>, index: u64) -> Result<(), DiskError> {
    match previous {
        Some(previous) if previous + 1 != index => {
            let detail = format!("it is followed by record {index}");
            Err(DiskError::corrupt(format!("log record {previous}"), detail))
        }
        Some(_) | None => Ok(()),
    }
}

fn with_checksum(index: u64, bytes: &[u8]) -> Vec<u8> {
    let mut stored = Vec::with_capacity(RECORD_CHECKSUM_BYTES + bytes.len());
    stored.extend(record_checksum(index, bytes));
    stored.extend(bytes);
    stored
}

/// Verifies the checksum that [`with_checksum`] added and returns the bytes after it.
fn verify_checksum<'a>(index: u64, stored: &'a [u8], what: &str) -> Result<&'a [u8], DiskError> {
    let (sum, bytes) = stored
        .split_at_checked(RECORD_CHECKSUM_BYTES)
        .ok_or_else(|| DiskError::corrupt(what, "it is shorter than its checksum"))?;
    if sum == record_checksum(index, bytes) {
        Ok(bytes)
    } else {
        Err(DiskError::corrupt(what, "its checksum does not match"))
    }
}

fn decode_record(index: u64, stored: &[u8]) -> Result<LogRecord, DiskError> {
    let what = format!("log record {index}");
    let bytes = verify_checksum(index, stored, &what)?;
    let record: LogRecord =
        gantry_wire::decode(bytes).map_err(|e| DiskError::corrupt(&*what, e.to_string()))?;
    if record.id.index != index {
        return Err(DiskError::corrupt(
            what,
            format!("it identifies itself as {}", record.id.index),
        ));
    }
    Ok(record)
}

fn get_metadata<T: DeserializeOwned>(
    table: &impl ReadableTable<&'static str, &'static [u8]>,
    name: &'static str,
) -> Result<Option<T>, DiskError> {
    let Some(stored) = table.get(name).map_err(|e| DiskError::log("read", e))? else {
        return Ok(None);
    };
    let what = format!("log metadata {name}");
    let bytes = verify_checksum(METADATA_CHECKSUM_INDEX, stored.value(), &what)?;
    gantry_wire::decode(bytes).map(Some).map_err(|e| DiskError::corrupt(what, e.to_string()))
}

fn put_metadata<T: Serialize>(
    table: &mut redb::Table<'_, &'static str, &'static [u8]>,
    name: &'static str,
    value: &T,
) -> Result<(), DiskError> {
    let bytes = gantry_wire::encode(value)
        .map_err(|source| DiskError::Encode { what: format!("log metadata {name}"), source })?;
    table
        .insert(name, with_checksum(METADATA_CHECKSUM_INDEX, &bytes).as_slice())
        .map_err(|e| DiskError::log("write metadata to", e))?;
    Ok(())
}

/// Lets redb use a boxed backend.
#[derive(Debug)]
struct BoxedBackend(Box<dyn StorageBackend>);

impl StorageBackend for BoxedBackend {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.0.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.0.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.0.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.0.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.try_lock_range(start, end)
    }

    fn try_lock_shared_range(
        &self,
        start: Bound<u64>,
        end: Bound<u64>,
    ) -> Result<bool, BackendError> {
        self.0.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.query_lock_range(start, end)
    }
}

#[cfg(test)]
mod tests {
    use gantry_engine::state::STATE_LEVELS;
    use gantry_wire::ErrorChain;

    use super::*;
    use crate::disk::FaultyDisk;

    const NODE: NodeUuid = NodeUuid(uuid::Uuid::nil());

    fn record(index: u64) -> (u64, Bytes) {
        let id = LogIdRepr { term: 1, index };
        let bytes = gantry_wire::encode(&LogRecord { id, payload: RecordPayload::Blank });
        (index, bytes.expect("encodes").into())
    }

    fn log_with_indexes(indexes: &[u64]) -> (FaultyDisk, LogFile) {
        let disk = FaultyDisk::in_memory();
        let (file, metadata) = LogFile::open(&disk, NODE, STATE_LEVELS).expect("opens");
        assert_eq!(metadata, LogMetadata::default());
        let records = indexes.iter().map(|index| record(*index)).collect();
        file.write(&[LogWrite::Append(records)], None).expect("writes");
        (disk, file)
    }

    /// Overwrites record `index` with raw bytes, as a bug or faulty memory might.
    fn overwrite(file: &LogFile, index: u64, stored: &[u8]) {
        file.run_transaction("write", |tx| {
            let mut table = tx.open_table(RECORDS).expect("opens");
            table.insert(index, stored).expect("inserts");
            Ok(())
        })
        .expect("commits");
    }

    fn reopen(disk: &FaultyDisk, file: &LogFile) -> Result<LogMetadata, String> {
        file.close();
        LogFile::open(disk, NODE, STATE_LEVELS)
            .map(|(_, metadata)| metadata)
            .map_err(|error| ErrorChain(&error).to_string())
    }

    #[test]
    fn metadata_survives_reopening() {
        let (disk, file) = log_with_indexes(&[0, 1, 2, 3]);
        let vote = VoteRepr { term: 3, node: NODE, committed: true };
        let purged = LogIdRepr { term: 1, index: 1 };
        let committed = LogIdRepr { term: 1, index: 2 };
        let writes = [
            LogWrite::Vote(vote),
            LogWrite::Truncate { from: 3 },
            LogWrite::Purge { upto: purged },
        ];
        file.write(&writes, Some(committed)).expect("writes");
        let metadata = reopen(&disk, &file).expect("opens");
        let expected = LogMetadata {
            vote: Some(vote),
            committed: Some(committed),
            purged: Some(purged),
            last: Some(LogIdRepr { term: 1, index: 2 }),
            ..LogMetadata::default()
        };
        assert_eq!(metadata, expected);
    }

    #[test]
    fn interrupted_creation_is_restarted() {
        // Fail at every point, until the whole file fits.
        let mut n_interrupted = 0;
        for free_bytes in (0..).step_by(1_000) {
            let disk = FaultyDisk::in_memory();
            disk.fill_up(Some(free_bytes));
            if LogFile::open(&disk, NODE, STATE_LEVELS).is_ok() {
                break;
            }
            n_interrupted += 1;
            disk.fill_up(None);
            let (_, metadata) =
                LogFile::open(&disk, NODE, STATE_LEVELS).expect("there is room now");
            assert_eq!(metadata, LogMetadata::default());
        }
        assert!(n_interrupted > 3, "{n_interrupted}");
    }

    #[test]
    fn used_log_is_never_recreated() {
        let open_used = |disk: &FaultyDisk| {
            LogFile::open_existing(disk, NODE, STATE_LEVELS)
                .map(|(file, _)| file.close())
                .map_err(|error| ErrorChain(&error).to_string())
        };
        let (disk, file) = log_with_indexes(&[]);
        file.close();
        assert_eq!(open_used(&disk), Ok(()), "nobody has sent anything yet");
        let (disk, file) = log_with_indexes(&[0, 1]);
        file.close();
        let error = open_used(&disk).expect_err("the vote is missing");
        assert!(error.contains("not the vote of this node"), "{error}");
        // The file is empty, or full of zeros as after a power loss on some file systems.
        for len in [0, 1 << 20] {
            let log = disk.open_log().expect("opens");
            log.set_len(0).expect("truncates");
            log.set_len(len).expect("extends");
            log.sync_data().expect("flushes");
            let error = open_used(&disk).expect_err("emptied");
            assert!(error.contains("it is empty, although this node has used it"), "{error}");
        }
    }

    #[test]
    fn log_with_zeroed_header_is_not_treated_as_new() {
        let (disk, file) = log_with_indexes(&[0, 1, 2]);
        file.close();
        let log = disk.open_log().expect("opens");
        log.write(0, &[0; 4096]).expect("writes");
        log.sync_data().expect("flushes");
        let error = reopen(&disk, &file).expect_err("damaged");
        assert!(error.contains("magic number"), "{error}");
    }

    #[test]
    fn corrupt_record_is_reported_on_open_and_on_read() {
        let (disk, file) = log_with_indexes(&[0, 1, 2]);
        let mut stored = with_checksum(1, &record(1).1);
        *stored.last_mut().expect("not empty") ^= 4;
        overwrite(&file, 1, &stored);
        let text = "log record 1 is corrupt: its checksum does not match";
        assert_eq!(ErrorChain(&file.read(0..3).expect_err("corrupt")).to_string(), text);
        assert_eq!(reopen(&disk, &file), Err(text.to_owned()));
    }

    #[test]
    fn record_at_wrong_index_is_reported() {
        let (disk, file) = log_with_indexes(&[0, 1, 2]);
        overwrite(&file, 1, &with_checksum(2, &record(2).1));
        let error = reopen(&disk, &file).expect_err("misplaced");
        assert_eq!(error, "log record 1 is corrupt: its checksum does not match");
    }

    #[test]
    fn gap_in_the_log_is_reported() {
        let (disk, file) = log_with_indexes(&[0, 1, 3]);
        let error = reopen(&disk, &file).expect_err("a hole");
        assert_eq!(error, "log record 1 is corrupt: it is followed by record 3");
    }

    #[test]
    fn a_log_of_another_version_is_refused() {
        let (disk, file) = log_with_indexes(&[0]);
        file.run_transaction("write", |tx| {
            let mut metadata = tx.open_table(METADATA).expect("opens");
            put_metadata(
                &mut metadata,
                HEADER_KEY,
                &FileHeader { version: LOG_VERSION + 1, node: NODE },
            )
        })
        .expect("commits");
        let error = reopen(&disk, &file).expect_err("unknown");
        assert_eq!(error, "the log has format 2, this program reads 1");
    }

    #[test]
    fn a_closed_log_is_not_written() {
        let (_disk, file) = log_with_indexes(&[0]);
        file.close();
        let error = file.write(&[], None).expect_err("closed");
        assert!(matches!(error, DiskError::Closed), "{error:?}");
    }
}
