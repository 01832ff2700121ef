//! Tests of OP_INSTANCE_REPLACE_DISKS.

use gantry_model::config::ReplicaProblem;
use gantry_model::errors::FaultCode;
use gantry_model::opcodes::OpCode;
use gantry_model::rpc::calls::ReplicaChange;
use serde_json::{Value, json};

use crate::fixture::{Fixture, all_steps, node_id};
use crate::samples::disks::{replace, with_drbd};

fn mode(mode: &str) -> OpCode {
    replace(json!({ "mode": mode }))
}

fn to_node1(mut fields: Value) -> OpCode {
    fields["mode"] = json!("replace_new_secondary");
    fields["remote_node"] = json!("node1");
    replace(fields)
}

// covers: S100 S105 D89
#[test]
fn the_primary_replica_is_discarded_only_after_the_connected_secondary_has_everything() {
    let expected = [
        "connect the primary replica of disk 0",
        "connect the secondary replica of disk 0",
        "wait until disk 0 is in sync",
        "confirm the connection of the primary replica of disk 0",
        "wait until disk 0 is in sync",
        "give new storage to the primary replica of disk 0",
        "connect the secondary replica of disk 0",
        "wait until disk 0 is in sync",
        "record the state of the replicas",
        "remove the old storage of the primary replica of disk 0",
        "end",
    ];
    assert_eq!(with_drbd().step_names(mode("replace_on_primary")), expected);
}

// covers: S101 S104 D91
#[test]
fn auto_replaces_the_side_that_has_failed_and_never_the_last_good_one() {
    let mut fixture = with_drbd();
    assert_eq!(fixture.step_names(mode("replace_auto")), ["end"]);
    fixture.replica_problems.insert(node_id(3), ReplicaProblem::StorageFailed);
    let first = [
        "check the primary replica of disk 0",
        "give new storage to the secondary replica of disk 0",
    ];
    assert_eq!(fixture.step_names(mode("replace_auto"))[..2], first);
    assert!(fixture.check_error(mode("replace_on_primary")).1.contains("nothing to copy"));
    fixture.replica_problems.insert(node_id(2), ReplicaProblem::StorageFailed);
    assert_eq!(fixture.check_error(mode("replace_auto")).0, FaultCode::WrongState);
}

// covers: S102 D53 D55 D56 D90
#[test]
fn a_new_secondary_node_comes_with_a_new_port_and_secret_but_the_same_device() {
    let mut fixture = with_drbd();
    let link =
        |fixture: &Fixture| fixture.instance().disks[0].location.link().cloned().expect("DRBD");
    let old = link(&fixture);
    fixture.run(to_node1(json!({})));
    let new = link(&fixture);
    assert_eq!(
        (new.minor, &new.addresses),
        (old.minor, &["192.0.2.2", "192.0.2.1"].map(String::from))
    );
    assert!(new.port != old.port && new.salt != old.salt);
    fixture.run(crate::samples::remove());
    assert!(fixture.state.network_ports.is_empty());
}

// covers: L44
#[test]
fn the_old_replica_stays_until_the_copy_is_complete_unless_it_is_released_early() {
    for (early_release, last) in
        [(false, "remove the old replica of disk 0"), (true, "wait until disk 0 is in sync")]
    {
        let names = with_drbd().step_names(to_node1(json!({ "early_release": early_release })));
        assert!(names[names.len() - 3].starts_with(last), "{names:?}");
    }
}

// covers: S103 D92
#[test]
fn dead_secondary_node_is_replaced_without_contacting_it() {
    let mut fixture = with_drbd();
    fixture.unreachable.insert(node_id(3));
    fixture.change_node(3, |node| node.offline = true);
    let op = mode("replace_new_secondary");
    let steps = all_steps(&op, &fixture.check(&op).expect("planned"));
    assert!(steps.iter().all(|step| !step.name.contains("old replica")), "{steps:?}");
    fixture.run(op);
    assert_eq!(fixture.instance().secondary, Some(node_id(1)));
}

#[test]
fn intact_disk_is_synced_before_replacement_even_if_another_has_failed() {
    let fixture = crate::samples::with_mirrored();
    let renew = ReplicaChange::DropOld;
    let steps = super::renewal_steps(fixture.instance(), node_id(2), &[0, 1], &[0], &renew, &[]);
    let before: Vec<&str> = steps.iter().take(6).map(|step| step.name.as_str()).collect();
    assert_eq!(
        before[2..],
        [
            "wait until disk 1 is in sync",
            "confirm the connection of the primary replica of disk 1",
            "wait until disk 1 is in sync",
            "check the secondary replica of disk 0"
        ]
    );
}

#[test]
fn a_secondary_node_that_died_during_a_growth_is_replaced_and_the_growth_stays_open() {
    let mut fixture = with_drbd();
    let fields = json!({ "instance_name": "web1", "disk": 0, "amount": 1024 });
    let grow = crate::samples::model::op("INSTANCE_GROW_DISK", fields);
    let steps = all_steps(&grow, &fixture.check(&grow).expect("planned"));
    fixture.execute(&steps[0].action).expect("recorded");
    fixture.unreachable.insert(node_id(3));
    fixture.change_node(3, |node| node.offline = true);
    fixture.run(to_node1(json!({})));
    let disk = &fixture.instance().disks[0];
    assert_eq!((disk.size.0, disk.growth.is_some()), (2048, true));
    assert_eq!(fixture.nodes.sizes[&(node_id(1), disk.uuid)].0, 1024);
}

#[test]
fn only_mirrored_disks_move_and_only_to_a_third_node() {
    assert!(Fixture::with_instance().check_error(mode("replace_auto")).1.contains("only mirrored"));
    for node in ["node2", "node3"] {
        let op = replace(json!({ "mode": "replace_new_secondary", "remote_node": node }));
        assert_eq!(with_drbd().check_error(op).0, FaultCode::WrongInput);
    }
}

#[test]
fn a_lost_primary_replica_is_not_rebuilt_from_one_that_was_not_running() {
    let mut fixture = with_drbd();
    fixture.replica_problems.insert(node_id(2), ReplicaProblem::StorageFailed);
    fixture.nodes.disks.values_mut().for_each(|role| *role = None);
    assert!(fixture.check_error(mode("replace_auto")).1.contains("may have missed writes"));
}
