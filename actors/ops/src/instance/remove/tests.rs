//! Tests of OP_INSTANCE_REMOVE.

use gantry_model::config::{AdminState, DiskTemplate};
use gantry_model::errors::FaultCode;
use gantry_model::opcodes::{InstanceCreate, InstanceRemove};
use gantry_model::units::Millis;

use crate::fixture::{Fixture, all_steps, node_id};
use crate::samples::{create, remove, with_unfinished_migration};
use crate::steps::guest::SHUTDOWN_TIMEOUT_MAX;

// covers: O34 L28
#[test]
fn locks_are_the_instance_and_then_its_node() {
    let fixture = Fixture::with_instance();
    assert_eq!(
        fixture.locks(remove()),
        [
            ["cluster/BGL Hold(Shared)", "instance/web1 Hold(Exclusive)"],
            ["node/node2 Hold(Exclusive)", "node-res/node2 Hold(Exclusive)"],
        ]
    );
}

#[test]
fn the_node_is_released_at_once_only_if_the_disks_are_shared() {
    let n_kept_locks = |fixture: &Fixture| {
        let op = remove().into();
        let plan = fixture.check(&op).expect("not refused");
        all_steps(&op, &plan).remove(0).keeps.map(|locks| locks.len())
    };
    assert_eq!(n_kept_locks(&Fixture::with_instance()), None);
    let mut fixture = Fixture::new();
    fixture.change_cluster(|cluster| {
        cluster.enabled_disk_templates.push(DiskTemplate::SharedFile);
        cluster.shared_file_storage_dir = "/shared".into();
    });
    fixture.run(InstanceCreate { disk_template: DiskTemplate::SharedFile, ..create() });
    assert_eq!(n_kept_locks(&fixture), Some(2), "the cluster and the instance");
}

#[test]
fn unknown_instance_is_rejected() {
    let fault = crate::locks(&remove().into(), 0, &Fixture::new().state).expect_err("no instance");
    assert_eq!(fault.message, "Instance 'web1' not known");
    let (code, text) = Fixture::new().check_error(remove());
    assert_eq!(code, FaultCode::UnknownEntity);
    assert_eq!(text, "Instance 'web1' not known");
}

#[test]
fn shutdown_timeout_above_the_limit_is_rejected() {
    let too_long = Millis(SHUTDOWN_TIMEOUT_MAX.0 + 1000);
    let op = InstanceRemove { shutdown_timeout: too_long.into(), ..remove() };
    let fault = crate::check_arguments(&op.into()).expect_err("too long");
    assert_eq!(fault.message, "shutdown timeout of 86401 s exceeds the limit of 86400 s");
    let op = InstanceRemove { shutdown_timeout: SHUTDOWN_TIMEOUT_MAX.into(), ..remove() };
    assert_eq!(crate::check_arguments(&op.into()), Ok(()));
}

// covers: I10
#[test]
fn offline_node_is_rejected_unless_failures_are_ignored() {
    let mut fixture = Fixture::with_instance();
    fixture.change_node(2, |node| node.offline = true);
    assert_eq!(
        fixture.check_error(remove()),
        (FaultCode::WrongState, "node node2 of instance web1 is offline".into())
    );
    assert!(fixture.check(&InstanceRemove { ignore_failures: true, ..remove() }.into()).is_ok());
}

// covers: O34 I10
#[test]
fn step_order_is_guest_disks_config() {
    let steps = ["stop instance web1", "remove disk 0", "remove disk 1", "remove instance web1"];
    assert_eq!(Fixture::with_instance().step_names(remove()), steps);
    let running = Fixture::with_running().step_names(remove());
    assert_eq!(running[0], "mark instance as down");
    assert_eq!(running[1..], steps);
}

// covers: I10
#[test]
fn ignore_failures_applies_only_to_node_calls() {
    let fixture = Fixture::with_running();
    for ignore_failures in [false, true] {
        let op = InstanceRemove { ignore_failures, ..remove() }.into();
        let plan = fixture.check(&op).expect("not refused");
        let may_fail: Vec<bool> =
            all_steps(&op, &plan).into_iter().map(|step| step.may_fail).collect();
        // The first and the last step change the configuration; the others call the node.
        assert_eq!(may_fail, [false, ignore_failures, ignore_failures, ignore_failures, false]);
    }
}

// covers: C215 C70
#[test]
fn successful_removal_logs_nothing() {
    let fixture = Fixture::with_running();
    let plan = fixture.check(&remove().into()).expect("not refused");
    assert!(all_steps(&remove().into(), &plan).iter().all(|step| step.log_message.is_none()));
}

#[test]
fn removal_leaves_nothing_behind() {
    let mut fixture = Fixture::with_running();
    assert_eq!(fixture.run(remove()), serde_json::Value::Null);
    assert_eq!(fixture.nodes, Default::default());
    assert!(fixture.state.instances.is_empty());
}

#[test]
fn a_removal_that_stopped_half_way_can_be_repeated() {
    let mut fixture = Fixture::with_running();
    let op = remove().into();
    let plan = fixture.check(&op).expect("not refused");
    for step in &all_steps(&op, &plan)[..3] {
        fixture.execute(&step.action).expect("it can be done");
    }
    assert_eq!(fixture.instance().admin_state, AdminState::Down);
    assert_eq!(fixture.instance().primary, node_id(2));
    fixture.run(remove());
    assert_eq!(fixture.nodes, Default::default());
}

// covers: I10 I18
#[test]
fn guest_on_the_secondary_node_is_removed_too() {
    let mut fixture = with_unfinished_migration();
    fixture.run(remove());
    assert_eq!(fixture.nodes, Default::default());
}
