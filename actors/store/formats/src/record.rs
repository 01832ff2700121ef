//! Serialized form of log entries, votes and memberships.

use std::collections::BTreeSet;

use bytes::Bytes;
use gantry_model::ids::NodeUuid;
use serde::{Deserialize, Serialize};

/// Identifies a log entry. There is one leader per term, so the term also identifies the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LogIdRepr {
    /// Term of the leader that proposed it.
    pub term: u64,
    pub index: u64,
}

/// A vote for `node` in `term`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VoteRepr {
    pub term: u64,
    pub node: NodeUuid,
    /// Whether a quorum granted the vote, which makes `node` the leader.
    pub committed: bool,
}

/// The Raft members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MembershipRepr {
    /// The voters. There are two sets during a joint-consensus change.
    pub voters: Vec<BTreeSet<NodeUuid>>,
    /// Members that receive the log but do not vote.
    pub learners: BTreeSet<NodeUuid>,
}

impl MembershipRepr {
    /// Whether `node` is a voter or a learner.
    #[must_use]
    pub fn contains(&self, node: NodeUuid) -> bool {
        self.learners.contains(&node) || self.voters.iter().any(|voters| voters.contains(&node))
    }
}

/// The payload of a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RecordPayload {
    /// The no-op entry with which a new leader starts its term.
    Blank,
    /// An encoded [`gantry_engine::state::Entry`].
    Entry(#[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))] Bytes),
    /// A membership change.
    Membership(MembershipRepr),
}

/// A log entry as it is stored on disk and sent to peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LogRecord {
    pub id: LogIdRepr,
    pub payload: RecordPayload,
}

impl LogRecord {
    /// Approximate size in memory, for the limits of queues and caches.
    #[must_use]
    pub fn cost_bytes(&self) -> usize {
        let payload = match &self.payload {
            RecordPayload::Blank => 0,
            RecordPayload::Entry(bytes) => bytes.len(),
            RecordPayload::Membership(members) => {
                let n_voters: usize = members.voters.iter().map(BTreeSet::len).sum();
                (n_voters + members.learners.len()) * size_of::<NodeUuid>()
            }
        };
        size_of::<Self>() + payload
    }
}
