//! Tests of OP_INSTANCE_REBOOT.

use gantry_model::config::AdminState;
use gantry_model::errors::FaultCode;
use gantry_model::ids::RunEpoch;
use gantry_model::jobs::steps::{Act, Step};
use gantry_model::opcodes::{InstanceReboot, RebootType};
use gantry_model::rpc::calls::NodeCall;
use gantry_model::rpc::facts::Fact;
use gantry_model::rpc::report::GuestState;
use gantry_model::units::{MiB, Millis};

use crate::rig::{Rig, all_steps, instance, instance_id};
use crate::samples::{reboot, with_half_a_migration, with_mirrored_down, with_user_down};

// covers: O38
#[test]
fn the_lock_is_the_instance_and_for_a_start_what_its_node_lends() {
    let instance = ["cluster/BGL Hold(Shared)", "instance/web1 Hold(Exclusive)"].as_slice();
    let op = || reboot(RebootType::Soft);
    assert_eq!(Rig::with_running().locks(op()), [instance, &[]]);
    let start = [instance, &["node-res/node2 Hold(Exclusive)"]];
    assert_eq!(Rig::with_instance().locks(op()), start);
}

#[test]
fn what_is_down_needs_free_memory_to_be_started() {
    let mut rig = Rig::with_instance();
    rig.info.memory_free = MiB(127);
    let (code, text) = rig.refusal(reboot(RebootType::Hard));
    assert_eq!(code, FaultCode::InsufficientResources);
    assert!(text.starts_with("not enough memory on node node2 for instance web1"), "{text}");
    rig.mark(AdminState::Up);
    rig.hold(GuestState::Running, instance().run_epoch);
    rig.run(reboot(RebootType::Full));
}

// covers: I7
#[test]
fn what_cannot_be_restarted_is_refused() {
    let op = || reboot(RebootType::Hard);
    assert_eq!(Rig::new().refusal(op()).1, "Instance 'web1' not known");
    let mut rig = Rig::with_running();
    rig.change_node(2, |node| node.offline = true);
    assert_eq!(rig.refusal(op()).1, "node node2 of instance web1 is offline");
    let mut rig = Rig::with_running();
    rig.mark(AdminState::Offline);
    assert_eq!(
        rig.refusal(op()),
        (FaultCode::WrongState, "instance web1 is marked offline".into())
    );
    let mut rig = Rig::with_running();
    rig.instead = Some(Fact::Unreachable { reason: "not connected".into() });
    assert_eq!(rig.refusal(op()).1, "node node2 does not answer: not connected");
    let op = InstanceReboot { shutdown_timeout: Millis(u64::MAX).into(), ..op() };
    assert!(crate::arguments(&op.into()).is_err());
}

// covers: O38 I7 H134
#[test]
fn a_soft_reboot_resets_a_running_guest_in_place() {
    let mut rig = Rig::with_running();
    assert_eq!(rig.step_names(reboot(RebootType::Soft)), ["reboot instance web1"]);
    let before = rig.state.instances.clone();
    rig.run(reboot(RebootType::Soft));
    assert_eq!(rig.state.instances, before);
    assert_eq!(rig.nodes.guests[&instance_id()].epoch, instance().run_epoch);
    rig.mark(AdminState::Down);
    rig.run(reboot(RebootType::Soft));
    assert_eq!(rig.instance().admin_state, AdminState::Up, "as in Ganeti");
}

/// Returns the timeout and the number of deactivated disks for each stop call of a reboot.
fn stops(rig: &Rig, reboot_type: RebootType) -> Vec<(Millis, usize)> {
    let op = reboot(reboot_type).into();
    let plan = rig.check(&op).expect("not refused");
    let stop = |step: Step| match step.act {
        Act::Call { call, .. } => match *call {
            NodeCall::InstanceStop(stop) => Some((stop.timeout, stop.disks.len())),
            _ => None,
        },
        _ => None,
    };
    all_steps(&op, &plan).into_iter().filter_map(stop).collect()
}

// covers: O38 I7
#[test]
fn a_hard_reboot_asks_the_guest_and_a_full_one_gives_up_its_disks_too() {
    let timeout = reboot(RebootType::Hard).shutdown_timeout.0;
    for (reboot_type, n_disks) in [(RebootType::Hard, 0), (RebootType::Full, 2)] {
        let mut rig = Rig::with_running();
        assert_eq!(
            rig.step_names(reboot(reboot_type)),
            ["stop instance web1", "begin a new run of the instance", "start instance web1"]
        );
        assert_eq!(stops(&rig, reboot_type), [(timeout, n_disks)]);
        rig.run(reboot(reboot_type));
        assert_eq!(rig.nodes.guests[&instance_id()].epoch, instance().run_epoch.next());
    }
}

// covers: H53 H134
#[test]
fn a_guest_that_a_reset_would_end_is_started_again() {
    let mut rig = Rig::with_running();
    rig.nodes.guests.get_mut(&instance_id()).expect("runs").ends_on_reset = true;
    assert_eq!(stops(&rig, RebootType::Soft), [(Millis(0), 0)], "it is not asked, as for a reset");
    rig.run(reboot(RebootType::Soft));
    assert_eq!(rig.nodes.guests[&instance_id()].epoch, instance().run_epoch.next());
}

#[test]
fn a_guest_that_could_not_be_started_again_is_not_stopped() {
    for reboot_type in [RebootType::Hard, RebootType::Full] {
        let mut rig = Rig::with_running();
        rig.can_run = Fact::No { reason: "the CD is gone".into() };
        assert_eq!(rig.refusal(reboot(reboot_type)).1, "node node2: the CD is gone");
        assert!(rig.check(&reboot(RebootType::Soft).into()).is_ok(), "it is only reset");
    }
    let mut rig = Rig::with_running();
    rig.info.memory_free = MiB(0);
    assert!(rig.check(&reboot(RebootType::Hard).into()).is_ok(), "its own memory will do");
    let mut rig = Rig::with_instance();
    rig.hold(GuestState::Running, RunEpoch(9));
    assert!(rig.refusal(reboot(RebootType::Hard)).1.contains("from another start (epoch 9"));
}

// covers: I7
#[test]
fn what_does_not_run_is_started_and_marked_up() {
    for reboot_type in RebootType::ALL {
        let mut rig = Rig::with_instance();
        assert_eq!(
            rig.step_names(reboot(reboot_type)),
            ["begin a new run of the instance", "start instance web1"]
        );
        rig.run(reboot(reboot_type));
        assert_eq!(rig.instance().admin_state, AdminState::Up);
        assert_eq!(rig.nodes.guests[&instance_id()].state, GuestState::Running);
    }
}

// covers: I7
#[test]
fn what_is_left_of_a_guest_that_shut_itself_down_goes_first() {
    for reboot_type in RebootType::ALL {
        let mut rig = with_user_down();
        assert_eq!(rig.step_names(reboot(reboot_type))[0], "clean up after instance web1");
        rig.run(reboot(reboot_type));
        assert_eq!(rig.nodes.guests[&instance_id()].state, GuestState::Running);
    }
}

// covers: I7 I18
#[test]
fn no_new_run_is_begun_while_the_secondary_node_has_one() {
    let text = "instance web1 runs on its secondary node node3; `gnt-instance migrate --cleanup \
                web1` makes that its primary node, `gnt-instance shutdown web1` stops it there";
    assert_eq!(with_half_a_migration().refusal(reboot(RebootType::Full)).1, text);
    let mut rig = with_mirrored_down();
    rig.run(reboot(RebootType::Soft));
    assert_eq!(rig.nodes.guests.len(), 1);
}

#[test]
fn what_a_migration_has_left_behind_ends_before_the_guest_starts_again() {
    use crate::LogicalUnit;
    use crate::steps::guest;

    let mut rig = crate::samples::with_mirrored();
    let op = gantry_model::opcodes::InstanceMigrate::new(rig.instance().name.clone());
    rig.run(op);
    let op = InstanceReboot {
        instance_name: rig.instance().name.clone(),
        reboot_type: RebootType::Full,
        shutdown_timeout: Millis(0).into(),
        ignore_secondaries: false,
    };
    let mut facts = rig.facts(&op.clone().into()).expect("they can be named");
    let question = guest::guest_question(rig.instance());
    let mut left =
        facts.answer(rig.instance().primary, &question).cloned().flatten().expect("runs");
    (left.state, left.epoch.0) = (gantry_model::rpc::report::GuestState::Moved, left.epoch.0 - 1);
    for (node, _, fact) in &mut facts.answers {
        if Some(*node) == rig.instance().secondary {
            *fact = gantry_model::rpc::facts::Fact::Guest(Some(left.clone()));
        }
    }
    let plan = op.check(&rig.state, &facts).expect("not refused");
    assert_eq!(op.steps(&plan, &[])[0].name, "stop instance web1 on node node2");
}
