//! Conversions between openraft's types and our serialized types.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gantry_model::ids::NodeUuid;
use gantry_model::levels::Levels;
use openraft::vote::RaftLeaderId;
use openraft::{EmptyNode, EntryPayload};

use super::types::{LogEntry, LogId, Membership, Proposal, StoredMembership, Vote};
use crate::disk::DiskError;
use crate::formats::{LogIdRepr, LogRecord, MembershipAt, MembershipRepr, RecordPayload, VoteRepr};
use crate::level::decode_entry;

type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, NodeUuid>;

pub(crate) fn log_id_repr(id: &LogId) -> LogIdRepr {
    LogIdRepr { term: id.committed_leader_id().term, index: id.index }
}

pub(crate) fn log_id(repr: LogIdRepr) -> LogId {
    // With one leader per term, a log ID stores only the term, so any node will do.
    let any_node = NodeUuid(uuid::Uuid::nil());
    LogId::new(LeaderId::new(repr.term, any_node).to_committed(), repr.index)
}

pub(crate) fn vote_repr(vote: &Vote) -> VoteRepr {
    VoteRepr {
        term: vote.leader_id.term,
        node: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}

pub(crate) fn vote(repr: VoteRepr) -> Vote {
    Vote { leader_id: LeaderId::new(repr.term, repr.node), committed: repr.committed }
}

pub(crate) fn membership_repr(membership: &Membership) -> MembershipRepr {
    MembershipRepr {
        voters: membership.get_joint_config().clone(),
        learners: membership.non_write_voter_ids().collect(),
    }
}

/// Converts a membership. Fails if a set of voters is empty, since it could never form a quorum.
pub(crate) fn membership(repr: MembershipRepr) -> Result<Membership, DiskError> {
    let ids: BTreeSet<NodeUuid> = repr.voters.iter().flatten().copied().collect();
    let nodes: BTreeMap<NodeUuid, EmptyNode> =
        ids.union(&repr.learners).map(|id| (*id, EmptyNode {})).collect();
    Membership::new(repr.voters, nodes)
        .map_err(|e| DiskError::corrupt("a list of members", e.to_string()))
}

pub(crate) fn membership_at_repr(stored: &StoredMembership) -> MembershipAt {
    MembershipAt {
        at: stored.log_id().as_ref().map(log_id_repr),
        members: membership_repr(stored.membership()),
    }
}

pub(crate) fn stored_membership(repr: MembershipAt) -> Result<StoredMembership, DiskError> {
    Ok(StoredMembership::new(repr.at.map(log_id), membership(repr.members)?))
}

pub(crate) fn log_record(entry: &LogEntry) -> LogRecord {
    let payload = match &entry.payload {
        EntryPayload::Blank => RecordPayload::Blank,
        EntryPayload::Normal(proposal) => RecordPayload::Entry(proposal.encoded.clone()),
        EntryPayload::Membership(members) => RecordPayload::Membership(membership_repr(members)),
    };
    LogRecord { id: log_id_repr(&entry.log_id), payload }
}

/// Decodes a record. Fails if its entry is not supported at `levels`.
pub(crate) fn log_entry(record: LogRecord, levels: Levels) -> Result<LogEntry, DiskError> {
    let payload = match record.payload {
        RecordPayload::Blank => EntryPayload::Blank,
        RecordPayload::Entry(encoded) => {
            let entry = decode_entry(record.id.index, &encoded, levels)?;
            EntryPayload::Normal(Proposal { entry: Arc::new(entry), encoded })
        }
        RecordPayload::Membership(members) => EntryPayload::Membership(membership(members)?),
    };
    Ok(LogEntry { log_id: log_id(record.id), payload })
}
