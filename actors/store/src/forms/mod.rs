//! The store's on-disk and wire formats.
//!
//! These types are versioned and use named fields. openraft's own types are never serialized. A
//! test locks the schemas (`tests/it/schema`).

mod history;
mod record;
mod snapshot;
mod wire;

pub use history::{SegmentHead, SegmentSeal};
pub use record::{LogIdForm, MembershipForm, PayloadForm, RecordForm, VoteForm};
pub use snapshot::{HeadOfAnyLevel, MembershipAt, SnapshotHead, SnapshotItem, StateOfAnyLevel};
pub use wire::{
    AppendAnswer, AppendCall, HistoryAnswer, HistoryCall, LevelsAnswer, LevelsCall, RaftAnswer,
    RaftCall, RaftReply, RaftRequest, SnapshotAnswer, SnapshotCall, SnapshotId, StateHashAnswer,
    StateHashCall, TransferAnswer, TransferCall, VoteAnswer, VoteCall,
};

/// Version of the log file: its tables and [`RecordForm`]. A file of another version is refused.
pub const LOG_VERSION: u32 = 1;

/// Version of the snapshot file: its layout, and [`SnapshotHead`] up to the state level. The schema
/// of the state and the items depends on that level, which a reader checks first.
pub const SNAPSHOT_VERSION: u32 = 1;

/// Version of a segment of the history: its layout, [`SegmentHead`], [`SegmentSeal`] and the
/// records, which are [`gantry_engine::state::HistoryRecord`].
pub const HISTORY_VERSION: u32 = 1;

/// Version of [`RaftRequest`] and [`RaftReply`]. A request of another version is refused.
pub const WIRE_VERSION: u32 = 1;
