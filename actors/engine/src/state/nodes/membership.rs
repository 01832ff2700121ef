//! Decides which nodes are Raft members, and plans the next membership change.
//! `docs/design/membership.md` explains the rules.
//!
//! The configuration says which nodes are master candidates; the Raft membership says which nodes
//! replicate the log and which of them vote. The leader compares the two every second and makes one
//! change at a time, so a crash can safely leave any intermediate state behind. The master polls
//! the nodes and carries out the changes.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::config::NodeRole;
use gantry_model::ids::NodeUuid;
use gantry_model::messages::MembershipStatus;

use crate::state::ClusterState;

/// Maximum number of voters. Five tolerate two simultaneous failures; more would make every commit
/// wait for a larger majority. Further candidates are learners and replace voters that are removed.
pub const VOTERS_MAX: usize = 5;

/// How many of `n_eligible` nodes vote: always an odd number. An even number would tolerate no more
/// failures, but every commit would wait for one more node.
#[must_use]
pub fn n_voters(n_eligible: usize) -> usize {
    let limit = n_eligible.min(VOTERS_MAX);
    if limit.is_multiple_of(2) { limit.saturating_sub(1) } else { limit }
}

/// The Raft membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// Members that vote.
    pub voters: BTreeSet<NodeUuid>,
    /// Members that replicate the log but do not vote.
    pub learners: BTreeSet<NodeUuid>,
    /// Whether a joint consensus is in progress. `voters` is then the union of both voter sets.
    pub is_joint: bool,
    /// Members to which the leader has no connection.
    pub unreachable: BTreeSet<NodeUuid>,
}

impl Membership {
    /// Whether a node is a voter or a learner.
    #[must_use]
    pub fn contains(&self, node: &NodeUuid) -> bool {
        self.voters.contains(node) || self.learners.contains(node)
    }
}

/// Temporary requests that take precedence over the nodes' role flags.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembershipRequests {
    /// Nodes that are about to leave the cluster.
    pub leaving: BTreeSet<NodeUuid>,
    /// The candidate that should become the leader.
    pub next_leader: Option<NodeUuid>,
}

/// The next membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipStep {
    /// Add a node that is ready for the log as a learner.
    AddLearner(NodeUuid),
    /// Make these nodes the voters. Other former voters become learners.
    SetVoters(BTreeSet<NodeUuid>),
    /// Remove a learner. It is then told to discard its log, and the cluster key is rotated.
    RemoveLearner(NodeUuid),
    /// Transfer leadership to a voter. This is the current leader's last action.
    TransferLeadership(NodeUuid),
}

impl ClusterState {
    /// Whether a node should be a Raft member: an active candidate or witness that is not leaving.
    #[must_use]
    pub fn should_be_member(&self, node: NodeUuid, requests: &MembershipRequests) -> bool {
        let known = self.nodes.get(&node);
        known.is_some_and(|node| node.should_be_raft_member()) && !requests.leaving.contains(&node)
    }

    /// Whether a node may be the master: an active candidate that is not leaving.
    #[must_use]
    pub fn may_lead(&self, node: NodeUuid, requests: &MembershipRequests) -> bool {
        let known = self.nodes.get(&node);
        known.is_some_and(|node| node.role() == NodeRole::Candidate)
            && !requests.leaving.contains(&node)
    }

    /// Whether a node is a witness.
    #[must_use]
    pub fn is_witness(&self, node: &NodeUuid) -> bool {
        self.nodes.get(node).is_some_and(|node| node.is_witness())
    }

    /// The desired Raft members: the leader and all nodes that satisfy [`Self::should_be_member`].
    #[must_use]
    pub fn desired_members(
        &self,
        leader: NodeUuid,
        requests: &MembershipRequests,
    ) -> BTreeSet<NodeUuid> {
        let members =
            self.nodes.keys().copied().filter(|node| self.should_be_member(*node, requests));
        members.chain([leader]).collect()
    }

    /// The next change towards the desired membership; `None` if none is needed or possible now.
    ///
    /// `reports` holds the recent status of each node, including the leader. A node without an
    /// entry is unreachable.
    #[must_use]
    pub fn next_membership_step(
        &self,
        leader: NodeUuid,
        requests: &MembershipRequests,
        membership: &Membership,
        reports: &BTreeMap<NodeUuid, MembershipStatus>,
    ) -> Option<MembershipStep> {
        let wanted = self.desired_members(leader, requests);
        let next = requests
            .next_leader
            .or_else(|| self.find_member_with_key(leader, requests, membership, reports));
        let voters = self.desired_voters(leader, next, &wanted, membership, reports);
        if membership.is_joint || voters != membership.voters {
            return Some(MembershipStep::SetVoters(voters));
        }
        if let Some(node) = membership.learners.difference(&wanted).next() {
            return Some(MembershipStep::RemoveLearner(*node));
        }
        let is_ready =
            |node: &NodeUuid| reports.get(node).is_some_and(|report| report.is_raft_member);
        if let Some(node) = wanted.iter().find(|node| !membership.contains(node) && is_ready(node))
        {
            return Some(MembershipStep::AddLearner(*node));
        }
        self.select_next_leader(leader, next, requests, &voters, reports)
            .map(MembershipStep::TransferLeadership)
    }

    /// If the leader has lost the cluster key, finds a member that has it. That member becomes the
    /// leader and sends the key back.
    fn find_member_with_key(
        &self,
        leader: NodeUuid,
        requests: &MembershipRequests,
        membership: &Membership,
        reports: &BTreeMap<NodeUuid, MembershipStatus>,
    ) -> Option<NodeUuid> {
        let generation = self.trust.key_generation;
        reports.get(&leader).filter(|report| report.lacks_key(generation))?;
        let has_key =
            |report: &MembershipStatus| report.is_raft_member && !report.lacks_key(generation);
        let mut others =
            reports.iter().filter(|(_, report)| has_key(report)).map(|(node, _)| *node);
        others.find(|node| membership.contains(node) && self.may_lead(*node, requests))
    }

    /// The voter that should replace the leader, if any: the requested node or, if the leader is no
    /// longer a candidate, the first voter that responds.
    fn select_next_leader(
        &self,
        leader: NodeUuid,
        next: Option<NodeUuid>,
        requests: &MembershipRequests,
        voters: &BTreeSet<NodeUuid>,
        reports: &BTreeMap<NodeUuid, MembershipStatus>,
    ) -> Option<NodeUuid> {
        let is_eligible = |node: &NodeUuid| *node != leader && self.may_lead(*node, requests);
        if next.is_some() {
            return next.filter(|next| is_eligible(next) && voters.contains(next));
        }
        let leader_stays = self.may_lead(leader, requests) || !self.nodes.contains_key(&leader);
        let responds =
            |node: &&NodeUuid| reports.get(node).is_some_and(|report| report.is_raft_member);
        voters.iter().filter(responds).find(|node| !leader_stays && is_eligible(node)).copied()
    }

    /// Selects [`n_voters`] voters, always including the leader.
    ///
    /// Votes go round-robin to the node groups, because a group is often a rack or a site. Within a
    /// group, current voters come first, which keeps the set stable. Only one witness is eligible,
    /// and it comes last in its group. The next leader also votes, even if that temporarily makes
    /// the number even.
    fn desired_voters(
        &self,
        leader: NodeUuid,
        next: Option<NodeUuid>,
        wanted: &BTreeSet<NodeUuid>,
        membership: &Membership,
        reports: &BTreeMap<NodeUuid, MembershipStatus>,
    ) -> BTreeSet<NodeUuid> {
        let generation = self.trust.key_generation;
        let votes = |node: &NodeUuid| membership.voters.contains(node) && wanted.contains(node);
        // A leader without the cluster key could not issue certificates. Witnesses never get it.
        let may_vote = |node: &NodeUuid| {
            let is_ready =
                |report: &MembershipStatus| self.is_witness(node) || report.key >= Some(generation);
            membership.learners.contains(node)
                && wanted.contains(node)
                && reports.get(node).is_some_and(is_ready)
        };
        let others = membership.voters.iter().filter(|node| votes(node));
        let others = others.chain(wanted.iter().filter(|node| may_vote(node)));
        let (witnesses, candidates): (Vec<NodeUuid>, Vec<NodeUuid>) =
            others.filter(|node| **node != leader).partition(|node| self.is_witness(node));
        let mut ranked = vec![leader];
        ranked.extend(candidates);
        ranked.extend(witnesses.first());
        let mut n_ranked = BTreeMap::new();
        let mut rank_in_group = BTreeMap::new();
        for node in &ranked {
            let n_in_group = n_ranked.entry(self.group_of(*node)).or_insert(0);
            *n_in_group += 1;
            rank_in_group.insert(*node, *n_in_group);
        }
        ranked.sort_by_key(|node| rank_in_group[node]);
        let n_voters = n_voters(ranked.len());
        let is_silent = |node: &_| membership.unreachable.contains(node);
        let n_silent = ranked[..n_voters].iter().filter(|node| is_silent(node)).count();
        // A reachable majority matters more than an even spread over the groups.
        if 2 * n_silent > n_voters {
            ranked.sort_by_key(is_silent);
        }
        ranked.truncate(n_voters);
        let next_leader = next.filter(|next| votes(next) || may_vote(next));
        ranked.into_iter().chain(next_leader).collect()
    }
}
