//! Tests of the planner's rules, with the answers that an evacuation gets from the nodes.

use gantry_model::config::DiskTemplate;
use gantry_model::rpc::report::GuestState;
use gantry_model::workflows::{DepartureRules, StopPolicy};
use serde_json::json;

use super::{Planner, Reports};
use crate::fixture::{Fixture, node_id};
use crate::samples::disks::{snapshot_op, with_kvm};
use crate::samples::model::{modify, op, with_movable};
use crate::samples::with_mirrored;

/// The plan for `web1`, which is on node 2.
fn plan(fixture: &Fixture, rules: DepartureRules) -> String {
    let facts = fixture
        .collect_facts(&op("NODE_MIGRATE", json!({ "node_name": "node2" })))
        .expect("it exists");
    let planner = Planner::new(&fixture.state, Reports::Asked(&facts), rules, &[node_id(2)]);
    let departure = planner.expect("a valid cluster").plan(fixture.instance());
    let remark = departure.remark().map(|remark| format!(": {remark}"));
    departure.summary() + &remark.unwrap_or_default()
}

fn assert_plan(fixture: &Fixture, stops: StopPolicy, expected: &str) {
    let found = plan(fixture, DepartureRules { stops, ..DepartureRules::default() });
    assert!(found.starts_with(expected), "{found}");
}

#[test]
fn permission_to_stop_leaves_a_guest_alone_that_can_move_with_its_disks() {
    let fixture = with_kvm(DiskTemplate::File);
    assert_plan(&fixture, StopPolicy::IfNeeded, "moves live, with its disks");
    assert_plan(&fixture, StopPolicy::AvoidCopies, "stops: its disks are local");
}

#[test]
fn a_guest_moves_with_the_snapshots_of_its_local_disks() {
    let mut fixture = with_kvm(DiskTemplate::File);
    fixture.run(snapshot_op("TAKE", "old"));
    assert_plan(&fixture, StopPolicy::Never, "moves live, with its disks");
}

#[test]
fn a_guest_that_cannot_migrate_restarts_elsewhere_only_with_permission() {
    let mut fixture = with_mirrored();
    fixture.nodes.guests.values_mut().for_each(|guest| guest.state = GuestState::IoError);
    assert_plan(&fixture, StopPolicy::Never, "stays: it is paused after a disk error");
    assert_plan(&fixture, StopPolicy::IfNeeded, "moves and restarts: it is paused");
}

#[test]
fn a_guest_that_has_crashed_starts_on_its_new_node() {
    let mut fixture = with_mirrored();
    fixture.nodes.guests.values_mut().for_each(|guest| guest.state = GuestState::Crashed);
    assert_plan(&fixture, StopPolicy::Never, "moves and starts");
}

#[test]
fn a_mirrored_guest_stays_if_its_secondary_node_is_drained() {
    let mut fixture = with_mirrored();
    fixture.change_node(3, |node| node.drained = true);
    assert_plan(&fixture, StopPolicy::Never, "stays: its secondary node node3 is not in service");
}

#[test]
fn a_guest_needs_a_node_with_its_minmem() {
    let mut fixture = with_movable();
    fixture.run(modify(json!({ "beparams": { "minmem": 512, "maxmem": 1024 } })));
    fixture.info.memory_free.0 = 600;
    assert_plan(&fixture, StopPolicy::Never, "moves live: it may get less than its maxmem");
    fixture.info.memory_free.0 = 500;
    assert_plan(&fixture, StopPolicy::Never, "stays: node1, node3: too little memory");
}

#[test]
fn local_disks_need_space_in_the_pool_of_their_template() {
    let mut fixture = with_kvm(DiskTemplate::File);
    fixture.info.pools.iter_mut().for_each(|pool| pool.free.0 = 1);
    assert_plan(&fixture, StopPolicy::Never, "stays: too little disk space on node1, node3");
}

#[test]
fn only_a_guest_that_cannot_move_live_is_suspended() {
    let rules = |stops| DepartureRules { stops, suspends: true, ignore_soft_errors: false };
    let fixture = with_kvm(DiskTemplate::File);
    assert_eq!(plan(&fixture, rules(StopPolicy::Never)), "moves live, with its disks");
    let found = plan(&fixture, rules(StopPolicy::AvoidCopies));
    assert!(found.starts_with("suspends: its disks are local"), "{found}");
}

#[test]
fn a_guest_that_cannot_be_suspended_is_not_stopped_without_permission() {
    let mut fixture = with_kvm(DiskTemplate::File);
    fixture.nodes.guests.values_mut().for_each(|guest| guest.state = GuestState::IoError);
    let found = plan(&fixture, DepartureRules { suspends: true, ..DepartureRules::default() });
    assert!(found.starts_with("stays: it is paused after a disk error"), "{found}");
}

#[test]
fn a_guest_leaves_a_running_instance_of_its_rule_behind_only_with_permission() {
    let mut fixture = with_movable();
    fixture.run(modify(json!({ "settings": { "keep_together": "shop" } })));
    fixture.seed += 1;
    let companion = json!({
        "instance_name": "app", "disk_template": "diskless", "os_type": "noop", "pnode": "node2",
        "start": true, "settings": { "keep_together": "shop" },
    });
    fixture.run(op("INSTANCE_CREATE", companion));
    let app = fixture.nodes.guests.values_mut().find(|guest| guest.name.as_str() == "app");
    app.expect("it runs").state = GuestState::IoError;
    assert_plan(&fixture, StopPolicy::Never, "stays: it leaves app behind, against rule shop");
    let accepting = DepartureRules { ignore_soft_errors: true, ..DepartureRules::default() };
    assert_eq!(plan(&fixture, accepting), "moves live: it leaves app behind, against rule shop");
}

#[test]
fn a_migration_that_must_not_restart_a_running_guest_refuses_to_fail_over() {
    let mut fixture = with_mirrored();
    fixture.run(modify(json!({ "beparams": { "always_failover": true } })));
    let migrate = |never_restart| {
        op("INSTANCE_MIGRATE", json!({ "instance_name": "web1", "never_restart": never_restart }))
    };
    fixture.check(&migrate(false)).expect("it fails over");
    let (_, message) = fixture.check_error(migrate(true));
    assert!(message.contains("would restart it"), "{message}");
}
