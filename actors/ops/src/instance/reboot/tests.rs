//! Tests of OP_INSTANCE_REBOOT.

use gantry_model::config::AdminState;
use gantry_model::errors::FaultCode;
use gantry_model::ids::RunEpoch;
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::opcodes::{InstanceReboot, RebootType};
use gantry_model::rpc::calls::NodeCall;
use gantry_model::rpc::facts::Fact;
use gantry_model::rpc::report::GuestState;
use gantry_model::units::{MiB, Millis};

use crate::fixture::{Fixture, all_steps, instance, instance_id};
use crate::samples::{reboot, with_mirrored_down, with_unfinished_migration, with_user_down};

// covers: O38
#[test]
fn locks_the_instance_and_for_a_start_the_node_resources() {
    let instance = ["cluster/BGL Hold(Shared)", "instance/web1 Hold(Exclusive)"].as_slice();
    let op = || reboot(RebootType::Soft);
    assert_eq!(Fixture::with_running().locks(op()), [instance, &[]]);
    let start = [instance, &["node-res/node2 Hold(Exclusive)"]];
    assert_eq!(Fixture::with_instance().locks(op()), start);
}

#[test]
fn stopped_instance_needs_free_memory() {
    let mut fixture = Fixture::with_instance();
    fixture.info.memory_free = MiB(127);
    let (code, text) = fixture.check_error(reboot(RebootType::Hard));
    assert_eq!(code, FaultCode::InsufficientResources);
    assert!(text.starts_with("not enough memory on node node2 for instance web1"), "{text}");
    fixture.set_admin_state(AdminState::Up);
    fixture.set_guest(GuestState::Running, instance().run_epoch);
    fixture.run(reboot(RebootType::Full));
}

// covers: I7
#[test]
fn reboot_is_rejected_when_preconditions_fail() {
    let op = || reboot(RebootType::Hard);
    assert_eq!(Fixture::new().check_error(op()).1, "Instance 'web1' not known");
    let mut fixture = Fixture::with_running();
    fixture.change_node(2, |node| node.offline = true);
    assert_eq!(fixture.check_error(op()).1, "node node2 of instance web1 is offline");
    let mut fixture = Fixture::with_running();
    fixture.set_admin_state(AdminState::Offline);
    assert_eq!(
        fixture.check_error(op()),
        (FaultCode::WrongState, "instance web1 is marked offline".into())
    );
    let mut fixture = Fixture::with_running();
    fixture.fact_override = Some(Fact::Unreachable { reason: "not connected".into() });
    assert_eq!(fixture.check_error(op()).1, "node node2 does not answer: not connected");
    let op = InstanceReboot { shutdown_timeout: Millis(u64::MAX).into(), ..op() };
    assert!(crate::check_arguments(&op.into()).is_err());
}

// covers: O38 I7 H134
#[test]
fn a_soft_reboot_resets_a_running_guest_in_place() {
    let mut fixture = Fixture::with_running();
    assert_eq!(fixture.step_names(reboot(RebootType::Soft)), ["reboot instance web1"]);
    let before = fixture.state.instances.clone();
    fixture.run(reboot(RebootType::Soft));
    assert_eq!(fixture.state.instances, before);
    assert_eq!(fixture.nodes.guests[&instance_id()].epoch, instance().run_epoch);
    fixture.set_admin_state(AdminState::Down);
    fixture.run(reboot(RebootType::Soft));
    assert_eq!(fixture.instance().admin_state, AdminState::Up, "as in Ganeti");
}

/// Returns the timeout and the number of deactivated disks for each stop call of a reboot.
fn stop_calls(fixture: &Fixture, reboot_type: RebootType) -> Vec<(Millis, usize)> {
    let op = reboot(reboot_type).into();
    let plan = fixture.check(&op).expect("not refused");
    let stop = |step: Step| match step.action {
        StepAction::Call { call, .. } => match *call {
            NodeCall::InstanceStop(stop) => Some((stop.timeout, stop.disks.len())),
            _ => None,
        },
        _ => None,
    };
    all_steps(&op, &plan).into_iter().filter_map(stop).collect()
}

// covers: O38 I7
#[test]
fn hard_reboot_shuts_down_gracefully_and_full_reboot_also_deactivates_disks() {
    let timeout = reboot(RebootType::Hard).shutdown_timeout.0;
    for (reboot_type, n_disks) in [(RebootType::Hard, 0), (RebootType::Full, 2)] {
        let mut fixture = Fixture::with_running();
        assert_eq!(
            fixture.step_names(reboot(reboot_type)),
            ["stop instance web1", "begin a new run of the instance", "start instance web1"]
        );
        assert_eq!(stop_calls(&fixture, reboot_type), [(timeout, n_disks)]);
        fixture.run(reboot(reboot_type));
        assert_eq!(fixture.nodes.guests[&instance_id()].epoch, instance().run_epoch.next());
    }
}

// covers: H53 H134
#[test]
fn guest_that_exits_on_reset_is_restarted() {
    let mut fixture = Fixture::with_running();
    fixture.nodes.guests.get_mut(&instance_id()).expect("runs").ends_on_reset = true;
    assert_eq!(
        stop_calls(&fixture, RebootType::Soft),
        [(Millis(0), 0)],
        "it is not asked, as for a reset"
    );
    fixture.run(reboot(RebootType::Soft));
    assert_eq!(fixture.nodes.guests[&instance_id()].epoch, instance().run_epoch.next());
}

#[test]
fn a_guest_that_could_not_be_started_again_is_not_stopped() {
    for reboot_type in [RebootType::Hard, RebootType::Full] {
        let mut fixture = Fixture::with_running();
        fixture.can_run = Fact::No { reason: "the CD is gone".into() };
        assert_eq!(fixture.check_error(reboot(reboot_type)).1, "node node2: the CD is gone");
        assert!(fixture.check(&reboot(RebootType::Soft).into()).is_ok(), "it is only reset");
    }
    let mut fixture = Fixture::with_running();
    fixture.info.memory_free = MiB(0);
    assert!(fixture.check(&reboot(RebootType::Hard).into()).is_ok(), "its own memory will do");
    let mut fixture = Fixture::with_instance();
    fixture.set_guest(GuestState::Running, RunEpoch(9));
    assert!(
        fixture.check_error(reboot(RebootType::Hard)).1.contains("from another start (epoch 9")
    );
}

// covers: I7
#[test]
fn stopped_instance_is_started_and_marked_up() {
    for reboot_type in RebootType::ALL {
        let mut fixture = Fixture::with_instance();
        assert_eq!(
            fixture.step_names(reboot(reboot_type)),
            ["begin a new run of the instance", "start instance web1"]
        );
        fixture.run(reboot(reboot_type));
        assert_eq!(fixture.instance().admin_state, AdminState::Up);
        assert_eq!(fixture.nodes.guests[&instance_id()].state, GuestState::Running);
    }
}

// covers: I7
#[test]
fn guest_that_shut_itself_down_is_cleaned_up_first() {
    for reboot_type in RebootType::ALL {
        let mut fixture = with_user_down();
        assert_eq!(fixture.step_names(reboot(reboot_type))[0], "clean up after instance web1");
        fixture.run(reboot(reboot_type));
        assert_eq!(fixture.nodes.guests[&instance_id()].state, GuestState::Running);
    }
}

// covers: I7 I18
#[test]
fn reboot_is_rejected_while_the_guest_runs_on_the_secondary() {
    let text = "instance web1 runs on its secondary node node3; `gnt-instance migrate --cleanup \
                web1` makes that its primary node, `gnt-instance shutdown web1` stops it there";
    assert_eq!(with_unfinished_migration().check_error(reboot(RebootType::Full)).1, text);
    let mut fixture = with_mirrored_down();
    fixture.run(reboot(RebootType::Soft));
    assert_eq!(fixture.nodes.guests.len(), 1);
}

#[test]
fn migration_leftovers_are_stopped_before_the_restart() {
    use crate::LogicalUnit;
    use crate::steps::guest;

    let mut fixture = crate::samples::with_mirrored();
    let op = gantry_model::opcodes::InstanceMigrate::new(fixture.instance().name.clone());
    fixture.run(op);
    let op = InstanceReboot {
        instance_name: fixture.instance().name.clone(),
        reboot_type: RebootType::Full,
        shutdown_timeout: Millis(0).into(),
        ignore_secondaries: false,
    };
    let mut facts = fixture.collect_facts(&op.clone().into()).expect("the queries can be built");
    let query = guest::typed_guest_query(fixture.instance());
    let mut leftover =
        facts.answer(fixture.instance().primary, &query).cloned().flatten().expect("runs");
    leftover.state = GuestState::Moved;
    leftover.epoch.0 -= 1;
    for (node, _, fact) in &mut facts.answers {
        if Some(*node) == fixture.instance().secondary {
            *fact = gantry_model::rpc::facts::Fact::Guest(Some(leftover.clone()));
        }
    }
    let plan = op.check(&fixture.state, &facts).expect("not refused");
    assert_eq!(op.steps(&plan, &[])[0].name, "stop instance web1 on node node2");
}
