//! Tests of what is refused around replicas, and of what remains after each kind of move.

use std::sync::Arc;

use gantry_model::config::{Disk, DiskTemplate};
use gantry_model::errors::Fault;
use gantry_model::ids::DiskUuid;
use gantry_model::opcodes::OpCode;
use gantry_model::rpc::report::{NodeInfo, PoolReport};
use gantry_model::units::{MiB, Timestamp};
use serde_json::json;

use crate::LogicalUnit as _;
use crate::fixture::{Fixture, node_id};
use crate::samples::async_replicas::{
    forced_failover, on_web1, set_replica, with_dead_primary, with_empty_replica, with_replica,
};
use crate::samples::disks::with_drbd;
use crate::samples::model::op;

#[track_caller]
fn assert_refused(fixture: &Fixture, op: OpCode, expected: &str) {
    let (_, message) = fixture.check_error(op);
    assert!(message.contains(expected), "{message}");
}

/// The primary died `age_seconds` after the last round.
fn with_loss(age_seconds: u64, max_loss: u64) -> Fixture {
    let mut fixture = with_dead_primary();
    fixture.run(set_replica(json!({ "max_loss": max_loss })));
    let round = fixture.state.recovery_point(fixture.instance()).expect("a point").at;
    let node = fixture.state.nodes.get_mut(&node_id(2)).expect("a node");
    Arc::make_mut(node).mtime = Timestamp(round.0 + age_seconds * 1_000_000);
    fixture
}

#[test]
fn bad_settings_are_refused_with_their_field() {
    let fixture = with_replica();
    for (fields, expected) in [
        (json!({ "target_node": "node2" }), "target_node: instance web1 is on node2"),
        (json!({ "interval": 5 }), "interval must be from 10s to 1d"),
        (json!({ "interval": 60, "max_loss": 60 }), "max_loss must be longer"),
    ] {
        let op = set_replica(fields);
        let checked = crate::check_arguments(&op).and_then(|()| fixture.check(&op).map(drop));
        let message = checked.expect_err("refused").message;
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn a_mirrored_instance_gets_no_replica() {
    let op = set_replica(json!({ "target_node": "node1" }));
    assert_refused(&with_drbd(), op, "only local disks");
}

#[test]
fn an_incomplete_replica_is_never_started() {
    let mut fixture = with_empty_replica();
    fixture.change_node(2, |node| node.offline = true);
    assert_refused(&fixture, forced_failover(), "is incomplete");
}

#[test]
fn a_failover_loses_only_as_much_as_the_instance_allows() {
    let failover = || on_web1("INSTANCE_FAILOVER", json!({}));
    assert_refused(&with_loss(121, 120), failover(), "loses up to 121 seconds of writes");
    assert_refused(&with_loss(1, 0), failover(), "--ignore-consistency accepts that");
    with_loss(120, 120).run(failover());
}

#[test]
fn a_failover_keeps_the_disks_of_the_dead_node() {
    let mut fixture = with_dead_primary();
    let old = fixture.instance().disks[0].uuid;
    fixture.run(forced_failover());
    assert_eq!(fixture.instance().primary, node_id(3));
    assert!(fixture.state.detached[&old].is_superseded);
    assert!(fixture.nodes.disks.contains_key(&(node_id(2), old)));
}

#[test]
fn the_only_copy_of_the_data_is_not_replaced_by_a_new_replica() {
    let op = set_replica(json!({ "target_node": "node1" }));
    assert_refused(&with_dead_primary(), op, "may have the only data");
}

#[test]
fn the_node_of_a_replica_cannot_be_removed() {
    assert_refused(&with_replica(), op("NODE_REMOVE", json!({ "node_name": "node3" })), "web1");
}

#[test]
fn the_removal_of_an_instance_removes_its_replica() {
    let mut fixture = with_replica();
    fixture.run(on_web1("INSTANCE_REMOVE", json!({})));
    assert!(fixture.nodes.disks.is_empty() && fixture.state.detached.is_empty());
}

/// The summaries of the opcodes that an evacuation submits.
fn evacuate(fixture: &Fixture, node: &str, mode: &str) -> Vec<String> {
    let op = op("NODE_EVACUATE", json!({ "node_name": node, "mode": mode }));
    let OpCode::NodeEvacuate(evacuation) = &op else { panic!("another opcode") };
    let facts = fixture.collect_facts(&op).expect("collected");
    let plan = evacuation.check(&fixture.state, &facts).expect("planned");
    plan.jobs.iter().flat_map(|job| &job.ops).map(|request| request.op.summary()).collect()
}

#[test]
fn the_evacuation_of_a_dead_node_starts_an_instance_that_allows_the_loss() {
    assert_eq!(evacuate(&with_loss(30, 120), "node2", "primary-only"), ["INSTANCE_FAILOVER(web1)"]);
    let op = op("NODE_EVACUATE", json!({ "node_name": "node2", "mode": "primary-only" }));
    assert_refused(&with_loss(130, 120), op, "--ignore-consistency");
}

#[test]
fn an_evacuation_moves_a_replica_away() {
    let fixture = with_replica();
    assert_eq!(evacuate(&fixture, "node3", "all"), ["NODE_EVACUATE(node3)"]);
    let expected = ["INSTANCE_SET_REPLICA(web1)", "INSTANCE_REPLICATE(web1)"];
    assert_eq!(evacuate(&fixture, "node3", "secondary-only"), expected);
}

/// The plan for the replica on node 3, which only node 1 can take.
fn evacuate_to_node1(change: impl FnOnce(&mut NodeInfo)) -> Result<Vec<String>, Fault> {
    let mut fixture = with_replica();
    let mut info = fixture.info.clone();
    change(&mut info);
    fixture.info_overrides.insert(node_id(1), info);
    let op = op("NODE_EVACUATE", json!({ "node_name": "node3", "mode": "secondary-only" }));
    let OpCode::NodeEvacuate(evacuation) = &op else { panic!("another opcode") };
    let facts = fixture.collect_facts(&op).expect("collected");
    evacuation.check(&fixture.state, &facts).map(|plan| plan.lines)
}

#[test]
fn a_replica_is_not_sent_to_a_full_node() {
    let refusal = evacuate_to_node1(|info| {
        let full =
            PoolReport { template: DiskTemplate::Plain, free: MiB(1), ..info.pools[0].clone() };
        info.pools = vec![full];
    });
    let message = refusal.expect_err("refused").message;
    assert!(message.contains("too little disk space on node1"), "{message}");
}

#[test]
fn a_replica_on_a_node_that_could_not_start_it_gets_a_warning() {
    let warns = |free| {
        let lines = evacuate_to_node1(|info| info.memory_free = MiB(free)).expect("planned");
        lines.concat().contains("N+1")
    };
    assert_eq!([warns(2048), warns(1)], [false, true]);
}

fn lose_own_disk(fixture: &mut Fixture) {
    let key = (node_id(2), fixture.instance().disks[0].uuid);
    fixture.nodes.disks.remove(&key);
    fixture.nodes.sizes.remove(&key);
}

#[test]
fn the_replica_of_a_silent_node_or_a_lost_disk_is_not_replaced() {
    let silence = |fixture: &mut Fixture| _ = fixture.unreachable.insert(node_id(2));
    for fault in [silence, lose_own_disk] {
        let mut fixture = with_replica();
        fault(&mut fixture);
        let op = set_replica(json!({ "target_node": "node1" }));
        assert_refused(&fixture, op, "may have the only data");
    }
}

#[test]
fn a_lost_disk_is_taken_from_the_replica_and_not_created_again() {
    let mut fixture = with_replica();
    lose_own_disk(&mut fixture);
    let recreate = on_web1("INSTANCE_RECREATE_DISKS", json!({}));
    assert_refused(&fixture, recreate, "may have the only data");
    fixture.run(forced_failover());
    assert_eq!(fixture.instance().primary, node_id(3));
}

#[test]
fn the_allowed_loss_never_covers_a_whole_disk() {
    let mut fixture = with_loss(30, 120);
    let uuid = fixture.instance().uuid;
    let instance = Arc::make_mut(fixture.state.instances.get_mut(&uuid).expect("web1"));
    let uuid = DiskUuid(uuid::Uuid::max());
    instance.disks.push(Disk { uuid, index: 1, origin: None, ..instance.disks[0].clone() });
    assert_refused(&fixture, on_web1("INSTANCE_FAILOVER", json!({})), "writes, and disk 1");
}
