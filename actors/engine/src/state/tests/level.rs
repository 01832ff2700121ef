//! Tests of the state level: what it permits, and how it rises.

use std::collections::BTreeMap;

use gantry_model::errors::FaultCode;
use gantry_model::ids::{MasterTerm, NodeUuid, Revision};
use gantry_model::levels::Levels;
use gantry_model::units::Timestamp;

use super::sample::{Log, cluster, group, node, node_id};
use crate::state::level::{LevelDecision, decide_level};
use crate::state::{Applied, ClusterState, Command, Entry, InitCluster, STATE_LEVEL};

fn raise(log: &Log, to: u32) -> Command {
    Command::RaiseLevel { term: log.term(), to }
}

fn at_level(level: u32) -> Log {
    let mut log = Log::new();
    log.state.level = level;
    log
}

#[test]
fn the_level_rises_one_at_a_time() {
    let mut log = at_level(2);
    assert_eq!(log.apply(raise(&log, 3)), Applied::Done);
    assert_eq!(log.state.level, 3);
    for to in [0, 2, 3, 5] {
        assert_eq!(log.assert_rejected(raise(&log, to)).code, FaultCode::WrongState, "to {to}");
    }
}

#[test]
fn former_master_cannot_raise_the_level() {
    let mut log = at_level(2);
    let command = raise(&log, 3);
    log.take_over();
    assert_eq!(log.assert_rejected(command).code, FaultCode::StaleToken);
}

#[test]
fn a_level_does_not_rise_before_there_is_a_cluster() {
    let mut log = Log::default();
    let fault = log.assert_rejected(Command::RaiseLevel { term: MasterTerm(0), to: 1 });
    assert_eq!(fault.message, "there is no cluster");
}

#[cfg(feature = "next-version")]
#[test]
fn command_of_a_higher_level_is_rejected_with_an_upgrade_hint() {
    use crate::state::NEXT_LEVEL;
    let mut log = at_level(STATE_LEVEL);
    let command = Command::NextVersionTest { term: log.term(), value: 3 };
    let error = log.state.check_level(&command).expect_err("too early");
    assert_eq!((error.required, error.level), (NEXT_LEVEL, STATE_LEVEL));
    let fault = log.assert_rejected(command.clone());
    assert_eq!(fault.code, FaultCode::WrongState);
    assert!(fault.message.contains("nodes that hold the log"), "{}", fault.message);
    log.state.level = NEXT_LEVEL;
    assert_eq!(log.apply(command), Applied::Done);
}

#[test]
fn replicas_of_different_programs_begin_at_the_level_of_the_first_entry() {
    for level in [STATE_LEVEL, STATE_LEVEL + 7] {
        let init = InitCluster { cluster: cluster(), group: group(), node: node(1), level };
        let entry = Entry { at: Timestamp(1), command: Command::Init(Box::new(init)) };
        let mut state = ClusterState::default();
        assert_eq!(state.apply(Revision(1), &entry), Applied::Done);
        assert_eq!(state.level, level, "whatever this program knows");
    }
}

fn supported_levels(answers: &[(u8, Option<(u32, u32)>)]) -> BTreeMap<NodeUuid, Option<Levels>> {
    let levels = |(lowest, newest)| Levels { lowest, newest };
    answers.iter().map(|(node, answer)| (node_id(*node), answer.map(levels))).collect()
}

#[test]
fn level_rises_only_when_all_members_support_the_next_one() {
    let new = Some((1, 6));
    let all_new = supported_levels(&[(1, new), (2, new), (3, new)]);
    assert_eq!(decide_level(4, &all_new), LevelDecision::Raise { to: 5 });
    assert_eq!(decide_level(6, &all_new), LevelDecision::Newest);
    let one_old = supported_levels(&[(1, new), (2, Some((1, 4))), (3, new)]);
    let by = vec![node_id(2)];
    assert_eq!(decide_level(4, &one_old), LevelDecision::Blocked { newest: 6, by: by.clone() });
    assert_eq!(
        decide_level(3, &one_old),
        LevelDecision::Raise { to: 4 },
        "all members support level 4"
    );
    let one_silent = supported_levels(&[(1, new), (2, None), (3, new)]);
    assert_eq!(decide_level(4, &one_silent), LevelDecision::Blocked { newest: 6, by });
}

#[test]
fn unresponsive_member_is_no_blocker_if_no_newer_level_exists() {
    assert_eq!(
        decide_level(4, &supported_levels(&[(1, Some((1, 4))), (2, None)])),
        LevelDecision::Newest
    );
}

#[test]
fn member_that_dropped_support_for_the_next_level_blocks_it() {
    let skips = supported_levels(&[(1, Some((5, 9)))]);
    assert_eq!(decide_level(2, &skips), LevelDecision::Blocked { newest: 9, by: vec![node_id(1)] });
}
