//! Tests of the planning of Raft membership changes.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::config::{Node, NodeChange, NodeGroup, NodeRole};
use gantry_model::deltas::ConfigDelta;
use gantry_model::ids::{GroupUuid, KeyGeneration, NodeUuid};
use gantry_model::messages::MembershipStatus;
use gantry_model::names::GroupName;
use proptest::prelude::*;

use super::sample::{Log, node, node_id};
use crate::state::{Membership, MembershipRequests, MembershipStep, VOTERS_MAX};

const LEADER: u8 = 1;

/// A cluster of `n_nodes` candidates in which node 1 is the leader.
fn candidates(n_nodes: u8) -> Log {
    let mut log = Log::new();
    // Nodes 2 and 3 of the sample cluster are not candidates, so replace them.
    let removals = [2, 3].map(|number| ConfigDelta::NodeRemove { node: node_id(number) });
    log.apply_config(removals.to_vec());
    for number in 2..=n_nodes {
        let node = Node { master_candidate: true, ..node(number) };
        log.apply_config(vec![ConfigDelta::NodeAdd(Box::new(node))]);
    }
    log
}

fn ids(numbers: &[u8]) -> BTreeSet<NodeUuid> {
    numbers.iter().copied().map(node_id).collect()
}

fn members(voters: &[u8], learners: &[u8]) -> Membership {
    Membership { voters: ids(voters), learners: ids(learners), ..Membership::default() }
}

fn leaving(numbers: &[u8]) -> MembershipRequests {
    MembershipRequests { leaving: ids(numbers), next_leader: None }
}

fn ready() -> MembershipStatus {
    MembershipStatus { is_raft_member: true, key: Some(KeyGeneration(0)), is_changing: false }
}

/// Reports in which each of these nodes has the log and the cluster key.
fn ready_reports(numbers: &[u8]) -> BTreeMap<NodeUuid, MembershipStatus> {
    numbers.iter().map(|number| (node_id(*number), ready())).collect()
}

fn next_step(
    log: &Log,
    members: &Membership,
    reports: &BTreeMap<NodeUuid, MembershipStatus>,
) -> Option<MembershipStep> {
    log.state.next_membership_step(
        node_id(LEADER),
        &MembershipRequests::default(),
        members,
        reports,
    )
}

/// Applies membership steps until none is left. Every step succeeds.
fn converge(log: &Log, requests: &MembershipRequests, mut members: Membership) -> Membership {
    let reports: BTreeMap<_, _> = log.state.nodes.keys().map(|node| (*node, ready())).collect();
    for _ in 0..100 {
        let step = log.state.next_membership_step(node_id(LEADER), requests, &members, &reports);
        let Some(step) = step else { return members };
        match step {
            MembershipStep::AddLearner(node) => {
                assert!(!members.voters.contains(&node) && members.learners.insert(node));
            }
            MembershipStep::SetVoters(voters) => {
                let all_members: BTreeSet<_> =
                    members.voters.union(&members.learners).copied().collect();
                assert!(voters.is_subset(&all_members), "only members can vote");
                assert!(voters.len() % 2 == 1 && voters.contains(&node_id(LEADER)));
                let learners = all_members.difference(&voters).copied().collect();
                members = Membership { voters, learners, is_joint: false, ..members };
            }
            MembershipStep::RemoveLearner(node) => assert!(members.learners.remove(&node)),
            MembershipStep::TransferLeadership(node) => {
                panic!("unexpected leadership transfer to {node}")
            }
        }
    }
    panic!("the membership does not converge");
}

// covers: P30 P32
#[test]
fn candidate_becomes_a_learner_before_it_votes() {
    let log = candidates(3);
    let alone = members(&[1], &[]);
    assert_eq!(next_step(&log, &alone, &ready_reports(&[])), None, "nobody is ready");
    assert_eq!(
        next_step(&log, &alone, &ready_reports(&[2])),
        Some(MembershipStep::AddLearner(node_id(2)))
    );
    assert_eq!(
        next_step(&log, &members(&[1], &[2]), &ready_reports(&[2])),
        None,
        "two votes are no gain"
    );
    let three = members(&[1], &[2, 3]);
    assert_eq!(
        next_step(&log, &three, &ready_reports(&[2, 3])),
        Some(MembershipStep::SetVoters(ids(&[1, 2, 3])))
    );
}

/// Moves these nodes into a new node group.
fn add_site(log: &mut Log, nodes: &[u8]) {
    let uuid = GroupUuid(uuid::Uuid::from_u128(nodes[0].into()));
    let name = GroupName::new(&format!("site{}", nodes[0])).expect("valid");
    log.apply_config(vec![ConfigDelta::GroupAdd(Box::new(NodeGroup::new(
        uuid,
        name,
        Default::default(),
    )))]);
    let assign = |number: &u8| ConfigDelta::NodeAssign { node: node_id(*number), group: uuid };
    log.apply_config(nodes.iter().map(assign).collect());
}

#[test]
fn spreading_the_votes_never_costs_the_majority() {
    let mut log = candidates(5);
    add_site(&mut log, &[4]);
    add_site(&mut log, &[5]);
    let two_are_dead = Membership { unreachable: ids(&[4, 5]), ..members(&[1, 2, 3, 4, 5], &[]) };
    assert_eq!(converge(&log, &leaving(&[3]), two_are_dead).voters, ids(&[1, 2, 4]));
}

#[test]
fn a_witness_votes_for_a_third_site() {
    let mut log = candidates(7);
    make_witnesses(&mut log, &[7]);
    add_site(&mut log, &[4, 5, 6]);
    add_site(&mut log, &[7]);
    let before = members(&[1, 2, 3, 4, 5], &[6, 7]);
    assert_eq!(
        converge(&log, &MembershipRequests::default(), before).voters,
        ids(&[1, 2, 4, 5, 7])
    );
}

#[test]
fn the_votes_spread_over_the_groups_and_then_stay() {
    let mut log = candidates(9);
    add_site(&mut log, &[6, 7]);
    add_site(&mut log, &[8, 9]);
    let spread =
        converge(&log, &MembershipRequests::default(), members(&[1, 2, 3, 4, 5], &[6, 7, 8, 9]));
    assert_eq!(spread.voters, ids(&[1, 2, 6, 7, 8]));
    let other = members(&[1, 5, 7, 8, 9], &[2, 3, 4, 6]);
    assert_eq!(converge(&log, &MembershipRequests::default(), other.clone()), other);
}

#[test]
fn node_without_the_cluster_key_does_not_vote() {
    let log = candidates(3);
    let mut reports = ready_reports(&[2, 3]);
    reports.insert(
        node_id(3),
        MembershipStatus { is_raft_member: true, key: None, is_changing: false },
    );
    assert_eq!(next_step(&log, &members(&[1], &[2, 3]), &reports), None);
}

#[test]
fn unresponsive_voter_keeps_its_vote() {
    let log = candidates(3);
    assert_eq!(next_step(&log, &members(&[1, 2, 3], &[]), &ready_reports(&[2])), None);
}

#[test]
fn joint_consensus_is_completed() {
    let log = candidates(3);
    let joint = Membership { is_joint: true, ..members(&[1, 2, 3], &[]) };
    assert_eq!(
        next_step(&log, &joint, &ready_reports(&[])),
        Some(MembershipStep::SetVoters(ids(&[1, 2, 3])))
    );
}

// covers: P33
#[test]
fn leaving_node_is_demoted_and_then_removed() {
    let log = candidates(3);
    let all_voting = members(&[1, 2, 3], &[]);
    let requests = leaving(&[3]);
    let step = |members: &Membership| {
        log.state.next_membership_step(node_id(LEADER), &requests, members, &ready_reports(&[2, 3]))
    };
    assert_eq!(step(&all_voting), Some(MembershipStep::SetVoters(ids(&[1]))));
    assert_eq!(step(&members(&[1], &[2, 3])), Some(MembershipStep::RemoveLearner(node_id(3))));
    assert_eq!(step(&members(&[1], &[2])), None);
}

/// The next step if node `to` is requested as the leader.
fn step_with_next_leader(
    log: &Log,
    to: u8,
    members: &Membership,
    responding: &[u8],
) -> Option<MembershipStep> {
    let requests =
        MembershipRequests { next_leader: Some(node_id(to)), ..MembershipRequests::default() };
    log.state.next_membership_step(node_id(LEADER), &requests, members, &ready_reports(responding))
}

// covers: C13 P34
#[test]
fn next_leader_becomes_a_voter_first() {
    let log = candidates(2);
    let one_voter = members(&[1], &[2]);
    assert_eq!(
        step_with_next_leader(&log, 2, &one_voter, &[]),
        None,
        "whether it has the key is not known"
    );
    assert_eq!(
        step_with_next_leader(&log, 2, &one_voter, &[2]),
        Some(MembershipStep::SetVoters(ids(&[1, 2])))
    );
    let two_voters = members(&[1, 2], &[]);
    assert_eq!(
        step_with_next_leader(&log, 2, &two_voters, &[2]),
        Some(MembershipStep::TransferLeadership(node_id(2)))
    );
    assert_eq!(
        next_step(&log, &two_voters, &ready_reports(&[2])),
        Some(MembershipStep::SetVoters(ids(&[1]))),
        "nobody asks"
    );
}

// covers: C13 P34
#[test]
fn leadership_is_only_transferred_to_another_candidate() {
    let log = candidates(3);
    let all_voting = members(&[1, 2, 3], &[]);
    assert_eq!(step_with_next_leader(&log, 7, &all_voting, &[2, 3]), None);
    assert_eq!(step_with_next_leader(&log, 1, &all_voting, &[2, 3]), None, "it leads already");
}

// covers: P34
#[test]
fn demoted_leader_transfers_leadership_to_a_responsive_voter() {
    let mut log = candidates(4);
    let change = Box::new(NodeChange::from_role(NodeRole::Drained));
    log.apply_config(vec![ConfigDelta::NodeChange { node: node_id(2), expected: None, change }]);
    let step = |members: &Membership, responding: &[u8]| {
        let requests = MembershipRequests::default();
        log.state.next_membership_step(node_id(2), &requests, members, &ready_reports(responding))
    };
    let three = members(&[1, 2, 3], &[4]);
    assert_eq!(step(&three, &[]), None);
    assert_eq!(step(&three, &[3, 4]), Some(MembershipStep::TransferLeadership(node_id(3))));
}

#[test]
fn a_leader_that_has_lost_the_cluster_key_hands_over_to_one_that_has_it() {
    let log = candidates(3);
    let keyless = MembershipStatus { key: None, ..ready() };
    let with_leader = |others: &[u8]| {
        let mut reports = ready_reports(others);
        reports.insert(node_id(LEADER), keyless);
        reports
    };
    let three = members(&[1, 2, 3], &[]);
    assert_eq!(
        next_step(&log, &three, &with_leader(&[3])),
        Some(MembershipStep::TransferLeadership(node_id(3)))
    );
    assert_eq!(next_step(&log, &three, &with_leader(&[])), None, "nobody else has it");
    let two = members(&[1], &[2]);
    assert_eq!(
        next_step(&log, &two, &with_leader(&[2])),
        Some(MembershipStep::SetVoters(ids(&[1, 2])))
    );
}

fn make_witnesses(log: &mut Log, numbers: &[u8]) {
    for number in numbers {
        let change = NodeChange { witness: Some(true), ..NodeChange::from_role(NodeRole::Regular) };
        let change = Box::new(change);
        log.apply_config(vec![ConfigDelta::NodeChange {
            node: node_id(*number),
            expected: None,
            change,
        }]);
    }
}

#[test]
fn witness_is_the_third_voter_for_two_candidates() {
    let mut log = candidates(3);
    make_witnesses(&mut log, &[3]);
    // A witness never gets the cluster key.
    let mut reports = ready_reports(&[2]);
    reports.insert(
        node_id(3),
        MembershipStatus { is_raft_member: true, key: None, is_changing: false },
    );
    assert_eq!(
        next_step(&log, &members(&[1], &[2]), &reports),
        Some(MembershipStep::AddLearner(node_id(3)))
    );
    let all_vote = Some(MembershipStep::SetVoters(ids(&[1, 2, 3])));
    assert_eq!(next_step(&log, &members(&[1], &[2, 3]), &reports), all_vote);
    assert_eq!(
        next_step(&log, &members(&[1], &[3]), &reports),
        Some(MembershipStep::AddLearner(node_id(2)))
    );
}

#[test]
fn witnesses_do_not_outvote_candidates() {
    let mut log = candidates(4);
    make_witnesses(&mut log, &[4]);
    let settled = converge(&log, &MembershipRequests::default(), members(&[1], &[]));
    assert_eq!(settled, members(&[1, 2, 3], &[4]), "three candidates need none");
    let mut log = candidates(4);
    make_witnesses(&mut log, &[2, 3, 4]);
    let settled = converge(&log, &MembershipRequests::default(), members(&[1], &[]));
    assert_eq!(settled, members(&[1], &[2, 3, 4]), "one candidate decides alone");
}

#[test]
fn a_witness_never_leads_next() {
    let mut log = candidates(3);
    make_witnesses(&mut log, &[3]);
    let all_voting = members(&[1, 2, 3], &[]);
    assert_eq!(step_with_next_leader(&log, 3, &all_voting, &[2, 3]), None);
    let change = Box::new(NodeChange::from_role(NodeRole::Drained));
    log.apply_config(vec![ConfigDelta::NodeChange { node: node_id(2), expected: None, change }]);
    let requests = MembershipRequests::default();
    let step =
        log.state.next_membership_step(node_id(2), &requests, &all_voting, &ready_reports(&[1, 3]));
    assert_eq!(
        step,
        Some(MembershipStep::TransferLeadership(node_id(1))),
        "even if the leader must step down"
    );
}

proptest! {
    #[test]
    fn membership_converges_from_any_start(
        n_nodes in 1_u8..12,
        voters in proptest::collection::btree_set(1_u8..14, 0..7),
        learners in proptest::collection::btree_set(1_u8..14, 0..7),
        leaves in proptest::collection::btree_set(2_u8..12, 0..4),
    ) {
        let log = candidates(n_nodes);
        let voters: Vec<u8> = voters.into_iter().chain([LEADER]).collect();
        let learners: Vec<u8> = learners.into_iter().filter(|id| !voters.contains(id)).collect();
        let requests = leaving(&leaves.into_iter().collect::<Vec<_>>());
        let settled = converge(&log, &requests, members(&voters, &learners));
        let all_members: BTreeSet<_> = settled.voters.union(&settled.learners).copied().collect();
        prop_assert_eq!(&all_members, &log.state.desired_members(node_id(LEADER), &requests));
        let limit = all_members.len().min(VOTERS_MAX);
        prop_assert_eq!(settled.voters.len(), if limit % 2 == 0 { limit - 1 } else { limit });
    }
}
