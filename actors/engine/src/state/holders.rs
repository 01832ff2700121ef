//! Who is to hold the log, and the next thing to do about it (rows P30–P33, Q20; design.md 6).
//!
//! The configuration says which nodes are candidates; the log's own membership says who holds it
//! and who votes. The leader compares the two every second and does one thing at a time, so that
//! every state in between is one that a crash may leave behind. Deliberately absent: asking nodes
//! and changing the membership, which the master does.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::config::NodeRole;
use gantry_model::ids::NodeUuid;
use gantry_model::messages::LogHeld;

use super::ClusterState;

/// Most voters. Five survive the loss of two at once, and each one more makes every commit wait for
/// a larger majority; candidates beyond them hold the log without a vote and take the place of a
/// voter that is taken out.
pub const VOTERS_MAX: usize = 5;

/// How many of these nodes vote: an odd number. With an even one, the cluster survives no further
/// loss, and every commit waits for one more.
#[must_use]
pub fn n_voters(n_able: usize) -> usize {
    let most = n_able.min(VOTERS_MAX);
    if most.is_multiple_of(2) { most.saturating_sub(1) } else { most }
}

/// The log's membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// Whose votes count.
    pub voters: BTreeSet<NodeUuid>,
    /// Who holds it besides.
    pub learners: BTreeSet<NodeUuid>,
    /// Two sets of voters count, because a change was begun and not ended: `voters` has both.
    pub is_joint: bool,
    /// Those to which the leader has no connection.
    pub silent: BTreeSet<NodeUuid>,
}

impl Membership {
    /// Whether a node gets the log, with a vote or without.
    #[must_use]
    pub fn has(&self, node: &NodeUuid) -> bool {
        self.voters.contains(node) || self.learners.contains(node)
    }
}

/// What is wanted of the holders for the moment, whatever the flags of nodes say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HolderRequests {
    /// These are about to leave the cluster.
    pub leaving: BTreeSet<NodeUuid>,
    /// This candidate is to lead.
    pub next: Option<NodeUuid>,
}

/// What is to be done next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HolderStep {
    /// The log is sent to a node that waits for it.
    Add(NodeUuid),
    /// These vote from now on; others that did hold the log without a vote.
    Vote(BTreeSet<NodeUuid>),
    /// The log is sent to a node no more; it is then told to put it away, and the cluster key
    /// changes.
    Remove(NodeUuid),
    /// A voter leads from now on. It is the last thing that this leader does.
    HandOver(NodeUuid),
}

impl ClusterState {
    /// Whether a node is to hold the log: a candidate or a witness that is in use and does not
    /// leave.
    #[must_use]
    pub fn is_to_hold(&self, node: NodeUuid, requests: &HolderRequests) -> bool {
        let known = self.nodes.get(&node);
        known.is_some_and(|node| node.is_to_hold_log()) && !requests.leaving.contains(&node)
    }

    /// Whether a node may be the master: a candidate that is in use and does not leave.
    #[must_use]
    pub fn may_lead(&self, node: NodeUuid, requests: &HolderRequests) -> bool {
        let known = self.nodes.get(&node);
        known.is_some_and(|node| node.role() == NodeRole::Candidate)
            && !requests.leaving.contains(&node)
    }

    /// Whether a node is a witness.
    #[must_use]
    pub fn is_witness(&self, node: &NodeUuid) -> bool {
        self.nodes.get(node).is_some_and(|node| node.is_witness())
    }

    /// Which nodes are to hold the log: those of [`Self::is_to_hold`], and whoever leads.
    #[must_use]
    pub fn wanted_holders(
        &self,
        leader: NodeUuid,
        requests: &HolderRequests,
    ) -> BTreeSet<NodeUuid> {
        let holders = self.nodes.keys().copied().filter(|node| self.is_to_hold(*node, requests));
        holders.chain([leader]).collect()
    }

    /// The next step towards that; `None` when nothing can be done at present.
    ///
    /// `said` has what nodes have said of themselves lately, the leader among them; another that is
    /// not in it cannot be asked.
    #[must_use]
    pub fn next_holder_step(
        &self,
        leader: NodeUuid,
        requests: &HolderRequests,
        membership: &Membership,
        said: &BTreeMap<NodeUuid, LogHeld>,
    ) -> Option<HolderStep> {
        let wanted = self.wanted_holders(leader, requests);
        let next =
            requests.next.or_else(|| self.keeper_of_the_key(leader, requests, membership, said));
        let voters = self.wanted_voters((leader, next), &wanted, membership, said);
        if membership.is_joint || voters != membership.voters {
            return Some(HolderStep::Vote(voters));
        }
        if let Some(node) = membership.learners.difference(&wanted).next() {
            return Some(HolderStep::Remove(*node));
        }
        let waits = |node: &NodeUuid| said.get(node).is_some_and(|said| said.holds);
        if let Some(node) = wanted.iter().find(|node| !membership.has(node) && waits(node)) {
            return Some(HolderStep::Add(*node));
        }
        self.heir((leader, next), requests, &voters, said).map(HolderStep::HandOver)
    }

    /// If the leader has lost the cluster key: a node that has it, leads next and sends it back.
    fn keeper_of_the_key(
        &self,
        leader: NodeUuid,
        requests: &HolderRequests,
        membership: &Membership,
        said: &BTreeMap<NodeUuid, LogHeld>,
    ) -> Option<NodeUuid> {
        let present = self.trust.key_generation;
        said.get(&leader).filter(|said| said.lacks_key(present))?;
        let has_key = |said: &LogHeld| said.holds && !said.lacks_key(present);
        let mut others = said.iter().filter(|(_, said)| has_key(said)).map(|(node, _)| *node);
        others.find(|node| membership.has(node) && self.may_lead(*node, requests))
    }

    /// Which voter is to lead in place of the present leader, if another is: the one that is
    /// wished for, or, where the leader has ceased to be a candidate, the first that answers.
    fn heir(
        &self,
        (leader, next): (NodeUuid, Option<NodeUuid>),
        requests: &HolderRequests,
        voters: &BTreeSet<NodeUuid>,
        said: &BTreeMap<NodeUuid, LogHeld>,
    ) -> Option<NodeUuid> {
        let fits = |node: &NodeUuid| *node != leader && self.may_lead(*node, requests);
        if next.is_some() {
            return next.filter(|next| fits(next) && voters.contains(next));
        }
        let stays = self.may_lead(leader, requests) || !self.nodes.contains_key(&leader);
        let answers = |node: &&NodeUuid| said.get(node).is_some_and(|said| said.holds);
        voters.iter().filter(answers).find(|node| !stays && fits(node)).copied()
    }

    /// As many as [`n_voters`] says. The leader stays. The node groups take turns, because a group
    /// is often a rack or a site; within that order, who votes already comes first, so that votes
    /// do not wander. Only one witness counts, as the last of its group. Who is to lead next votes,
    /// for that moment also as one too many.
    fn wanted_voters(
        &self,
        (leader, next): (NodeUuid, Option<NodeUuid>),
        wanted: &BTreeSet<NodeUuid>,
        membership: &Membership,
        said: &BTreeMap<NodeUuid, LogHeld>,
    ) -> BTreeSet<NodeUuid> {
        let present = self.trust.key_generation;
        let votes = |node: &NodeUuid| membership.voters.contains(node) && wanted.contains(node);
        // A leader without the cluster key could certify nobody; a witness does not get it.
        let may_vote = |node: &NodeUuid| {
            let is_ready = |said: &LogHeld| self.is_witness(node) || said.key >= Some(present);
            membership.learners.contains(node)
                && wanted.contains(node)
                && said.get(node).is_some_and(is_ready)
        };
        let others = membership.voters.iter().filter(|node| votes(node));
        let others = others.chain(wanted.iter().filter(|node| may_vote(node)));
        let (witnesses, candidates): (Vec<NodeUuid>, Vec<NodeUuid>) =
            others.filter(|node| **node != leader).partition(|node| self.is_witness(node));
        let mut ranked = vec![leader];
        ranked.extend(candidates);
        ranked.extend(witnesses.first());
        let mut n_ranked = BTreeMap::new();
        let mut turns = BTreeMap::new();
        for node in &ranked {
            let of_group = n_ranked.entry(self.group_of(*node)).or_insert(0);
            *of_group += 1;
            turns.insert(*node, *of_group);
        }
        ranked.sort_by_key(|node| turns[node]);
        let n_voters = n_voters(ranked.len());
        let is_silent = |node: &_| membership.silent.contains(node);
        let n_silent = ranked[..n_voters].iter().filter(|node| is_silent(node)).count();
        // A majority that answers counts for more than a fair one.
        if 2 * n_silent > n_voters {
            ranked.sort_by_key(is_silent);
        }
        ranked.truncate(n_voters);
        let heir = next.filter(|next| votes(next) || may_vote(next));
        ranked.into_iter().chain(heir).collect()
    }
}
