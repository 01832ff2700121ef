//! The store's on-disk and wire formats.
//!
//! These types are versioned and use named fields. openraft's own types are never serialized, and
//! this crate cannot name them. A test locks the schemas of the log, the snapshots, the history and
//! Raft's messages (`tests/it/schema`).

mod history;
mod hosted;
mod record;
mod snapshot;
mod wire;

pub use history::{SegmentHeader, SegmentSeal};
pub use hosted::CommitHosted;
pub use record::{LogIdRepr, LogRecord, MembershipRepr, RecordPayload, VoteRepr};
pub use snapshot::{HeaderPrefix, MembershipAt, SnapshotHeader, SnapshotItem, StatePrefix};
pub use wire::{
    AppendAnswer, AppendCall, HistoryAnswer, HistoryCall, LevelsAnswer, LevelsCall, RaftAnswer,
    RaftCall, RaftReply, RaftRequest, SnapshotAnswer, SnapshotCall, SnapshotId, StateHashAnswer,
    StateHashCall, TransferAnswer, TransferCall, VoteAnswer, VoteCall,
};

/// Version of the log file: its tables and [`LogRecord`]. A file of another version is refused.
pub const LOG_VERSION: u32 = 1;

/// Version of the snapshot file: its layout, and [`SnapshotHeader`] up to the state level. The
/// schema of the state and the items depends on that level, which a reader checks first.
pub const SNAPSHOT_VERSION: u32 = 1;

/// Version of a segment of the history: its layout, [`SegmentHeader`], [`SegmentSeal`] and the
/// records, which are [`gantry_engine::state::HistoryRecord`].
pub const HISTORY_VERSION: u32 = 1;

/// Version of [`RaftRequest`] and [`RaftReply`]. A request of another version is refused.
pub const WIRE_VERSION: u32 = 1;
