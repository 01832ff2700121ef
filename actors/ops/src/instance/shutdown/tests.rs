//! Tests of OP_INSTANCE_SHUTDOWN.

use gantry_model::config::AdminState;
use gantry_model::errors::FaultCode;
use gantry_model::opcodes::InstanceShutdown;
use gantry_model::units::Millis;

use crate::fixture::{Fixture, node_id};
use crate::samples::{shutdown, with_former_node, with_offline_node, with_unfinished_migration};

// covers: O37
#[test]
fn locks_only_the_instance() {
    assert_eq!(
        Fixture::with_running().locks(shutdown()),
        [["cluster/BGL Hold(Shared)", "instance/web1 Hold(Exclusive)"]]
    );
}

// covers: I6
#[test]
fn offline_instance_is_rejected_unless_forced() {
    let mut fixture = Fixture::with_running();
    fixture.set_admin_state(AdminState::Offline);
    assert_eq!(
        fixture.check_error(shutdown()),
        (FaultCode::WrongState, "instance web1 is marked offline".into())
    );
    let forced = InstanceShutdown { force: true, ..shutdown() };
    assert_eq!(fixture.step_names(forced.clone()), ["stop instance web1"]);
    fixture.run(forced);
    assert_eq!(fixture.instance().admin_state, AdminState::Offline);
    assert!(fixture.nodes.guests.is_empty());
}

// covers: I6
#[test]
fn an_offline_node_or_an_unknown_instance_is_refused() {
    assert_eq!(Fixture::new().check_error(shutdown()).1, "Instance 'web1' not known");
    let mut fixture = Fixture::with_running();
    fixture.change_node(2, |node| node.offline = true);
    assert_eq!(fixture.check_error(shutdown()).1, "node node2 of instance web1 is offline");
    let op = InstanceShutdown { timeout: Millis(u64::MAX).into(), ..shutdown() };
    assert!(crate::check_arguments(&op.into()).is_err());
}

// covers: O37 I6
#[test]
fn instance_is_marked_down_and_stopped() {
    let mut fixture = Fixture::with_running();
    assert_eq!(fixture.step_names(shutdown()), ["mark instance as down", "stop instance web1"]);
    fixture.run(shutdown());
    assert_eq!(fixture.instance().admin_state, AdminState::Down);
    assert!(fixture.nodes.guests.is_empty());
    assert_eq!(fixture.step_names(shutdown()), ["stop instance web1"], "again");
}

// covers: O37
#[test]
fn no_remember_keeps_the_admin_state() {
    let mut fixture = Fixture::with_running();
    fixture.run(InstanceShutdown { no_remember: true, ..shutdown() });
    assert_eq!(fixture.instance().admin_state, AdminState::Up);
    assert!(fixture.nodes.guests.is_empty());
}

// covers: O37
#[test]
fn only_the_admin_state_is_set_on_an_offline_node() {
    let mut fixture = with_offline_node();
    fixture.set_admin_state(AdminState::Up);
    assert_eq!(fixture.check_error(shutdown()).1, "node node2 of instance web1 is offline");
    let op = InstanceShutdown { ignore_offline_nodes: true, ..shutdown() };
    assert_eq!(fixture.step_names(op.clone()), ["mark instance as down"]);
    fixture.run(op);
    assert_eq!(fixture.instance().admin_state, AdminState::Down);
}

// covers: I6 I18
#[test]
fn guest_on_the_secondary_node_is_stopped_too() {
    let mut fixture = with_unfinished_migration();
    let steps = fixture.step_names(shutdown());
    assert_eq!(steps.last().expect("some"), "stop instance web1 on node node3");
    fixture.run(shutdown());
    assert!(fixture.nodes.guests.is_empty() && fixture.nodes.inactive_guests.is_empty());
}

// covers: I6 I19
#[test]
fn guest_on_a_former_node_is_stopped_too() {
    let mut fixture = with_former_node();
    assert_eq!(
        fixture.step_names(shutdown()),
        ["stop instance web1", "stop instance web1 on node node2"]
    );
    fixture.run(shutdown());
    assert!(fixture.nodes.guests.is_empty());
}

#[test]
fn unreachable_former_node_does_not_delay_the_shutdown() {
    let mut fixture = with_former_node();
    fixture.unreachable.insert(node_id(2));
    assert_eq!(fixture.step_names(shutdown()), ["stop instance web1"]);
}
