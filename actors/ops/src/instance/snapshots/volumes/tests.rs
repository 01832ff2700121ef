//! Tests of snapshots on `plain` and `drbd`.

use gantry_model::config::DiskTemplate::{Drbd, File, Plain};
use gantry_model::config::SnapshotState;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{STEPS_MAX, StepAction};
use gantry_model::opcodes::OpCode;
use gantry_model::rpc::calls::NodeCall;
use serde_json::json;

use super::VOLUMES_MAX;
use crate::fixture::{Fixture, all_steps, node_id};
use crate::samples::disks::{
    clone_op, convert, replace, snapshot_op, with_snapshot_of, with_stopped,
};
use crate::samples::model::op;

fn missing_on(fixture: &Fixture) -> Vec<NodeUuid> {
    fixture.instance().snapshots[0].missing_on.iter().copied().collect()
}

/// The source and the target of each transfer.
fn transfers(fixture: &Fixture, op: &OpCode) -> Vec<[NodeUuid; 2]> {
    let steps = all_steps(op, &fixture.check(op).expect("possible"));
    let route = |action: StepAction| match action {
        StepAction::Call { node, call } => match *call {
            NodeCall::DiskFetch(fetch) => Some([fetch.source, node]),
            _ => None,
        },
        _ => None,
    };
    steps.into_iter().filter_map(|step| route(step.action)).collect()
}

/// Runs the steps of a job up to the first one with this name.
fn interrupt_before(fixture: &mut Fixture, op: &OpCode, name: &str) {
    let steps = all_steps(op, &fixture.check(op).expect("possible"));
    let end = steps.iter().position(|step| step.name.starts_with(name)).expect("has the step");
    for step in &steps[..end] {
        fixture.execute(&step.action).expect("done");
    }
    fixture.seed += 1;
}

/// The primary node, node 3, has only a part of the snapshot that node 2 has taken.
fn failed_over_during_the_copy() -> Fixture {
    let mut fixture = with_stopped(Drbd);
    interrupt_before(&mut fixture, &snapshot_op("TAKE", "old"), "copy disk 0");
    fixture.run(op("INSTANCE_FAILOVER", json!({ "instance_name": "web1" })));
    fixture
}

fn to_node1() -> OpCode {
    replace(json!({ "mode": "replace_new_secondary", "remote_node": "node1" }))
}

#[test]
fn a_snapshot_of_a_replicated_disk_is_on_both_nodes() {
    let mut fixture = with_stopped(Drbd);
    assert_eq!(transfers(&fixture, &snapshot_op("TAKE", "a")), [[node_id(2), node_id(3)]]);
    fixture.run(snapshot_op("TAKE", "a"));
    assert_eq!(missing_on(&fixture), []);
}

#[test]
fn a_partial_copy_is_neither_offered_nor_read() {
    let fixture = failed_over_during_the_copy();
    assert_eq!(fixture.instance().snapshots_for_users()[0].state, SnapshotState::Unavailable);
    let clone = clone_op(json!({ "snapshot_name": "old" }));
    for op in [snapshot_op("REVERT", "old"), clone, convert(Plain), convert(File)] {
        let message = fixture.check(&op).expect_err("refused").message;
        assert!(message.contains("is not on its primary node"), "{message}");
    }
}

#[test]
fn replacing_the_disks_automatically_completes_a_partial_copy() {
    let mut fixture = failed_over_during_the_copy();
    let repair = replace(json!({ "mode": "replace_auto" }));
    assert_eq!(transfers(&fixture, &repair), [[node_id(2), node_id(3)]]);
    fixture.run(repair);
    fixture.run(snapshot_op("REVERT", "old"));
}

#[test]
fn the_only_copy_is_not_given_up_with_its_node() {
    let message = failed_over_during_the_copy().check(&to_node1()).expect_err("refused").message;
    assert!(message.contains("snapshot old is only on node node2"), "{message}");
}

#[test]
fn the_only_copy_is_not_replaced_with_the_storage_of_its_node() {
    let renewal = replace(json!({ "mode": "replace_on_secondary" }));
    assert_eq!(transfers(&failed_over_during_the_copy(), &renewal), [[node_id(2), node_id(3)]]);
}

#[test]
fn a_copy_counts_as_missing_while_it_is_renewed() {
    let mut fixture = with_snapshot_of(Drbd);
    let renewal = replace(json!({ "mode": "replace_on_primary" }));
    interrupt_before(&mut fixture, &renewal, "remove any old copy");
    assert_eq!(missing_on(&fixture), [node_id(2)]);
}

#[test]
fn a_new_secondary_node_gets_the_snapshots_before_the_old_one_loses_them() {
    let mut fixture = with_snapshot_of(Drbd);
    interrupt_before(&mut fixture, &to_node1(), "remove the old replica");
    assert_eq!((fixture.instance().secondary, missing_on(&fixture)), (Some(node_id(1)), vec![]));
}

#[test]
fn a_new_secondary_node_lacks_the_snapshots_at_first() {
    let mut fixture = with_snapshot_of(Drbd);
    interrupt_before(&mut fixture, &to_node1(), "wait until disk 0 is in sync");
    assert_eq!(missing_on(&fixture), [node_id(1)]);
}

#[test]
fn a_conversion_gives_the_snapshots_to_the_secondary_node() {
    for template in [Plain, File] {
        let mut fixture = with_snapshot_of(template);
        assert_eq!(transfers(&fixture, &convert(Drbd)), [[node_id(2), node_id(3)]]);
        fixture.run(convert(Drbd));
        assert_eq!(missing_on(&fixture), []);
    }
}

#[test]
fn the_steps_of_a_job_suffice_for_all_volumes() {
    let mut fixture = with_stopped(File);
    for number in 0..VOLUMES_MAX {
        fixture.seed += 1;
        fixture.run(snapshot_op("TAKE", &format!("s{number}")));
    }
    fixture.seed += 1;
    let steps = all_steps(&convert(Drbd), &fixture.check(&convert(Drbd)).expect("possible"));
    assert!(steps.len() < STEPS_MAX as usize * 3 / 4, "{}", steps.len());
}
