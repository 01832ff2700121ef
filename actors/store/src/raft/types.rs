//! The types that the Raft library is instantiated with.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use gantry_engine::state::{Applied, Entry};
use gantry_model::ids::NodeUuid;
use gantry_wire::Stored as _;
use openraft::EmptyNode;
use openraft::impls::leader_id_std;
use serde::{Deserialize, Serialize};

use super::runtime::NodeRuntime;
use super::state_machine::StateMachine;

openraft::declare_raft_types!(
    /// Standard Raft: one leader per term.
    pub(crate) Config:
        D = Proposal,
        R = ApplyResponse,
        NodeId = NodeUuid,
        Node = EmptyNode,
        LeaderId = leader_id_std::LeaderId<u64, NodeUuid>,
        AsyncRuntime = NodeRuntime,
);

pub(crate) type Raft = openraft::Raft<Config, StateMachine>;
pub(crate) type LogId = openraft::alias::LogIdOf<Config>;
pub(crate) type Vote = openraft::alias::VoteOf<Config>;
pub(crate) type LogEntry = openraft::alias::EntryOf<Config>;
pub(crate) type Membership = openraft::Membership<NodeUuid, EmptyNode>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<Config>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<Config>;
pub(crate) type Snapshot = openraft::alias::SnapshotOf<Config, Bytes>;

/// An entry together with its encoding, so that it is encoded once by the proposer and decoded once
/// per node. Clones share both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Proposal {
    pub(crate) entry: Arc<Entry>,
    pub(crate) encoded: Bytes,
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.encoded.len())
    }
}

/// The result of applying an entry, or `None` for Raft's internal entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ApplyResponse(pub(crate) Option<Applied>);

// openraft requires these traits. They are never called, because the store serializes its own
// types.
impl Serialize for Proposal {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.encoded.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Proposal {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let encoded = Bytes::deserialize(deserializer)?;
        let entry = Entry::from_stored(&encoded).map_err(serde::de::Error::custom)?;
        Ok(Self { entry: Arc::new(entry), encoded })
    }
}
