//! Tests of which migrations switch over directly, and of their cleanup.

use gantry_model::config::OpenMigration;
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::opcodes::{InstanceCreate, InstanceMigrate, OpCode};
use gantry_model::params::MigrationMode;
use gantry_model::rpc::calls::NodeCall;
use gantry_model::rpc::report::GuestState;

use crate::fixture::{Fixture, all_steps, node_id, node_name};
use crate::samples::{diskless, migrate, with_mirrored};

/// `web1` runs on node 2, and can go to any node.
pub(super) fn with_diskless() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.run(InstanceCreate { start: true, ..diskless() });
    fixture
}

pub(super) fn to_node3() -> InstanceMigrate {
    InstanceMigrate { target_node: Some(node_name(3)), ..migrate() }
}

pub(super) fn steps_of(fixture: &Fixture, op: InstanceMigrate) -> Vec<Step> {
    let op = OpCode::from(op);
    let plan = fixture.check(&op).expect("not refused");
    all_steps(&op, &plan)
}

fn is_direct(fixture: &Fixture, op: InstanceMigrate) -> bool {
    steps_of(fixture, op).iter().any(|step| {
        let StepAction::Call { call, .. } = &step.action else { return false };
        matches!(call.as_ref(), NodeCall::InstanceAccept(accept) if accept.direct_switchover)
    })
}

#[test]
fn only_a_live_migration_without_replicas_switches_over_directly() {
    let mut fixture = with_diskless();
    assert!(is_direct(&fixture, to_node3()));
    assert!(!is_direct(&with_mirrored(), migrate()));
    let non_live = InstanceMigrate { mode: Some(MigrationMode::NonLive), ..to_node3() };
    assert!(!is_direct(&fixture, non_live));
    for guest in fixture.nodes.guests.values_mut() {
        guest.state = GuestState::Paused;
    }
    assert!(!is_direct(&fixture, to_node3()));
}

#[test]
fn a_cleanup_does_not_resume_the_source_if_the_signal_overtakes_it() {
    let mut fixture = with_diskless();
    let migration = steps_of(&fixture, to_node3());
    let resume = migration.iter().position(|step| step.name.starts_with("resume instance"));
    let resume = resume.expect("the target resumes it");
    for step in &migration[..resume] {
        fixture.execute(&step.action).expect("done");
    }
    let cleanup = || InstanceMigrate { cleanup: true, ..to_node3() };

    let mut without_signal = fixture.clone();
    without_signal.run(cleanup());
    assert_eq!(without_signal.nodes.guest_nodes[&fixture.instance().uuid], node_id(2));
    assert!(without_signal.nodes.inactive_guests.is_empty());

    let planned = steps_of(&fixture, cleanup());
    fixture.execute(&migration[resume].action).expect("it has the effect of the signal");
    fixture.execute(&planned[0].action).expect_err("the guest has run");
    fixture.run(cleanup());
    assert_eq!(fixture.instance().primary, node_id(3));
}

/// Executes a migration to node 3 up to the step whose name begins with `next_step`.
fn migrate_until(fixture: &mut Fixture, next_step: &str) {
    let steps = steps_of(fixture, to_node3());
    for step in steps.iter().take_while(|step| !step.name.starts_with(next_step)) {
        fixture.execute(&step.action).expect("done");
    }
}

#[test]
fn a_guest_that_an_earlier_migration_left_waiting_does_not_let_the_source_resume() {
    let mut fixture = with_diskless();
    migrate_until(&mut fixture, "resume instance");
    // The same reports result if node 3 never got the memory, and a later migration to node 1 did.
    let epoch = fixture.instance().last_epoch().next();
    let later = OpenMigration { epoch, target: node_id(1), paused: false, abandoned: false };
    let instance = fixture.instance().uuid;
    let change = InstanceChange::BeginMigration(later);
    let delta = ConfigDelta::InstanceChange { instance, expected: None, change };
    fixture.apply_config(&[delta]).expect("the epoch is free");
    let (_, text) = fixture.check_error(InstanceMigrate { cleanup: true, ..to_node3() });
    assert!(text.contains("where it may have run"), "{text}");
}

#[test]
fn a_cleanup_asks_a_rebooted_target_for_proof_only_if_the_migration_may_hold_the_guest() {
    let cleanup = || InstanceMigrate { cleanup: true, ..to_node3() };
    let asks_for_proof = |fixture: &Fixture, state: GuestState| {
        let mut fixture = fixture.clone();
        for guest in fixture.nodes.guests.values_mut() {
            guest.state = state;
        }
        steps_of(&fixture, cleanup()).iter().any(|step| step.name.starts_with("discard"))
    };
    let mut fixture = with_diskless();
    migrate_until(&mut fixture, "move instance");
    fixture.nodes.lose_power(node_id(3));
    assert!(asks_for_proof(&fixture, GuestState::Paused));
    assert!(!asks_for_proof(&fixture, GuestState::IoError));
    assert!(!asks_for_proof(&fixture, GuestState::Suspended));

    fixture.run(cleanup());
    assert!(!asks_for_proof(&fixture, GuestState::Paused));
}
