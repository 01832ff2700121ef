//! Tests of the `status` field of instances, which uses Ganeti's values.

use gantry_model::config::{AdminState, Instance, Node};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::params::{HvOverrides, HypervisorKind};
use gantry_model::query::{Cell, Resource};
use gantry_model::rpc::report::GuestState;

use super::fixture::{Fixture, guest, unreadable};
use crate::state::tests::sample::{instance, instance_id, node, node_id};

/// Instance 1 has node 2 as its primary, which has not reported yet.
fn fixture(admin_state: AdminState) -> Fixture {
    with_primary(admin_state, node(2))
}

fn with_primary(admin_state: AdminState, primary: Node) -> Fixture {
    let mut fixture = Fixture::new();
    let mut instance = instance(1);
    instance.primary = primary.uuid;
    fixture.log.apply_config(vec![
        ConfigDelta::NodeRemove { node: primary.uuid },
        ConfigDelta::NodeAdd(Box::new(primary)),
        ConfigDelta::InstanceAdd(Box::new(instance)),
        ConfigDelta::InstanceChange {
            instance: instance_id(1),
            expected: None,
            change: InstanceChange::AdminState(admin_state),
        },
    ]);
    fixture
}

const STATES: [AdminState; 3] = [AdminState::Up, AdminState::Down, AdminState::Offline];

// covers: X51
#[test]
fn the_status_combines_desired_and_actual_state() {
    let cases = [
        (None, ["ERROR_down", "ADMIN_down", "ADMIN_offline"]),
        (Some(GuestState::Running), ["running", "ERROR_up", "ERROR_up"]),
        (Some(GuestState::Paused), ["running", "ERROR_up", "ERROR_up"]),
        (Some(GuestState::Shutdown), ["USER_down", "ADMIN_down", "ADMIN_offline"]),
    ];
    for (state, statuses) in cases {
        for (admin_state, status) in STATES.into_iter().zip(statuses) {
            let mut fixture = fixture(admin_state);
            fixture.report(node_id(2), state.map(|state| guest(1, state)).into_iter().collect());
            assert_eq!(fixture.status(instance_id(1)), status, "{admin_state:?}, {state:?}");
        }
    }
}

// covers: X51
#[test]
fn a_shutdown_from_inside_is_an_error_unless_the_cluster_allows_it() {
    let mut fixture = fixture(AdminState::Up);
    fixture.report(node_id(2), vec![guest(1, GuestState::Shutdown)]);
    for (allowed, status) in [(true, "USER_down"), (false, "ERROR_down")] {
        let cluster = fixture.log.state.cluster.as_mut().expect("there is one");
        std::sync::Arc::make_mut(cluster).settings.user_shutdown = allowed;
        assert_eq!(fixture.status(instance_id(1)), status, "{allowed:?}");
    }
}

// covers: H51
#[test]
fn a_kvm_guest_also_needs_its_own_user_shutdown_parameter() {
    let mut fixture = fixture(AdminState::Up);
    fixture.report(node_id(2), vec![guest(1, GuestState::Shutdown)]);
    for (allowed, status) in [("true", "USER_down"), ("false", "ERROR_down")] {
        let mut instance = Instance::clone(&fixture.log.state.instances[&instance_id(1)]);
        instance.hvparams = HvOverrides::none(HypervisorKind::Kvm);
        instance.hvparams.set("user_shutdown", allowed).expect("a flag");
        fixture.log.state.instances.insert(instance.uuid, instance.into());
        assert_eq!(fixture.status(instance_id(1)), status, "{allowed}");
    }
}

// covers: X51
#[test]
fn a_silent_or_disconnected_node_is_down() {
    for admin_state in STATES {
        let mut fixture = fixture(admin_state);
        assert_eq!(fixture.status(instance_id(1)), "ERROR_nodedown");
        fixture.report(node_id(2), vec![guest(1, GuestState::Running)]);
        fixture.observed.mark_disconnected(node_id(2));
        assert_eq!(fixture.status(instance_id(1)), "ERROR_nodedown");
        assert_eq!(fixture.cell(Resource::Instance, "oper_ram", "web1"), Cell::NoData);
        assert_eq!(fixture.cell(Resource::Instance, "oper_state", "web1"), Cell::NoData);
    }
}

#[test]
fn a_guest_whose_state_its_node_cannot_determine_is_neither_up_nor_down() {
    // An earlier report about the guest makes no difference.
    for before in [vec![], vec![guest(1, GuestState::Running)]] {
        let mut fixture = fixture(AdminState::Up);
        fixture.report_with_unreadable(node_id(2), before, vec![unreadable(1)]);
        for field in ["status", "oper_state", "oper_ram", "console"] {
            let cell = fixture.cell(Resource::Instance, field, "web1");
            assert!(matches!(cell, Cell::NoData | Cell::Unavailable), "{field}: {cell:?}");
        }
        assert_eq!(fixture.cell(Resource::Instance, "status", "web1"), Cell::NoData);
        assert_eq!(fixture.cell(Resource::Instance, "oper_state", "web1"), Cell::NoData);
        let reason = fixture.cell(Resource::Instance, "status.fault", "web1");
        assert_eq!(reason, Cell::Value("its record cannot be read".into()));
        fixture.observed.mark_disconnected(node_id(2));
        assert_eq!(fixture.status(instance_id(1)), "ERROR_nodedown");
        assert_eq!(fixture.cell(Resource::Instance, "status.fault", "web1"), Cell::Unavailable);
    }
}

// covers: X51
#[test]
fn reports_of_an_offline_node_are_ignored() {
    for admin_state in STATES {
        let mut fixture = with_primary(admin_state, Node { offline: true, ..node(2) });
        fixture.report(node_id(2), vec![guest(1, GuestState::Running)]);
        fixture.report(node_id(3), vec![guest(1, GuestState::Running)]);
        assert_eq!(fixture.status(instance_id(1)), "ERROR_nodeoffline");
        assert_eq!(fixture.cell(Resource::Instance, "oper_ram", "web1"), Cell::Offline);
    }
}

// covers: X51
#[test]
fn a_guest_that_runs_elsewhere_is_on_the_wrong_node() {
    for on_primary in [vec![], vec![guest(1, GuestState::Running)]] {
        let mut fixture = fixture(AdminState::Up);
        fixture.report(node_id(2), on_primary);
        fixture.report(node_id(3), vec![guest(1, GuestState::Running)]);
        assert_eq!(fixture.status(instance_id(1)), "ERROR_wrongnode");
        let fault = fixture.cell(Resource::Instance, "status.fault", "web1");
        assert_eq!(fault, Cell::Value("it runs on node3".into()));
    }
}

#[test]
fn stale_reports_do_not_put_a_guest_on_the_wrong_node() {
    let mut fixture = fixture(AdminState::Up);
    fixture.report(node_id(2), vec![guest(1, GuestState::Running)]);
    fixture.report(node_id(3), vec![guest(1, GuestState::Running)]);
    fixture.observed.mark_disconnected(node_id(3));
    assert_eq!(fixture.status(instance_id(1)), "running");
}

#[test]
fn a_guest_that_has_ended_elsewhere_is_not_on_the_wrong_node() {
    let mut fixture = fixture(AdminState::Up);
    fixture.report(node_id(2), vec![guest(1, GuestState::Running)]);
    fixture.report(node_id(3), vec![guest(1, GuestState::Shutdown)]);
    assert_eq!(fixture.status(instance_id(1)), "running");
}

#[test]
fn reports_of_an_offline_node_do_not_put_a_guest_on_the_wrong_node() {
    let mut fixture = fixture(AdminState::Up);
    let offline = Node { offline: true, ..node(4) };
    fixture.log.apply_config(vec![ConfigDelta::NodeAdd(Box::new(offline))]);
    fixture.report(node_id(2), vec![guest(1, GuestState::Running)]);
    fixture.report(node_id(4), vec![guest(1, GuestState::Running)]);
    assert_eq!(fixture.status(instance_id(1)), "running");
}

#[test]
fn a_guest_that_does_not_run_uses_nothing() {
    for guests in [vec![], vec![guest(1, GuestState::Shutdown)]] {
        let mut fixture = fixture(AdminState::Down);
        fixture.report(node_id(2), guests);
        assert_eq!(fixture.cell(Resource::Instance, "oper_ram", "web1"), Cell::Unavailable);
        assert_eq!(fixture.cell(Resource::Instance, "oper_vcpus", "web1"), Cell::Unavailable);
        let runs = fixture.cell(Resource::Instance, "oper_state", "web1");
        assert_eq!(runs, Cell::Value(false.into()));
    }
}
