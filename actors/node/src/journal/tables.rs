//! The tables of the journal file, and the format of their records.

use std::sync::Arc;

use bytes::Bytes;
use gantry_model::ids::JobId;
use gantry_model::jobs::steps::{Direction, StepId};
use gantry_wire::Stored;
use redb::{ReadableTable, Table, TableDefinition, WriteTransaction};

use super::JournalError;

/// The file's format number. Raise it when a record could be misread. A new optional field needs no
/// new number, because records have named fields.
pub const FORMAT: u64 = 1;

/// Key of the format number in `meta`.
pub(super) const META_FORMAT: &str = "format";
/// Key of the highest master term in `meta`.
pub(super) const META_TERM: &str = "term";
/// Key of the first job that is not settled in `meta`.
pub(super) const META_SETTLED_BELOW: &str = "settled-below";
/// Key of the highest revision in `meta`.
pub(super) const META_REVISION: &str = "revision";

/// A step ID, sorted by job: job, opcode, step, and 0 for the action or 1 for its rollback.
pub(super) type StepKey = (u64, u32, u32, u8);

const META: TableDefinition<'_, &str, u64> = TableDefinition::new("meta");
/// Maps a job to its highest attempt.
const ATTEMPTS: TableDefinition<'_, u64, u64> = TableDefinition::new("attempts");
/// Maps an instance to the highest epoch that was started here. It is never pruned, because it
/// keeps out a delayed start of an old epoch. Each instance that ever started here takes 40 bytes.
const EPOCHS: TableDefinition<'_, u128, u64> = TableDefinition::new("epochs");
/// Maps an instance to its complete last start here, so that the guest can be started without a
/// master. A record takes one to two kilobytes. The master reports which instances have left.
const STARTS: TableDefinition<'_, u128, &[u8]> = TableDefinition::new("starts");
/// Local overrides, by number.
const LOCAL_ACTIONS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("local-actions");
/// Cluster addresses that may be configured on this machine, by purpose.
const ADDRESSES: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("addresses");
const INTENTS: TableDefinition<'_, StepKey, &[u8]> = TableDefinition::new("intents");
const RESULTS: TableDefinition<'_, StepKey, &[u8]> = TableDefinition::new("results");

/// All tables, open in one transaction, and whether anything in them was changed.
pub(super) struct Tables<'txn> {
    pub(super) meta: Table<'txn, &'static str, u64>,
    pub(super) attempts: Table<'txn, u64, u64>,
    pub(super) epochs: Table<'txn, u128, u64>,
    pub(super) starts: Table<'txn, u128, &'static [u8]>,
    pub(super) local_actions: Table<'txn, u64, &'static [u8]>,
    pub(super) addresses: Table<'txn, &'static str, &'static [u8]>,
    pub(super) intents: Table<'txn, StepKey, &'static [u8]>,
    pub(super) results: Table<'txn, StepKey, &'static [u8]>,
    pub(super) changed: bool,
}

impl<'txn> Tables<'txn> {
    pub(super) fn open(txn: &'txn WriteTransaction) -> Result<Self, redb::Error> {
        Ok(Self {
            meta: txn.open_table(META)?,
            attempts: txn.open_table(ATTEMPTS)?,
            epochs: txn.open_table(EPOCHS)?,
            starts: txn.open_table(STARTS)?,
            local_actions: txn.open_table(LOCAL_ACTIONS)?,
            addresses: txn.open_table(ADDRESSES)?,
            intents: txn.open_table(INTENTS)?,
            results: txn.open_table(RESULTS)?,
            changed: false,
        })
    }

    pub(super) fn meta(&self, key: &str) -> Result<u64, redb::Error> {
        Ok(self.meta.get(key)?.map_or(0, |value| value.value()))
    }

    pub(super) fn set_meta(&mut self, key: &str, value: u64) -> Result<(), redb::Error> {
        self.meta.insert(key, value)?;
        self.changed = true;
        Ok(())
    }

    /// Stores a value if it is higher than the stored one.
    pub(super) fn raise_meta(&mut self, key: &str, value: u64) -> Result<(), redb::Error> {
        if value > self.meta(key)? {
            self.set_meta(key, value)?;
        }
        Ok(())
    }

    /// Removes all records of jobs below `job`.
    pub(super) fn forget_below(&mut self, job: JobId) -> Result<(), redb::Error> {
        let end: StepKey = (job.0, 0, 0, 0);
        self.intents.retain_in(..end, |_, _| false)?;
        self.results.retain_in(..end, |_, _| false)?;
        self.attempts.retain_in(..job.0, |_, _| false)?;
        self.changed = true;
        Ok(())
    }
}

pub(super) fn step_key(step: StepId) -> StepKey {
    let is_undo = u8::from(step.direction == Direction::Undo);
    (step.job.0, step.op_idx, step.seq, is_undo)
}

pub(super) fn encode<T: Stored>(what: &'static str, value: &T) -> Result<Bytes, JournalError> {
    value.to_stored().map_err(|source| JournalError::Encode { what, source: Arc::new(source) })
}

pub(super) fn decode<T: Stored>(
    table: &'static str,
    step: StepId,
    bytes: &[u8],
) -> Result<T, JournalError> {
    T::from_stored(bytes).map_err(|source| JournalError::Damaged {
        table,
        step,
        source: Arc::new(source),
    })
}
