//! Offline access to a log: reading it completely, and starting a new log from its state.
//!
//! This is used for recovery after the loss of a quorum, for backups, and for restoring a cluster
//! from a backup. All entries in the log are applied, even those not known to be committed. An
//! acknowledged entry must not be lost, and an unacknowledged one does no harm, because its
//! proposer was told that the outcome is unknown. The daemon's commands call this module on a state
//! directory, never while a store is running there.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use gantry_engine::state::{ClusterState, next_generation};
use gantry_model::errors::Fault;
use gantry_model::ids::{NodeUuid, Revision};
use gantry_model::levels::Levels;
use gantry_model::units::Timestamp;

use crate::config::StoreConfig;
use crate::disk::generation_file::GenerationFile;
use crate::disk::level_file::LevelFile;
use crate::disk::log_file::{LogFile, LogWrite};
use crate::disk::snapshot_file::SnapshotFile;
use crate::disk::{Disk, DiskError, HistoryFiles, snapshot_codec};
use crate::error::OpenError;
use crate::formats::{
    LogIdRepr, MembershipAt, MembershipRepr, RecordPayload, SnapshotHeader, VoteRepr,
};
use crate::history::{FLOOR_FILE, save_floor};
use crate::level::decode_entry;
use crate::raft::node::{Files, open_disk, open_error, open_files};

/// Minimum gap between the end of the old log and the start of the new one. Master terms are log
/// indexes, and nodes refuse a term below one they have seen, so the new log must start above every
/// index in the lost part. A cluster that was busy for months could exceed a smaller gap.
const ENTRIES_SKIPPED: u64 = 1 << 32;

/// Log indexes reserved per second of [`next_generation`], so that a later recovery starts above
/// all entries of earlier recoveries. The value exceeds any sustained write rate; a higher value
/// would produce indexes that JSON cannot represent.
const ENTRIES_PER_SECOND: u64 = 1 << 14;

/// Log entries per read (a few megabytes). A larger batch needs fewer reads but more memory.
const READ_BATCH_ENTRIES: u64 = 4_096;

/// What the first line of a saved state begins with.
const DOCUMENT_PREFIX: &str = "gantry state";

/// Version of the saved state's framing. The snapshot after the first line has its own version.
const DOCUMENT_VERSION: u32 = 1;

/// Maximum length of a saved state's first line: the longest cluster name plus some text.
const FIRST_LINE_MAX: usize = 1024;

/// The state that results from a whole log, with the metadata needed to continue from it.
#[derive(Clone, Debug)]
pub struct SavedState {
    /// The state after the last entry.
    pub state: ClusterState,
    /// Index of the last entry.
    pub last: Revision,
    pub at: Timestamp,
    /// The voters according to this log.
    pub voters: BTreeSet<NodeUuid>,
    raft_term: u64,
    members: MembershipAt,
}

/// Why a new log cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum CreateLogError {
    /// The cluster cannot continue from this state on this node.
    #[error("the cluster cannot continue from this state on that node")]
    State(#[source] Fault),
    /// The files cannot be created.
    #[error("create the new log")]
    Open(#[from] OpenError),
}

impl SavedState {
    /// Replays a whole log, and writes any missing records to its history.
    ///
    /// # Errors
    /// `Partial` if the log is incomplete, `Level` if its state level is unsupported, `Diverged`,
    /// or `Disk` if it is in use, corrupt or belongs to another node.
    pub fn read(config: &StoreConfig) -> Result<Self, OpenError> {
        let files = open_files(config)?;
        let read = if files.partial.is_complete() {
            replay_log(&files, config.levels).map_err(|source| open_error(config, source))
        } else {
            Err(OpenError::Partial { dir: config.dir.clone() })
        };
        files.log.file().close();
        read
    }

    /// Whether the state contains no cluster.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.state.cluster.is_none()
    }

    /// Encodes the state as a single file: a descriptive first line, then a snapshot in the format
    /// that members send each other, with its own version and checksum.
    ///
    /// # Errors
    /// If the state cannot be hashed or encoded.
    pub fn to_document(&self) -> Result<Bytes, DiskError> {
        let name = self.state.cluster.as_ref().map(|cluster| cluster.name.to_string());
        let first = format!(
            "{DOCUMENT_PREFIX} {DOCUMENT_VERSION}: cluster {}, entry {}; with the cluster.key of \
             generation {} this is the whole cluster, keep it secret\n",
            name.unwrap_or_default(),
            self.last,
            self.state.trust.key_generation
        );
        let mut document = first.into_bytes();
        document.extend(snapshot_codec::encode(self.snapshot_header())?);
        Ok(document.into())
    }

    /// Reads what [`SavedState::to_document`] has written.
    ///
    /// # Errors
    /// `Corrupt` if the input is damaged or not a saved state, `UnknownVersion` or `Level` if its
    /// version or state level is unsupported.
    pub fn from_document(document: &[u8], levels: Levels) -> Result<Self, DiskError> {
        let corrupt = |detail: &str| DiskError::corrupt("the saved state", detail);
        let end = document.iter().take(FIRST_LINE_MAX).position(|byte| *byte == b'\n');
        let (first, bytes) = document.split_at(end.ok_or_else(|| corrupt("it has no first line"))?);
        let first = String::from_utf8_lossy(first);
        let version = first.strip_prefix(DOCUMENT_PREFIX).and_then(|rest| rest.split(':').next());
        let version = version.and_then(|version| version.trim().parse::<u32>().ok());
        match version.ok_or_else(|| corrupt("it is not a saved state"))? {
            DOCUMENT_VERSION => {}
            found => {
                let file = "the saved state";
                let known = DOCUMENT_VERSION;
                return Err(DiskError::UnknownVersion { file, found, known });
            }
        }
        let SnapshotHeader { last, membership, at, state, .. } =
            snapshot_codec::decode(&bytes[1..], levels)?;
        Ok(Self {
            state,
            last: Revision(last.index),
            at,
            voters: membership.members.voters.iter().flatten().copied().collect(),
            raft_term: last.term,
            members: membership,
        })
    }

    /// Wraps the applied state of a running store.
    pub(crate) fn from_running(
        state: ClusterState,
        at: Timestamp,
        raft_term: u64,
        members: MembershipRepr,
    ) -> Self {
        let last = state.revision;
        let voters = members.voters.iter().flatten().copied().collect();
        Self { state, last, at, voters, raft_term, members: MembershipAt { at: None, members } }
    }

    fn snapshot_header(&self) -> SnapshotHeader {
        SnapshotHeader {
            last: LogIdRepr { term: self.raft_term, index: self.last.0 },
            membership: self.members.clone(),
            at: self.at,
            state_hash: String::new(),
            n_items: 0,
            state: self.state.clone(),
        }
    }

    /// Creates a new log in an empty directory, with this state and `config.node` as the only
    /// member. Members of the new log reject those of the old one. `address` is the node's new
    /// listen address, if it has changed.
    ///
    /// # Errors
    /// `State` if the node is not in the cluster, `Open` if the disk fails.
    pub fn create_log(
        self,
        config: &StoreConfig,
        address: Option<String>,
    ) -> Result<(), CreateLogError> {
        let node = config.node;
        let now = (config.clock)();
        let by_time = next_generation(self.state.generation, now) * ENTRIES_PER_SECOND;
        let index = by_time.max(self.last.0 + ENTRIES_SKIPPED);
        let last = LogIdRepr { term: self.raft_term + 1, index };
        let recovered = self.state.into_recovered(node, address, Revision(last.index), now);
        let state = recovered.map_err(CreateLogError::State)?;
        let voters = vec![BTreeSet::from([node])];
        let members = MembershipRepr { voters, learners: BTreeSet::new() };
        let saved = Self {
            state,
            last: Revision(last.index),
            raft_term: last.term,
            members: MembershipAt { at: Some(last), members },
            ..self
        };
        saved.write(config, last).map_err(|source| CreateLogError::Open(open_error(config, source)))
    }

    fn write(&self, config: &StoreConfig, last: LogIdRepr) -> Result<(), DiskError> {
        let disk = open_disk(config)?;
        LevelFile::open(disk.clone())?.raise_to(self.state.level)?;
        GenerationFile::open(disk.clone())?.raise_to(self.state.generation)?;
        // The new log has no other member from which missing history could be fetched.
        let history = disk.open_history().map_err(|e| DiskError::io("open", "the history", e))?;
        save_floor(history.as_ref(), self.state.history.count)?;
        let (snapshots, _) = SnapshotFile::open(disk.clone(), config.levels)?;
        snapshots.save(last, &snapshot_codec::encode(self.snapshot_header())?)?;
        let (file, _) = LogFile::open(disk.as_ref(), config.node, config.levels)?;
        let vote = VoteRepr { term: last.term, node: config.node, committed: false };
        let written =
            file.write(&[LogWrite::Vote(vote), LogWrite::Purge { upto: last }], Some(last));
        file.close();
        written
    }
}

fn replay_log(files: &Files, levels: Levels) -> Result<SavedState, DiskError> {
    let mut saved = match &files.snapshot {
        Some(head) => SavedState {
            state: head.state.clone(),
            last: Revision(head.last.index),
            at: head.at,
            voters: BTreeSet::new(),
            raft_term: head.last.term,
            members: head.membership.clone(),
        },
        None => SavedState {
            state: ClusterState::default(),
            last: Revision(0),
            at: Timestamp::default(),
            voters: BTreeSet::new(),
            raft_term: 0,
            members: MembershipAt::default(),
        },
    };
    let mut next = files.snapshot.as_ref().map_or(0, |head| head.last.index + 1);
    loop {
        let records = files.log.file().read(next..next + READ_BATCH_ENTRIES)?;
        let Some(end) = records.last().map(|record| record.id.index + 1) else { break };
        for record in records {
            saved.last = Revision(record.id.index);
            saved.raft_term = record.id.term;
            match record.payload {
                RecordPayload::Blank => {}
                RecordPayload::Membership(members) => {
                    saved.members = MembershipAt { at: Some(record.id), members };
                }
                RecordPayload::Entry(encoded) => {
                    let entry = decode_entry(record.id.index, &encoded, levels)?;
                    let mut emitted = Vec::new();
                    saved.state.apply_into(saved.last, &entry, &mut emitted);
                    saved.at = entry.at;
                    if files.history.push(emitted) {
                        files.history.flush()?;
                    }
                }
            }
        }
        next = end;
    }
    files.history.flush()?;
    saved.voters = saved.members.members.voters.iter().flatten().copied().collect();
    Ok(saved)
}

/// Copies the history of one log to another, which has none yet.
///
/// # Errors
/// [`OpenError::Disk`] if a history file cannot be read or written.
pub fn copy_history(from: &StoreConfig, to: &StoreConfig) -> Result<(), OpenError> {
    let open = |config: &StoreConfig| -> Result<Box<dyn HistoryFiles>, OpenError> {
        let disk: Arc<dyn Disk> = open_disk(config).map_err(|e| open_error(config, e))?;
        let opened = disk.open_history();
        opened.map_err(|e| open_error(config, DiskError::io("open", "the history", e)))
    };
    let old = open(from)?;
    let new = open(to)?;
    let copy = |name: &str, len: u64| {
        let mut bytes = vec![0; usize::try_from(len).map_err(std::io::Error::other)?];
        old.read(name, 0, &mut bytes)?;
        new.put(name, &bytes)
    };
    let listed =
        old.list().map_err(|e| open_error(from, DiskError::io("list", "the history", e)))?;
    // The new log has its own floor, which is at least as high.
    for (name, len) in listed.into_iter().filter(|(name, _)| name != FLOOR_FILE) {
        copy(&name, len).map_err(|e| open_error(to, DiskError::io("copy", &name, e)))?;
    }
    Ok(())
}
