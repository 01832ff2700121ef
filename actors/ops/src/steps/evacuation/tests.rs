//! Tests of the jobs that evacuations and batch creations submit.

use gantry_model::config::DiskTemplate;
use gantry_model::errors::FaultCode;
use gantry_model::opcodes::{InstanceCreate, OpCode};
use serde_json::json;

use crate::fixture::{Fixture, all_steps, node_id};
use crate::samples::disks::with_kvm;
use crate::samples::model::{batch, op, with_movable, with_rack};
use crate::samples::{diskless, shutdown, with_mirrored};

fn evacuate(mode: &str) -> OpCode {
    op("NODE_EVACUATE", json!({ "node_name": "node2", "mode": mode }))
}

/// Runs an opcode and the jobs that it submits, and returns their kinds.
fn run_all(fixture: &mut Fixture, op: OpCode) -> Vec<&'static str> {
    fixture.run(op);
    let jobs: Vec<OpCode> =
        fixture.state.jobs.values().map(|job| job.ops[0].input.op.clone()).collect();
    let run = |op: OpCode| {
        fixture.run(op.clone());
        op.op_id()
    };
    jobs.into_iter().map(run).collect()
}

// covers: O30
#[test]
fn a_guest_is_migrated_unless_it_is_stopped_or_its_node_is_offline() {
    let mut stopped = with_movable();
    let mut dead = with_movable();
    stopped.run(shutdown());
    dead.nodes.lose_power(node_id(2));
    dead.unreachable.insert(node_id(2));
    dead.change_node(2, |node| node.offline = true);
    let cases = [
        (with_movable(), "MIGRATE"),
        (with_mirrored(), "MIGRATE"),
        (stopped, "FAILOVER"),
        (dead, "FAILOVER"),
    ];
    for (mut fixture, kind) in cases {
        assert_eq!(
            run_all(&mut fixture, evacuate("primary-only")),
            [format!("OP_INSTANCE_{kind}")]
        );
        assert_ne!(fixture.instance().primary, node_id(2));
    }
}

// covers: O30
#[test]
fn nothing_moves_if_one_instance_cannot_be_evacuated() {
    let mut fixture = Fixture::with_running();
    fixture.seed += 1;
    fixture.run(batch(&["movable"], 128));
    let text = fixture.check_error(evacuate("all")).1;
    assert!(text.contains("web1 (only KVM can copy"), "{text}");
}

#[test]
fn local_disks_move_with_their_guest() {
    let migrate = op("NODE_MIGRATE", json!({ "node_name": "node2" }));
    for op in [evacuate("all"), migrate] {
        let mut fixture = with_kvm(DiskTemplate::File);
        assert_eq!(run_all(&mut fixture, op), ["OP_INSTANCE_MOVE"]);
        assert_ne!(fixture.instance().primary, node_id(2));
    }
}

#[test]
fn the_recovery_of_a_dead_node_starts_what_it_can_and_lists_the_rest() {
    let mut fixture = Fixture::with_running();
    fixture.seed += 1;
    let instance_name = "movable".parse().expect("a valid name");
    fixture.run(InstanceCreate { instance_name, start: true, ..diskless() });
    fixture.nodes.lose_power(node_id(2));
    fixture.unreachable.insert(node_id(2));
    fixture.change_node(2, |node| node.offline = true);
    let op = evacuate("primary-only");
    let steps = all_steps(&op, &fixture.check(&op).expect("one can start"));
    let log = steps[0].log_message.as_deref().expect("it reports");
    assert!(log.contains("web1 cannot move: its disks exist only on its node"), "{log}");
    assert!(log.contains("no backup of it is known"), "{log}");
    assert_eq!(run_all(&mut fixture, op), ["OP_INSTANCE_FAILOVER"]);
}

#[test]
fn a_guest_that_fits_nowhere_is_listed_with_its_newest_backup() {
    let mut fixture = with_movable();
    fixture.unreachable.insert(node_id(2));
    fixture.change_node(2, |node| node.offline = true);
    fixture.info.memory_free.0 = 1;
    let (_, text) = fixture.check_error(evacuate("primary-only"));
    assert!(text.contains("too little memory; no backup of it is known"), "{text}");
}

#[test]
fn a_stopped_instance_needs_no_memory_to_leave_with_the_migration_of_its_node() {
    let mut fixture = with_movable();
    fixture.run(shutdown());
    fixture.info.memory_free.0 = 1;
    run_all(&mut fixture, op("NODE_MIGRATE", json!({ "node_name": "node2" })));
    assert_ne!(fixture.instance().primary, node_id(2));
}

// covers: S146 S147
#[test]
fn secondary_replicas_leave_a_node_too() {
    let mut fixture = with_mirrored();
    run_all(
        &mut fixture,
        op("NODE_EVACUATE", json!({ "node_name": "node3", "mode": "secondary-only" })),
    );
    assert_eq!(
        (fixture.instance().primary, fixture.instance().secondary),
        (node_id(2), Some(node_id(1)))
    );
}

#[test]
fn a_replica_that_stays_because_its_primary_is_silent_does_not_blame_the_memory() {
    let mut fixture = with_mirrored();
    let secondary = fixture.instance().secondary.expect("mirrored");
    let request =
        json!({ "node_name": fixture.state.name_of_node(secondary), "mode": "secondary-only" });
    fixture.unreachable.insert(fixture.instance().primary);
    let (_, text) = fixture.check_error(op("NODE_EVACUATE", request));
    assert!(text.contains("node node2 does not answer"), "{text}");
}

// covers: O50 O56
#[test]
fn an_instance_leaves_its_group() {
    let change = op("INSTANCE_CHANGE_GROUP", json!({ "instance_name": "web1" }));
    assert_eq!(with_movable().check_error(change.clone()).1, "There are no possible target groups");
    for op in [change, op("GROUP_EVACUATE", json!({ "group_name": "default" }))] {
        let mut fixture = with_rack(with_movable());
        run_all(&mut fixture, op);
        assert_eq!(fixture.instance().primary, node_id(3));
    }
}

// covers: O32
#[test]
fn a_batch_that_does_not_fit_is_refused_as_a_whole() {
    let (code, text) = Fixture::new().check_error(batch(&["a", "b", "c", "d"], 1_500));
    assert_eq!(code, FaultCode::InsufficientResources, "{text}");
}
