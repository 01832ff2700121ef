//! History records: archived jobs, guest state changes, and the old values of changed objects.
//!
//! The state keeps only the number of records and a hash chain over them ([`HistoryHead`]). Both
//! are part of the state's hash, so replicas with equal states also have equal histories, and a
//! record fetched from another replica can be verified. [`ClusterState::apply_into`] returns the
//! records; the store decides where and for how long they are kept.

pub(super) mod config;
mod difference;

use std::collections::BTreeSet;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, JobId, Revision};
use gantry_model::jobs::JobRecord;
use gantry_model::jobs::Origin;
use gantry_model::opcodes::JobStatus;
use gantry_model::transitions::Transition;
use gantry_model::units::Timestamp;
use gantry_wire::{CodecError, hex};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{Applied, BATCH_MAX, ChangeRecord, ClusterState, FINISHED_JOBS_MAX};

/// Size in bytes above which an encoded record is truncated. A larger job first loses the log lines
/// of its opcodes, then their results, so that it fits into a message to another replica (16 MiB).
/// The limit must exceed the input of the largest job that can be submitted, about 10 MiB.
pub const HISTORY_RECORD_BYTES_MAX: usize = 12 * 1024 * 1024;

/// The length and hash of the history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HistoryHead {
    /// The number of records, which is also the position of the next one.
    pub count: u64,
    /// SHA-256 chain over all records, in hexadecimal; empty before the first record.
    pub chain: String,
}

impl HistoryHead {
    /// The head after one more record.
    #[must_use]
    pub fn with_record(&self, encoded: &[u8]) -> Self {
        let digest = Sha256::new().chain_update(&self.chain).chain_update(encoded).finalize();
        Self { count: self.count + 1, chain: hex(&digest) }
    }
}

/// A record of the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HistoryRecord {
    /// The index in the history; starts at 0 and has no gaps.
    pub position: u64,
    /// The log entry that produced this record.
    pub revision: Revision,
    /// The time of that entry.
    pub at: Timestamp,
    pub event: HistoryEvent,
}

/// The content of a history record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum HistoryEvent {
    /// A finished job that was archived.
    Job {
        job: Box<JobRecord>,
        /// Whether log lines or results were dropped because the record was too large.
        cut: bool,
    },
    /// The guest of an instance changed its state.
    Guest { instance: InstanceUuid, transition: Transition },
    /// The configuration changed.
    Change(Box<ChangeRecord>),
}

impl HistoryRecord {
    /// The archived job, if this record holds one.
    #[must_use]
    pub fn job(&self) -> Option<&JobRecord> {
        match &self.event {
            HistoryEvent::Job { job, .. } => Some(job),
            HistoryEvent::Guest { .. } | HistoryEvent::Change(_) => None,
        }
    }

    /// Returns the canonical encoding, which the hash chain covers.
    ///
    /// # Errors
    /// [`CodecError`] if a value cannot be encoded. The state could then not be hashed either.
    pub fn encode(&self) -> Result<Vec<u8>, CodecError> {
        // No size limit here: `emit` shortens a record that turns out to be too large.
        let mut encoded = Vec::new();
        gantry_wire::encode_to(self, &mut encoded)?;
        Ok(encoded)
    }

    /// Decodes the output of [`Self::encode`].
    ///
    /// # Errors
    /// [`CodecError`] if the bytes are not a history record.
    pub fn decode(encoded: &[u8]) -> Result<Self, CodecError> {
        gantry_wire::decode(encoded)
    }
}

/// A new history record and its encoding. The caller that applied the entry must store it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EmittedRecord {
    pub record: HistoryRecord,
    pub encoded: Vec<u8>,
}

impl ClusterState {
    /// Moves finished jobs to the history and returns their ids. Skips jobs that are still needed.
    pub(super) fn archive(
        &mut self,
        jobs: &[JobId],
        at: Timestamp,
        out: &mut Vec<EmittedRecord>,
    ) -> Result<Applied, Fault> {
        if jobs.len() > BATCH_MAX {
            let text = format!("more than {BATCH_MAX} jobs to archive at once");
            return Err(Fault::new(FaultCode::WrongInput, text));
        }
        let needed = self.needed_jobs();
        let mut archived = Vec::new();
        for id in jobs.iter().filter(|id| !needed.contains(id)) {
            if self.evict_job(*id, at, out) {
                archived.push(*id);
            }
        }
        Ok(Applied::Jobs(archived))
    }

    /// Archives the oldest finished jobs beyond the limit.
    pub(super) fn archive_excess(&mut self, at: Timestamp, out: &mut Vec<EmittedRecord>) {
        let n_finished = self.jobs.len() - self.unfinished.len();
        let n_excess = n_finished.saturating_sub(FINISHED_JOBS_MAX);
        if n_excess == 0 {
            return;
        }
        let needed = self.needed_jobs();
        let ended = self.jobs.keys().filter(|id| !needed.contains(id));
        let oldest: Vec<JobId> = ended.take(n_excess).copied().collect();
        for id in oldest {
            self.evict_job(id, at, out);
        }
    }

    /// Unfinished jobs and their dependencies, whose results must remain available.
    fn needed_jobs(&self) -> BTreeSet<JobId> {
        let unfinished = self.unfinished.iter().filter_map(|id| self.jobs.get(id));
        let depends = unfinished.flat_map(|job| &job.ops).flat_map(|op| &op.input.common.depends);
        depends.map(|dependency| dependency.job).chain(self.unfinished.iter().copied()).collect()
    }

    fn evict_job(&mut self, id: JobId, at: Timestamp, out: &mut Vec<EmittedRecord>) -> bool {
        let Some(job) = self.jobs.remove(&id) else { return false };
        // Each replica has a round every minute, which would soon be all that the history holds.
        if *job.origin() != Origin::Replication || job.status() != JobStatus::Success {
            let event = HistoryEvent::Job { job: Box::new(job.as_ref().clone()), cut: false };
            self.emit(event, at, out);
        }
        true
    }

    pub(super) fn emit(
        &mut self,
        event: HistoryEvent,
        at: Timestamp,
        out: &mut Vec<EmittedRecord>,
    ) {
        let position = self.history.count;
        let revision = self.revision;
        let mut record = HistoryRecord { position, revision, at, event };
        let encode = |record: &HistoryRecord| {
            record.encode().expect("values of the model were encoded before, in the log")
        };
        let mut encoded = encode(&record);
        let truncations: [fn(&mut JobRecord); 2] = [
            |job| job.ops.iter_mut().for_each(|op| op.log.clear()),
            |job| job.ops.iter_mut().for_each(|op| op.result = None),
        ];
        for shorten in truncations {
            if encoded.len() <= HISTORY_RECORD_BYTES_MAX {
                break;
            }
            // Only jobs can be this large.
            let HistoryEvent::Job { job, cut } = &mut record.event else { break };
            shorten(job);
            *cut = true;
            encoded = encode(&record);
        }
        self.history = self.history.with_record(&encoded);
        out.push(EmittedRecord { record, encoded });
    }
}
