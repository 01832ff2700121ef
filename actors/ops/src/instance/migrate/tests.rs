//! Tests of OP_INSTANCE_MIGRATE and its cleanup.

use gantry_model::config::MirrorRole;
use gantry_model::ids::RunEpoch;
use gantry_model::jobs::steps::StepResult;
use gantry_model::opcodes::OpCode;
use gantry_model::rpc::calls::{CallAnswer, CallOutcome, Sending};
use gantry_model::rpc::facts::{Fact, FittingVersions};
use gantry_model::rpc::report::{GuestReport, GuestState};

use super::*;
use crate::rig::{Rig, all_steps, node_id};
use crate::samples::{migrate, startup, with_half_a_migration, with_mirrored, with_mirrored_down};

fn said(rig: &Rig, op: InstanceMigrate) -> String {
    let op = OpCode::from(op);
    let plan = rig.check(&op).expect("not refused");
    let lines: Vec<String> = all_steps(&op, &plan).into_iter().filter_map(|s| s.says).collect();
    lines.join("\n")
}

fn cleanup() -> InstanceMigrate {
    InstanceMigrate { cleanup: true, ..migrate() }
}

/// Asserts that `web1` runs on its new primary node 3 with the latest epoch, and that its disks are
/// no longer in shared mode.
fn assert_moved(rig: &Rig) {
    let instance = rig.instance();
    assert_eq!((instance.primary, instance.secondary), (node_id(3), Some(node_id(2))));
    assert_eq!(rig.nodes.places[&instance.uuid], node_id(3));
    assert_eq!(rig.nodes.guests[&instance.uuid].epoch, instance.run_epoch);
    let role = |node| rig.nodes.disks[&(node_id(node), instance.disks[0].uuid)];
    let expected = (Some(MirrorRole::Secondary), Some(MirrorRole::Primary));
    assert_eq!((role(2), role(3)), expected);
}

// covers: O41 I17 D87
#[test]
fn the_guest_moves_while_it_runs_under_the_next_epoch() {
    let mut rig = with_mirrored();
    assert_eq!(
        said(&rig, migrate()),
        "Migrating instance web1\n\
         * checking disk consistency between source and target\n\
         * wait until resync is done\n\
         * opening instance disks on node node2 in shared mode\n\
         * opening instance disks on node node3 in shared mode\n\
         * preparing node3 to accept the instance\n\
         * migrating instance to node3\n\
         * starting memory transfer\n\
         * memory transfer complete\n\
         * closing instance disks on node node2\n\
         * opening instance disks on node node3 in exclusive mode"
    );
    rig.run(migrate());
    assert_moved(&rig);
    assert_eq!(rig.instance().run_epoch, RunEpoch(2));
}

// covers: I17 I18
#[test]
fn a_guest_that_was_lost_on_its_way_has_had_its_epoch_for_itself() {
    let mut rig = with_half_a_migration();
    let moved = rig.nodes.guests.values().next().expect("it runs").epoch;
    // Both nodes lose power before the migration is recorded in the log.
    rig.nodes.lose_power(node_id(3));
    rig.nodes.lose_power(node_id(2));
    rig.run(startup());
    assert!(rig.instance().run_epoch > moved);
}

// covers: I17 C64
#[test]
fn what_cannot_move_is_failed_over_only_when_that_is_allowed() {
    let allowed = || InstanceMigrate { allow_failover: true, ..migrate() };
    let text = "Can't migrate, please use failover: Instance web1 is not running".to_owned();
    let mut down = with_mirrored_down();
    assert_eq!(down.refusal(migrate()), (FaultCode::WrongState, text));
    let lines = said(&down, allowed());
    let first =
        " - INFO: Instance is marked down or offline, fallback allowed, switching to failover";
    assert!(lines.starts_with(first), "{lines}");
    down.run(allowed());
    assert_eq!(down.instance().primary, node_id(3));

    let mut kvm = with_mirrored();
    kvm.movable = false;
    let text = "Can't migrate, please use failover: node node2: kvm cannot move running guests";
    assert_eq!(kvm.refusal(migrate()).1, text);
    kvm.run(allowed());
    assert_eq!(kvm.instance().admin_state, AdminState::Up);
    assert_moved(&kvm);
}

// covers: I17 C64
#[test]
fn other_versions_of_the_hypervisor_are_refused_unless_ignored() {
    let rig = with_mirrored();
    let op = OpCode::from(migrate());
    let mut facts = rig.facts(&op).expect("they can be named");
    for (node, _, fact) in &mut facts.answers {
        if let (Fact::Node(info), true) = (fact, *node == node_id(3)) {
            info.hypervisors[0].1 = "newer".into();
        }
    }
    let fault = crate::check(&op, &rig.state, &facts).expect_err("refused");
    let text = "Unsupported migration between hypervisor versions (fake to newer)";
    assert!(fault.message.starts_with(text), "{}", fault.message);
    let op = InstanceMigrate { ignore_hvversions: true, ..migrate() }.into();
    crate::check(&op, &rig.state, &facts).expect("not refused");
}

// covers: I18
#[test]
fn a_clean_up_finds_out_where_the_guest_runs() {
    let mut moved = with_half_a_migration();
    let lines = said(&moved, cleanup());
    let text = "* instance running on secondary node (node3), updating config";
    assert!(lines.contains(text), "{lines}");
    moved.run(cleanup());
    assert_moved(&moved);

    let mut stayed = with_mirrored();
    let text = "* instance confirmed to be running on its primary node (node2)";
    assert!(said(&stayed, cleanup()).contains(text));
    stayed.run(cleanup());
    assert_eq!(stayed.nodes.places[&stayed.instance().uuid], node_id(2));

    let text = "Instance does not seem to be running at all";
    assert!(with_mirrored_down().refusal(cleanup()).1.starts_with(text));
}

// covers: I17
#[test]
fn versions_that_cannot_take_the_guest_are_refused_with_the_reason() {
    let rig = with_mirrored();
    let op = OpCode::from(migrate());
    let mut facts = rig.facts(&op).expect("they can be named");
    for (node, _, fact) in &mut facts.answers {
        match fact {
            Fact::Node(info) if *node == node_id(3) => {
                info.hypervisors[0].1 = "QEMU emulator version 11.1.3".into();
            }
            Fact::Movable(Some(guest)) => {
                guest.version = "10.0.13".into();
                guest.fits = FittingVersions::Below { major: 11, why: "queues".into() };
            }
            _ => {}
        }
    }
    let fault = crate::check(&op, &rig.state, &facts).expect_err("refused");
    let text =
        "(10.0.13 to QEMU emulator version 11.1.3): queues; use --ignore-hvversions to try anyway";
    assert!(fault.message.ends_with(text), "{}", fault.message);
    for (_, _, fact) in &mut facts.answers {
        if let Fact::Movable(Some(guest)) = fact {
            guest.fits = FittingVersions::All;
        }
    }
    crate::check(&op, &rig.state, &facts).expect("not refused");
}

// covers: I17
#[test]
fn a_transfer_that_takes_long_is_waited_for_step_by_step() {
    let rig = with_mirrored();
    let op = migrate();
    let facts = rig.facts(&op.clone().into()).expect("they can be named");
    let plan = op.check(&rig.state, &facts).expect("not refused");
    let is_transfer = |step: &Step| step.name.starts_with("move instance");
    let mut done: Vec<StepRecord> = Vec::new();
    for n_reports in 0..3 {
        let steps = op.steps(&plan, &done);
        assert_eq!(steps.iter().filter(|step| is_transfer(step)).count(), n_reports + 1);
        let n_done = steps.iter().rposition(is_transfer).expect("there is one") + 1;
        // Later steps log nothing, because the node's answer carries the progress.
        let first = "* migrating instance to node3\n* starting memory transfer";
        assert_eq!(steps[n_done - 1].says.as_deref(), (n_reports == 0).then_some(first));
        let result = |step: &Step| {
            let answer =
                is_transfer(step).then_some(CallAnswer::Sending(Sending { is_behind: false }));
            Some(StepResult::Done(CallOutcome { answer, ..CallOutcome::default() }))
        };
        let record = |step: Step| StepRecord { result: result(&step), step, undone: None };
        done = steps.into_iter().take(n_done).map(record).collect();
    }
}

// covers: I18
#[test]
fn a_clean_up_lets_a_guest_continue_that_was_stopped_to_leave() {
    let mut rig = with_mirrored();
    let op = OpCode::from(migrate());
    let plan = rig.check(&op).expect("not refused");
    let steps = all_steps(&op, &plan);
    let n_done = steps.iter().position(|step| step.name.starts_with("resume instance"));
    for step in &steps[..n_done.expect("it continues there")] {
        rig.act(&step.act).expect("done");
    }
    assert!(rig.nodes.guests.is_empty(), "it executes nowhere");
    rig.run(cleanup());
    let instance = rig.instance().clone();
    assert_eq!(rig.nodes.places[&instance.uuid], instance.primary);
    assert_eq!(rig.nodes.guests[&instance.uuid].epoch, instance.run_epoch);
    assert!(rig.nodes.shells.is_empty());
}

/// The target node may have run the guest and then lost all trace of it.
#[test]
fn a_guest_whose_memory_has_moved_is_started_again_and_never_continued() {
    let mut rig = with_mirrored();
    let instance = rig.instance().clone();
    let old = rig.nodes.guests.remove(&instance.uuid).expect("it runs");
    let moved = GuestReport { state: GuestState::Moved, ..old };
    rig.nodes.shells.insert((instance.primary, instance.uuid), moved);
    assert!(rig.refusal(cleanup()).1.contains("'gnt-instance startup' starts it"));
    assert!(rig.refusal(migrate()).1.contains("is not running"));
    rig.run(startup());
    assert_eq!(rig.nodes.guests[&instance.uuid].state, GuestState::Running);
    assert!(rig.nodes.guests[&instance.uuid].epoch > instance.run_epoch);
}

// covers: I18
#[test]
fn an_old_run_on_the_other_node_is_never_taken_for_the_instance() {
    let mut rig = with_mirrored_down();
    let old = with_mirrored().nodes.guests.into_values().next().expect("it runs");
    rig.nodes.shells.insert((node_id(3), old.instance), old);
    let text = "Instance does not seem to be running at all";
    assert!(rig.refusal(cleanup()).1.starts_with(text));
}

#[test]
fn old_memory_is_not_resumed_beside_a_guest_that_has_run_on_the_new_node() {
    for state in [GuestState::Paused, GuestState::Shutdown] {
        let mut rig = with_mirrored();
        let instance = rig.instance().clone();
        let old = rig.nodes.guests.remove(&instance.uuid).expect("it runs");
        let new = GuestReport { state, epoch: old.epoch.next(), ..old.clone() };
        rig.nodes
            .shells
            .insert((node_id(2), instance.uuid), GuestReport { state: GuestState::Moved, ..old });
        rig.nodes.shells.insert((node_id(3), instance.uuid), new);
        match state {
            GuestState::Paused => assert!(said(&rig, cleanup()).contains("running on: node3")),
            _ => assert!(rig.refusal(cleanup()).1.contains("'gnt-instance startup' starts it")),
        }
    }
}

#[test]
fn nothing_is_started_while_the_target_of_an_unfinished_migration_is_silent() {
    let mut rig = with_half_a_migration();
    rig.silent.insert(node_id(3));
    let text = rig.refusal(startup()).1;
    assert!(text.contains("may be running on node node3, which does not answer"), "{text}");
    rig.change_node(3, |node| node.offline = true);
    rig.check(&startup().into()).expect("somebody has said that it runs nothing");
}

#[test]
fn a_start_removes_what_a_finished_migration_left_on_the_old_node() {
    let mut rig = with_mirrored();
    let old = rig.nodes.guests.values().next().expect("it runs").clone();
    rig.run(migrate());
    rig.nodes.lose_power(node_id(3));
    let left = GuestReport { state: GuestState::Moved, ..old };
    rig.nodes.shells.insert((node_id(2), left.instance), left);
    rig.run(startup());
    assert!(rig.nodes.shells.is_empty());
    assert_eq!(rig.nodes.guests.len(), 1);
}

/// Runs a migration whose calls are answered by `answer`. Returns the first word of each relevant
/// step's name, and whether the step settles.
fn steps_with(mut answer: impl FnMut(&str) -> Option<CallAnswer>) -> Vec<(String, bool)> {
    let rig = with_mirrored();
    let facts = rig.facts(&migrate().into()).expect("they can be named");
    let plan = migrate().check(&rig.state, &facts).expect("not refused");
    let mut done: Vec<StepRecord> = Vec::new();
    while let Some(step) = migrate().steps(&plan, &done).into_iter().nth(done.len()) {
        let outcome = CallOutcome { answer: answer(&step.name), ..CallOutcome::default() };
        done.push(StepRecord { step, result: Some(StepResult::Done(outcome)), undone: None });
    }
    let first_word = |name: &str| name.split(' ').next().unwrap_or_default().to_owned();
    let words = done.iter().map(|it| (first_word(&it.step.name), it.step.settles));
    let told = ["move", "switch", "resume", "assign", "send", "stop"];
    words.filter(|(word, _)| told.contains(&word.as_str())).collect()
}

// covers: H163
#[test]
fn after_the_switch_to_post_copy_the_old_guest_stays_until_the_new_one_needs_nothing() {
    let mut lacks = [true, true, false].into_iter();
    let steps = steps_with(|name| match name.split(' ').next()? {
        "move" => Some(CallAnswer::Sending(Sending { is_behind: true })),
        "send" => Some(CallAnswer::Sending(Sending { is_behind: false })),
        "resume" => lacks.next().map(CallAnswer::LacksMemory),
        _ => None,
    });
    let words: Vec<&str> = steps.iter().map(|(word, _)| word.as_str()).collect();
    assert_eq!(words.join(" "), "move switch resume assign send resume send resume stop");
    assert_eq!(steps.iter().position(|(_, settles)| *settles), Some(1), "no way back");
}

// covers: I18
#[test]
fn a_clean_up_fetches_the_rest_of_the_memory_before_it_ends_the_old_guest() {
    let mut rig = with_half_a_migration();
    rig.nodes.shells.values_mut().for_each(|old| old.state = GuestState::Leaving);
    let said = said(&rig, cleanup());
    let at = |text| said.find(text).unwrap_or_else(|| panic!("no {text} in {said}"));
    assert!(at("fetching the rest of the memory") < at("closing instance disks"));
}

#[test]
fn a_guest_gets_the_processors_that_all_hosts_of_its_group_have() {
    let mut rig = with_mirrored();
    for (levels, last_is_host, expected) in
        [([4, 4, 4], true, 3), ([2, 3, 4], true, 2), ([2, 3, 4], false, 3)]
    {
        for (number, level) in (1..).zip(levels) {
            let node = rig.state.nodes.get_mut(&node_id(number)).expect("a node");
            let node = std::sync::Arc::make_mut(node);
            node.cpu_level = level;
            node.vm_capable = number > 1 || last_is_host;
        }
        let spec = guest::spec(&rig.state, rig.instance(), RunEpoch(2)).expect("complete");
        assert_eq!(spec.cpu_level, expected, "{levels:?}");
    }
}
