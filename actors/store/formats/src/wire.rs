//! RPC messages between Raft members.

use bytes::Bytes;
use gantry_model::ids::NodeUuid;
use gantry_model::levels::Levels;
use gantry_wire::{Access, Message};
use serde::{Deserialize, Serialize};

use super::{LogIdRepr, LogRecord, VoteRepr, WIRE_VERSION};

/// A request from one Raft member to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RaftRequest {
    /// [`WIRE_VERSION`] of the sender.
    pub version: u32,
    pub from: NodeUuid,
    /// The intended receiver. Any other node refuses the request.
    pub to: NodeUuid,
    /// Recovery generation of the sender's log.
    pub generation: u64,
    pub call: RaftCall,
}

/// The body of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RaftCall {
    /// Raft's `RequestVote`.
    Vote(VoteCall),
    /// Asks whether the receiver would grant a vote, without changing its state.
    PreVote(VoteCall),
    /// Raft's `AppendEntries`. Without entries it is a heartbeat.
    Append(AppendCall),
    /// One chunk of Raft's `InstallSnapshot`.
    InstallSnapshot(SnapshotCall),
    /// Tells the next leader to start an election immediately.
    TransferLeader(TransferCall),
    /// Asks for the hash that the receiver's state had after a given entry.
    StateHash(StateHashCall),
    /// Asks for the history records before a given position.
    History(HistoryCall),
    /// Asks which state levels the receiver supports.
    Levels(LevelsCall),
}

impl RaftRequest {
    /// Creates a request with the current wire version.
    #[must_use]
    pub fn new(from: NodeUuid, to: NodeUuid, call: RaftCall) -> Self {
        Self { version: WIRE_VERSION, from, to, generation: 0, call }
    }
}

/// A reply from one Raft member to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RaftReply {
    /// The wire version of the request.
    pub version: u32,
    /// Recovery generation of the responder's log.
    pub generation: u64,
    pub answer: RaftAnswer,
}

/// The body of a reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RaftAnswer {
    /// Answers both a vote and a pre-vote.
    Vote(VoteAnswer),
    Append(AppendAnswer),
    Snapshot(SnapshotAnswer),
    Transfer(TransferAnswer),
    StateHash(StateHashAnswer),
    History(HistoryAnswer),
    Levels(LevelsAnswer),
    /// The request was misaddressed, of another version or invalid, or the store has stopped.
    Refused {
        /// A human-readable message.
        reason: String,
    },
}

/// Asks for a vote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VoteCall {
    /// The vote that is asked for.
    pub vote: VoteRepr,
    /// The candidate's last entry.
    pub last: Option<LogIdRepr>,
    /// The vote of the leader that told the candidate to campaign, if one did.
    pub leadership_transfer_from: Option<VoteRepr>,
}

/// Answers a request for a vote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VoteAnswer {
    /// The voter's current vote.
    pub vote: VoteRepr,
    pub granted: bool,
    /// The voter's last entry.
    pub last: Option<LogIdRepr>,
}

/// Appends entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AppendCall {
    /// The leader's vote.
    pub vote: VoteRepr,
    /// The entry before the first one sent.
    pub prev: Option<LogIdRepr>,
    pub entries: Vec<LogRecord>,
    /// The last entry known to be committed.
    pub commit: Option<LogIdRepr>,
}

/// Answers an append.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AppendAnswer {
    /// The receiver's log matches the sender's up to this entry.
    Success(Option<LogIdRepr>),
    /// The receiver's log does not contain this entry, which is the request's `prev`.
    Conflict(LogIdRepr),
    /// The receiver has seen a higher vote, so the sender is no longer the leader.
    HigherVote(VoteRepr),
}

/// Identifies a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SnapshotId {
    /// The last entry that the snapshot includes.
    pub last: LogIdRepr,
    pub size_bytes: u64,
    /// SHA-256 of its bytes, hexadecimal.
    pub digest: String,
}

/// A chunk of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SnapshotCall {
    /// The leader's vote.
    pub vote: VoteRepr,
    pub snapshot: SnapshotId,
    /// Byte offset of the chunk in the snapshot.
    pub offset: u64,
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))]
    pub data: Bytes,
}

/// Answers a chunk of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SnapshotAnswer {
    /// The receiver's current vote.
    pub vote: VoteRepr,
    /// Byte offset of the next expected chunk. Equals the size once the snapshot is installed.
    pub next: u64,
}

/// Transfers leadership to the node `to`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TransferCall {
    /// The current leader's vote.
    pub vote: VoteRepr,
    pub to: NodeUuid,
    /// The entry that the new leader must have in its log.
    pub last: Option<LogIdRepr>,
}

/// Answers a transfer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TransferAnswer {
    /// The receiver accepted the transfer.
    Accepted,
    /// The receiver's vote has changed to this one in the meantime.
    VoteChanged(VoteRepr),
    /// The receiver has not caught up yet; this is its last entry.
    LogNotFlushed(Option<LogIdRepr>),
}

/// Asks for the hash of the receiver's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StateHashCall {
    /// The hash is that of the state after the entry with this index.
    pub index: u64,
}

/// Answers a request for a state hash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StateHashAnswer {
    /// Hexadecimal. `None` if the receiver has not reached the index or no longer has the hash.
    pub hash: Option<String>,
}

/// Asks for a chunk of the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HistoryCall {
    /// The chunk must end just before this position.
    pub before: u64,
}

/// A chunk of the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HistoryAnswer {
    /// Position of the first record.
    pub first: u64,
    /// The hash chain before the first record.
    pub chain: String,
    /// The encoded records. Empty if the responder does not have them.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<Vec<u8>>"))]
    pub records: Vec<Bytes>,
    /// The responder's first position, if its history has no gaps from there up to `before`.
    pub lowest: Option<u64>,
}

/// Asks which state levels the receiver supports and whether it could vote.
///
/// The process that would apply the entries answers. The answer holds while that process runs,
/// because its binary cannot change and a complete log stays complete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LevelsCall {}

/// The capabilities of a Raft member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LevelsAnswer {
    /// The state levels that the member supports.
    pub levels: Levels,
    /// Whether the member has the complete log, which it needs in order to vote.
    pub has_complete_log: bool,
}

impl Message for RaftRequest {
    const WIRE_NAME: &'static str = "raft.request";
    const ACCESS: Access = Access::Consensus;
    type Reply = RaftReply;

    fn cost_bytes(&self) -> usize {
        let payload = match &self.call {
            RaftCall::Append(call) => call.entries.iter().map(LogRecord::cost_bytes).sum(),
            RaftCall::InstallSnapshot(call) => call.data.len(),
            RaftCall::Vote(_)
            | RaftCall::PreVote(_)
            | RaftCall::TransferLeader(_)
            | RaftCall::StateHash(_)
            | RaftCall::History(_)
            | RaftCall::Levels(_) => 0,
        };
        size_of::<Self>() + payload
    }
}
