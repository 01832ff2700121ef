//! A log that nobody has open: read as a whole, and begun anew with what is left of it.
//!
//! For the day when a majority of the holders is gone, for backups, and for a new cluster made of
//! one. Every entry counts that the log has, also one of which nobody can say any more whether it
//! was acknowledged: one that was must not be lost, and one that was not does no harm, because who
//! proposed it was told that its fate is unknown. Called by the daemon's commands on a state
//! directory, never while a store runs there.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use gantry_engine::state::{ClusterState, next_generation};
use gantry_model::errors::Fault;
use gantry_model::ids::{NodeUuid, Revision};
use gantry_model::levels::Levels;
use gantry_model::units::Timestamp;

use crate::config::StoreConfig;
use crate::disk::level_file::LevelFile;
use crate::disk::lineage_file::LineageFile;
use crate::disk::log_file::{LogFile, LogWrite};
use crate::disk::snapshot_file::SnapshotFile;
use crate::disk::{Disk, DiskError, HistoryFiles, snapshot_codec};
use crate::error::OpenError;
use crate::forms::{LogIdForm, MembershipAt, MembershipForm, PayloadForm, SnapshotHead, VoteForm};
use crate::level::known_entry;
use crate::raft::node::{Files, on_disk, open_disk, open_files};

/// How far a new log begins above the end of the old one at least. Reigns are indexes, and nodes
/// refuse one that is below what they have seen: it must be above all that was ever in the lost
/// part. Lower could meet that of a cluster that was busy for months; higher gains nothing.
const ENTRIES_SKIPPED: u64 = 1 << 32;

/// Entries for each second of [`next_generation`], so that a history which begins later is above
/// all entries of the others. More than a log takes for long; higher makes indexes that JSON cannot
/// hold.
const ENTRIES_PER_SECOND: u64 = 1 << 14;

/// Entries that are read at once: some megabytes. Lower costs reads, higher memory.
const READ_AT_ONCE: u64 = 4_096;

/// What the first line of a saved state begins with.
const DOCUMENT: &str = "gantry state";

/// Version of what follows the first line: a snapshot, which has versions of its own.
const DOCUMENT_VERSION: u32 = 1;

/// Longest first line: the longest name of a cluster, and some words.
const FIRST_LINE_MAX: usize = 1024;

/// All that a log has.
#[derive(Clone, Debug)]
pub struct KeptLog {
    /// The state after its last entry.
    pub state: ClusterState,
    /// Index of the last entry.
    pub last: Revision,
    pub at: Timestamp,
    /// Who voted, as far as this log knows.
    pub voters: BTreeSet<NodeUuid>,
    term: u64,
    members: MembershipAt,
}

/// Why a new log cannot begin.
#[derive(Debug, thiserror::Error)]
pub enum BeginError {
    /// Not with this state.
    #[error("the cluster cannot continue from this state on that node")]
    State(#[source] Fault),
    /// Its files cannot be made.
    #[error("create the new log")]
    Open(#[from] OpenError),
}

impl KeptLog {
    /// Reads all of a log, and writes to its history what had not got there yet.
    ///
    /// # Errors
    /// When the log is in use, partial, corrupt, of another node, or not for this program.
    pub fn read(config: &StoreConfig) -> Result<Self, OpenError> {
        let files = open_files(config)?;
        let read = if files.partial.is_whole() {
            read_all(&files, config.levels).map_err(|source| on_disk(config, source))
        } else {
            Err(OpenError::Partial { dir: config.dir.clone() })
        };
        files.log.file().close();
        read
    }

    /// Whether there is nothing in it.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.state.cluster.is_none()
    }

    /// The same as one document: a line that says what it is, then a snapshot, as holders of the
    /// log send it to each other, with its own version and checksum.
    ///
    /// # Errors
    /// When it cannot be encoded.
    pub fn to_document(&self) -> Result<Bytes, DiskError> {
        let name = self.state.cluster.as_ref().map(|cluster| cluster.name.to_string());
        let first = format!(
            "{DOCUMENT} {DOCUMENT_VERSION}: cluster {}, entry {}; with the cluster.key of \
             generation {} this is the whole cluster, keep it secret\n",
            name.unwrap_or_default(),
            self.last,
            self.state.trust.key_generation
        );
        let mut document = first.into_bytes();
        document.extend(snapshot_codec::encode(self.head())?);
        Ok(document.into())
    }

    /// Reads what [`KeptLog::to_document`] has written.
    ///
    /// # Errors
    /// When it is something else, damaged, or of a version or level that is not known.
    pub fn from_document(document: &[u8], levels: Levels) -> Result<Self, DiskError> {
        let corrupt = |detail: &str| DiskError::corrupt("the saved state", detail);
        let end = document.iter().take(FIRST_LINE_MAX).position(|byte| *byte == b'\n');
        let (first, bytes) = document.split_at(end.ok_or_else(|| corrupt("it has no first line"))?);
        let first = String::from_utf8_lossy(first);
        let version = first.strip_prefix(DOCUMENT).and_then(|rest| rest.split(':').next());
        let version = version.and_then(|version| version.trim().parse::<u32>().ok());
        match version.ok_or_else(|| corrupt("it is not a saved state"))? {
            DOCUMENT_VERSION => {}
            found => {
                let file = "the saved state";
                let known = DOCUMENT_VERSION;
                return Err(DiskError::UnknownVersion { file, found, known });
            }
        }
        let SnapshotHead { last, membership, at, state, .. } =
            snapshot_codec::decode(&bytes[1..], levels)?;
        Ok(Self {
            state,
            last: Revision(last.index),
            at,
            voters: membership.members.voters.iter().flatten().copied().collect(),
            term: last.term,
            members: membership,
        })
    }

    /// What a running store has applied.
    pub(crate) fn of_running(
        state: ClusterState,
        at: Timestamp,
        term: u64,
        members: MembershipForm,
    ) -> Self {
        let last = state.revision;
        let voters = members.voters.iter().flatten().copied().collect();
        Self { state, last, at, voters, term, members: MembershipAt { at: None, members } }
    }

    fn head(&self) -> SnapshotHead {
        SnapshotHead {
            last: LogIdForm { term: self.term, index: self.last.0 },
            membership: self.members.clone(),
            at: self.at,
            state_hash: String::new(),
            n_items: 0,
            state: self.state.clone(),
        }
    }

    /// Makes a new log in an empty place, with this state and `config.node` as its only holder.
    /// Holders of the old one are not believed by those of the new. `address` is where the node
    /// listens from now on, if that is another place.
    ///
    /// # Errors
    /// When the node is none of the cluster, or the disk fails.
    pub fn begin_anew(
        self,
        config: &StoreConfig,
        address: Option<String>,
    ) -> Result<(), BeginError> {
        let node = config.node;
        let now = (config.clock)();
        let by_time = next_generation(self.state.generation, now) * ENTRIES_PER_SECOND;
        let index = by_time.max(self.last.0 + ENTRIES_SKIPPED);
        let last = LogIdForm { term: self.term + 1, index };
        let at = (Revision(last.index), now);
        let begun = self.state.begun_anew(node, address, at);
        let state = begun.map_err(BeginError::State)?;
        let voters = vec![BTreeSet::from([node])];
        let members = MembershipForm { voters, learners: BTreeSet::new() };
        let kept = Self {
            state,
            last: Revision(last.index),
            term: last.term,
            members: MembershipAt { at: Some(last), members },
            ..self
        };
        kept.write(config, last).map_err(|source| BeginError::Open(on_disk(config, source)))
    }

    fn write(&self, config: &StoreConfig, last: LogIdForm) -> Result<(), DiskError> {
        let disk = open_disk(config)?;
        LevelFile::open(disk.clone())?.reached(self.state.level)?;
        LineageFile::open(disk.clone())?.take(self.state.generation)?;
        let (snapshots, _) = SnapshotFile::open(disk.clone(), config.levels)?;
        snapshots.keep(last, &snapshot_codec::encode(self.head())?)?;
        let (file, _) = LogFile::open(disk.as_ref(), config.node, config.levels)?;
        let vote = VoteForm { term: last.term, node: config.node, committed: false };
        let written =
            file.write(&[LogWrite::Vote(vote), LogWrite::Purge { upto: last }], Some(last));
        file.close();
        written
    }
}

fn read_all(files: &Files, levels: Levels) -> Result<KeptLog, DiskError> {
    let mut kept = match &files.kept {
        Some(head) => KeptLog {
            state: head.state.clone(),
            last: Revision(head.last.index),
            at: head.at,
            voters: BTreeSet::new(),
            term: head.last.term,
            members: head.membership.clone(),
        },
        None => KeptLog {
            state: ClusterState::default(),
            last: Revision(0),
            at: Timestamp::default(),
            voters: BTreeSet::new(),
            term: 0,
            members: MembershipAt::default(),
        },
    };
    let mut next = files.kept.as_ref().map_or(0, |head| head.last.index + 1);
    loop {
        let records = files.log.file().read(next..next + READ_AT_ONCE)?;
        let Some(end) = records.last().map(|record| record.id.index + 1) else { break };
        for record in records {
            kept.last = Revision(record.id.index);
            kept.term = record.id.term;
            match record.payload {
                PayloadForm::Blank => {}
                PayloadForm::Membership(members) => {
                    kept.members = MembershipAt { at: Some(record.id), members };
                }
                PayloadForm::Entry(encoded) => {
                    let entry = known_entry(record.id.index, &encoded, levels)?;
                    let mut left = Vec::new();
                    kept.state.apply_into(kept.last, &entry, &mut left);
                    kept.at = entry.at;
                    if files.history.push(left) {
                        files.history.flush()?;
                    }
                }
            }
        }
        next = end;
    }
    files.history.flush()?;
    kept.voters = kept.members.members.voters.iter().flatten().copied().collect();
    Ok(kept)
}

/// Copies the history of one log to another, which has none yet.
///
/// # Errors
/// When a disk refuses.
pub fn copy_history(from: &StoreConfig, to: &StoreConfig) -> Result<(), OpenError> {
    let open = |config: &StoreConfig| -> Result<Box<dyn HistoryFiles>, OpenError> {
        let disk: Arc<dyn Disk> = open_disk(config).map_err(|e| on_disk(config, e))?;
        let opened = disk.open_history();
        opened.map_err(|e| on_disk(config, DiskError::io("open", "the history", e)))
    };
    let old = open(from)?;
    let new = open(to)?;
    let copy = |name: &str, len: u64| {
        let mut bytes = vec![0; usize::try_from(len).map_err(std::io::Error::other)?];
        old.read(name, 0, &mut bytes)?;
        new.put(name, &bytes)
    };
    let listed = old.list().map_err(|e| on_disk(from, DiskError::io("list", "the history", e)))?;
    for (name, len) in listed {
        copy(&name, len).map_err(|e| on_disk(to, DiskError::io("copy", &name, e)))?;
    }
    Ok(())
}
