//! The replicated log, built on openraft and redb.
//!
//! This crate owns the log, the snapshot, and the applied [`ClusterState`](gantry_engine::state).
//! Each master candidate has one [`Store`]. An entry is acknowledged only after a majority of the
//! voters has it on disk; a single node is a majority of one.
//!
//! The master's actors propose and read. The daemon opens the store, passes requests from peers to
//! [`Store::handle`], and implements [`RaftTransport`] for requests to peers. The engine interprets
//! the commands, and the link checks who may send a request. No openraft type appears in the API,
//! on disk or on the wire; [`formats`] defines the serialized types.

mod config;
pub mod disk;
mod error;
mod handle;
mod history;
mod leadership;
mod level;
mod offline;
mod raft;

pub use config::{
    APPEND_BYTES_MAX, APPEND_ENTRIES_MAX, APPEND_TIMEOUT, COMPARE_DEADLINE, COMPARE_RETRY_DELAY,
    COMPARE_TIMEOUT, Clock, Compaction, DiskKind, ELECTION_TIMEOUT_MAX, ELECTION_TIMEOUT_MIN,
    ENTRY_BYTES_MAX, GROUP_COMMIT_BYTES_MAX, HEARTBEAT_INTERVAL, HISTORY_CHANGES_KEPT,
    HISTORY_CHUNK_BYTES, HISTORY_FETCH_RETRY_DELAY, HISTORY_FETCH_TIMEOUT, HISTORY_FLUSH_BYTES,
    HISTORY_RECORDS_MAX, HISTORY_RETENTION, KEPT_ENTRIES, LEVELS_TIMEOUT, LOG_CACHE_BYTES,
    PAGE_CACHE_BYTES, PROPOSE_RETRY_DELAY, REPLAY_TIMEOUT, RaftThread, RaftTiming, RaftTransport,
    SEGMENT_BYTES_MAX, SEGMENT_RECORDS, SNAPSHOT_BYTES_MAX, SNAPSHOT_CHUNK_BYTES,
    SNAPSHOT_INTERVAL_ENTRIES, SNAPSHOT_RESTARTS_MAX, SNAPSHOT_TIMEOUT, STATE_HASHES_KEPT,
    StoreConfig, TransportError, UNHASHED_STATES_MAX, WRITER_QUEUE_MAX,
};
pub use error::{OpenError, ProposeError, StoreError};
pub use gantry_formats as formats;
pub use gantry_formats::{LevelsCall, MembershipRepr, RaftCall, RaftReply, RaftRequest};
pub use handle::{
    BOOTSTRAP_TIMEOUT, CommitFailpoint, CommitHook, Committed, SHUTDOWN_TIMEOUT, Snapshot, Store,
};
pub use history::{ArchiveLookup, ArchivedJobs, HistoryPage};
pub use leadership::{Leadership, StoreStopReason};
pub use level::LevelError;
pub use offline::{CreateLogError, SavedState, copy_history};
