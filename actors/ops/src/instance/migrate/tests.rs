//! Tests of OP_INSTANCE_MIGRATE and its cleanup.

use gantry_model::config::{AdminState, MirrorRole};
use gantry_model::ids::RunEpoch;
use gantry_model::jobs::steps::StepResult;
use gantry_model::opcodes::OpCode;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::{CallAnswer, CallOutcome, MigrationInProgress};
use gantry_model::rpc::facts::{CompatibleVersions, Fact};
use gantry_model::rpc::report::GuestState;

use super::*;
use crate::fixture::{Fixture, all_steps, node_id};
use crate::samples::{
    migrate, startup, with_mirrored, with_mirrored_down, with_unfinished_migration,
};

fn job_log(fixture: &Fixture, op: InstanceMigrate) -> String {
    let op = OpCode::from(op);
    let plan = fixture.check(&op).expect("not refused");
    let lines: Vec<String> =
        all_steps(&op, &plan).into_iter().filter_map(|step| step.log_message).collect();
    lines.join("\n")
}

fn cleanup() -> InstanceMigrate {
    InstanceMigrate { cleanup: true, ..migrate() }
}

/// Asserts that `web1` runs on its new primary node 3 with the latest epoch, and that its disks are
/// no longer in shared mode.
fn assert_moved(fixture: &Fixture) {
    let instance = fixture.instance();
    assert_eq!((instance.primary, instance.secondary), (node_id(3), Some(node_id(2))));
    assert_eq!(fixture.nodes.guest_nodes[&instance.uuid], node_id(3));
    assert_eq!(fixture.nodes.guests[&instance.uuid].epoch, instance.run_epoch);
    let role = |node| fixture.nodes.disks[&(node_id(node), instance.disks[0].uuid)];
    let expected = (Some(MirrorRole::Secondary), Some(MirrorRole::Primary));
    assert_eq!((role(2), role(3)), expected);
}

// covers: O41 I17 D87
#[test]
fn guest_migrates_live_and_gets_the_next_epoch() {
    let mut fixture = with_mirrored();
    assert_eq!(
        job_log(&fixture, migrate()),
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
    fixture.run(migrate());
    assert_moved(&fixture);
    assert_eq!(fixture.instance().run_epoch, RunEpoch(2));
}

// covers: I17 I18
#[test]
fn epoch_of_a_guest_lost_during_migration_is_not_reused() {
    let mut fixture = with_unfinished_migration();
    let moved = fixture.nodes.guests.values().next().expect("it runs").epoch;
    // Both nodes lose power before the migration is recorded in the log.
    fixture.nodes.lose_power(node_id(3));
    fixture.nodes.lose_power(node_id(2));
    fixture.run(startup());
    assert!(fixture.instance().run_epoch > moved);
}

// covers: I17 C64
#[test]
fn falls_back_to_failover_only_if_allowed() {
    let allowed = || InstanceMigrate { allow_failover: true, ..migrate() };
    let text = "Can't migrate, please use failover: Instance web1 is not running".to_owned();
    let mut down = with_mirrored_down();
    assert_eq!(down.check_error(migrate()), (FaultCode::WrongState, text));
    let lines = job_log(&down, allowed());
    let first =
        " - INFO: Instance is marked down or offline, fallback allowed, switching to failover";
    assert!(lines.starts_with(first), "{lines}");
    down.run(allowed());
    assert_eq!(down.instance().primary, node_id(3));

    let mut kvm = with_mirrored();
    kvm.can_migrate = false;
    let text = "Can't migrate, please use failover: node node2: kvm cannot move running guests";
    assert_eq!(kvm.check_error(migrate()).1, text);
    kvm.run(allowed());
    assert_eq!(kvm.instance().admin_state, AdminState::Up);
    assert_moved(&kvm);
}

// covers: I17 C64
#[test]
fn other_versions_of_the_hypervisor_are_refused_unless_ignored() {
    let fixture = with_mirrored();
    let op = OpCode::from(migrate());
    let mut facts = fixture.collect_facts(&op).expect("the queries can be built");
    for (node, _, fact) in &mut facts.answers {
        if let Fact::Node(info) = fact
            && *node == node_id(3)
        {
            info.hypervisors[0].1 = "newer".into();
        }
    }
    let fault = crate::check(&op, &fixture.state, &facts).expect_err("refused");
    let text = "Unsupported migration between hypervisor versions (fake to newer)";
    assert!(fault.message.starts_with(text), "{}", fault.message);
    let op = InstanceMigrate { ignore_hvversions: true, ..migrate() }.into();
    crate::check(&op, &fixture.state, &facts).expect("not refused");
}

// covers: I18
#[test]
fn cleanup_finds_out_where_the_guest_runs() {
    let mut moved = with_unfinished_migration();
    let lines = job_log(&moved, cleanup());
    let text = "* instance running on secondary node (node3), updating config";
    assert!(lines.contains(text), "{lines}");
    moved.run(cleanup());
    assert_moved(&moved);

    let mut stayed = with_mirrored();
    let text = "* instance confirmed to be running on its primary node (node2)";
    assert!(job_log(&stayed, cleanup()).contains(text));
    stayed.run(cleanup());
    assert_eq!(stayed.nodes.guest_nodes[&stayed.instance().uuid], node_id(2));

    let text = "Instance does not seem to be running at all";
    assert!(with_mirrored_down().check_error(cleanup()).1.starts_with(text));
}

// covers: I17
#[test]
fn incompatible_hypervisor_version_is_rejected_with_the_reason() {
    let fixture = with_mirrored();
    let op = OpCode::from(migrate());
    let mut facts = fixture.collect_facts(&op).expect("the queries can be built");
    for (node, _, fact) in &mut facts.answers {
        match fact {
            Fact::Node(info) if *node == node_id(3) => {
                info.hypervisors[0].1 = "QEMU emulator version 11.1.3".into();
            }
            Fact::Movable(Some(guest)) => {
                guest.version = "10.0.13".into();
                guest.compatible_versions =
                    CompatibleVersions::Below { major: 11, reason: "queues".into() };
            }
            _ => {}
        }
    }
    let fault = crate::check(&op, &fixture.state, &facts).expect_err("refused");
    let text =
        "(10.0.13 to QEMU emulator version 11.1.3): queues; use --ignore-hvversions to try anyway";
    assert!(fault.message.ends_with(text), "{}", fault.message);
    for (_, _, fact) in &mut facts.answers {
        if let Fact::Movable(Some(guest)) = fact {
            guest.compatible_versions = CompatibleVersions::All;
        }
    }
    crate::check(&op, &fixture.state, &facts).expect("not refused");
}

// covers: I17
#[test]
fn long_transfer_is_polled_in_several_steps() {
    let fixture = with_mirrored();
    let op = migrate();
    let facts = fixture.collect_facts(&op.clone().into()).expect("the queries can be built");
    let plan = op.check(&fixture.state, &facts).expect("not refused");
    let is_transfer = |step: &Step| step.name.starts_with("move instance");
    let mut done: Vec<StepRecord> = Vec::new();
    for n_reports in 0..3 {
        let steps = op.steps(&plan, &done);
        assert_eq!(steps.iter().filter(|step| is_transfer(step)).count(), n_reports + 1);
        let n_done = steps.iter().rposition(is_transfer).expect("there is one") + 1;
        // Later steps log nothing, because the node's answer carries the progress.
        let first = "* migrating instance to node3\n* starting memory transfer";
        assert_eq!(steps[n_done - 1].log_message.as_deref(), (n_reports == 0).then_some(first));
        let result = |step: &Step| {
            let answer = is_transfer(step)
                .then_some(CallAnswer::Sending(MigrationInProgress { is_behind: false }));
            Some(StepResult::Done(CallOutcome { answer, ..CallOutcome::default() }))
        };
        let record = |step: Step| StepRecord { result: result(&step), step, undone: None };
        done = steps.into_iter().take(n_done).map(record).collect();
    }
}

// covers: I18
#[test]
fn cleanup_resumes_a_guest_that_was_paused_for_migration() {
    let mut fixture = with_mirrored();
    let op = OpCode::from(migrate());
    let plan = fixture.check(&op).expect("not refused");
    let steps = all_steps(&op, &plan);
    let n_done = steps.iter().position(|step| step.name.starts_with("resume instance"));
    for step in &steps[..n_done.expect("it continues there")] {
        fixture.execute(&step.action).expect("done");
    }
    assert!(fixture.nodes.guests.is_empty(), "it executes nowhere");
    fixture.run(cleanup());
    let instance = fixture.instance().clone();
    assert_eq!(fixture.nodes.guest_nodes[&instance.uuid], instance.primary);
    assert_eq!(fixture.nodes.guests[&instance.uuid].epoch, instance.run_epoch);
    assert!(fixture.nodes.inactive_guests.is_empty());
}

#[test]
fn cleanup_leaves_a_paused_guest_paused_on_the_node_that_has_it() {
    for (n_after_transfer, owner) in [(0, node_id(2)), (1, node_id(3))] {
        let mut fixture = with_mirrored();
        fixture.nodes.guests.values_mut().for_each(|guest| guest.state = GuestState::Paused);
        let op = OpCode::from(migrate());
        let plan = fixture.check(&op).expect("not refused");
        let steps = all_steps(&op, &plan);
        let resume = steps.iter().position(|step| step.name.starts_with("resume instance"));
        for step in &steps[..resume.expect("the target takes it") + n_after_transfer] {
            fixture.execute(&step.action).expect("done");
        }
        fixture.run(cleanup());
        let instance = fixture.instance();
        assert_eq!((instance.primary, fixture.nodes.guest_nodes[&instance.uuid]), (owner, owner));
        assert_eq!(fixture.nodes.guests[&instance.uuid].state, GuestState::Paused);
        assert!(fixture.nodes.inactive_guests.is_empty());
    }
}

fn set_guest_state(fixture: &mut Fixture, state: GuestState) {
    fixture.nodes.guests.values_mut().for_each(|guest| guest.state = state);
}

/// Runs a cleanup, and asserts that it says so and leaves the guest in `state`.
fn assert_cleanup_keeps(fixture: &mut Fixture, state: GuestState) {
    assert!(job_log(fixture, cleanup()).contains("it stays paused"));
    fixture.run(cleanup());
    assert_eq!(fixture.nodes.guests[&fixture.instance().uuid].state, state);
}

/// Runs a migration until the target waits for the memory.
fn begin_migration(fixture: &mut Fixture) {
    let op = OpCode::from(migrate());
    let plan = fixture.check(&op).expect("not refused");
    let steps = all_steps(&op, &plan);
    for step in steps.iter().take_while(|step| !step.name.starts_with("move instance")) {
        fixture.execute(&step.action).expect("done");
    }
}

#[test]
fn cleanup_keeps_the_operators_pause_before_and_after_a_complete_migration() {
    let mut fixture = with_mirrored();
    set_guest_state(&mut fixture, GuestState::Paused);
    assert_cleanup_keeps(&mut fixture, GuestState::Paused);
    fixture.run(migrate());
    assert_cleanup_keeps(&mut fixture, GuestState::Paused);
}

#[test]
fn cleanup_does_not_resume_a_guest_that_had_a_disk_error_during_its_migration() {
    let mut fixture = with_mirrored();
    begin_migration(&mut fixture);
    set_guest_state(&mut fixture, GuestState::IoError);
    assert_cleanup_keeps(&mut fixture, GuestState::IoError);
}

#[test]
fn cleanup_resumes_a_guest_that_was_stopped_before_its_memory_was_sent() {
    let mut fixture = with_mirrored();
    begin_migration(&mut fixture);
    set_guest_state(&mut fixture, GuestState::Paused);
    assert!(job_log(&fixture, cleanup()).contains("* resuming the guest"));
    fixture.run(cleanup());
    assert_eq!(fixture.nodes.guests[&fixture.instance().uuid].state, GuestState::Running);
}

#[test]
fn cleanup_fetches_remaining_memory_without_ending_a_pause_after_a_disk_error() {
    let mut fixture = with_unfinished_migration();
    fixture.nodes.inactive_guests.values_mut().for_each(|old| old.state = GuestState::Leaving);
    set_guest_state(&mut fixture, GuestState::IoError);
    assert!(job_log(&fixture, cleanup()).contains("fetching the rest of the memory"));
    let op = OpCode::from(cleanup());
    let plan = fixture.check(&op).expect("not refused");
    let steps = all_steps(&op, &plan);
    let resume = steps.iter().find(|step| step.name.starts_with("resume instance"));
    fixture.execute(&resume.expect("it names the source").action).expect("done");
    assert_ne!(fixture.nodes.guests[&fixture.instance().uuid].state, GuestState::Running);
}

#[test]
fn a_paused_guest_is_refused_if_its_hypervisor_cannot_move_it() {
    let mut fixture = with_mirrored();
    for guest in fixture.nodes.guests.values_mut() {
        guest.state = GuestState::Paused;
        guest.hypervisor = HypervisorKind::XenHvm;
    }
    let text = fixture.check_error(migrate()).1;
    assert!(text.contains("it is paused; `gnt-instance startup` resumes it"), "{text}");
}

/// The target node may have run the guest and then lost all trace of it.
#[test]
fn guest_whose_memory_has_moved_is_restarted_and_never_resumed() {
    let mut fixture = with_mirrored();
    let instance = fixture.instance().clone();
    let old = fixture.nodes.guests.remove(&instance.uuid).expect("it runs");
    let moved = GuestReport { state: GuestState::Moved, ..old };
    fixture.nodes.inactive_guests.insert((instance.primary, instance.uuid), moved);
    assert!(fixture.check_error(cleanup()).1.contains("'gnt-instance startup' starts it"));
    assert!(fixture.check_error(migrate()).1.contains("is not running"));
    fixture.run(startup());
    assert_eq!(fixture.nodes.guests[&instance.uuid].state, GuestState::Running);
    assert!(fixture.nodes.guests[&instance.uuid].epoch > instance.run_epoch);
}

// covers: I18
#[test]
fn stale_guest_on_the_other_node_is_never_adopted() {
    let mut fixture = with_mirrored_down();
    let old = with_mirrored().nodes.guests.into_values().next().expect("it runs");
    fixture.nodes.inactive_guests.insert((node_id(3), old.instance), old);
    let text = "Instance does not seem to be running at all";
    assert!(fixture.check_error(cleanup()).1.starts_with(text));
}

#[test]
fn source_guest_is_not_resumed_once_the_target_guest_has_run() {
    for state in [GuestState::Paused, GuestState::Shutdown] {
        let mut fixture = with_mirrored();
        let instance = fixture.instance().clone();
        let old = fixture.nodes.guests.remove(&instance.uuid).expect("it runs");
        let new = GuestReport { state, epoch: old.epoch.next(), ..old.clone() };
        fixture
            .nodes
            .inactive_guests
            .insert((node_id(2), instance.uuid), GuestReport { state: GuestState::Moved, ..old });
        fixture.nodes.inactive_guests.insert((node_id(3), instance.uuid), new);
        match state {
            GuestState::Paused => {
                assert!(job_log(&fixture, cleanup()).contains("running on: node3"));
            }
            _ => assert!(
                fixture.check_error(cleanup()).1.contains("'gnt-instance startup' starts it")
            ),
        }
    }
}

#[test]
fn nothing_is_started_while_the_target_of_an_unfinished_migration_is_silent() {
    let mut fixture = with_unfinished_migration();
    fixture.unreachable.insert(node_id(3));
    let text = fixture.check_error(startup()).1;
    assert!(text.contains("may be running on node node3, which does not answer"), "{text}");
    fixture.change_node(3, |node| node.offline = true);
    fixture.check(&startup().into()).expect("an offline node is assumed to run nothing");
}

#[test]
fn a_start_removes_what_a_finished_migration_left_on_the_old_node() {
    let mut fixture = with_mirrored();
    let old = fixture.nodes.guests.values().next().expect("it runs").clone();
    fixture.run(migrate());
    fixture.nodes.lose_power(node_id(3));
    let leftover = GuestReport { state: GuestState::Moved, ..old };
    fixture.nodes.inactive_guests.insert((node_id(2), leftover.instance), leftover);
    fixture.run(startup());
    assert!(fixture.nodes.inactive_guests.is_empty());
    assert_eq!(fixture.nodes.guests.len(), 1);
}

/// Runs a migration whose calls are answered by `answer`. Returns the first word of each relevant
/// step's name, and whether the step settles.
fn steps_with(mut answer: impl FnMut(&str) -> Option<CallAnswer>) -> Vec<(String, bool)> {
    let fixture = with_mirrored();
    let facts = fixture.collect_facts(&migrate().into()).expect("the queries can be built");
    let plan = migrate().check(&fixture.state, &facts).expect("not refused");
    let mut done: Vec<StepRecord> = Vec::new();
    while let Some(step) = migrate().steps(&plan, &done).into_iter().nth(done.len()) {
        let outcome = CallOutcome { answer: answer(&step.name), ..CallOutcome::default() };
        done.push(StepRecord { step, result: Some(StepResult::Done(outcome)), undone: None });
    }
    let first_word = |name: &str| name.split(' ').next().unwrap_or_default().to_owned();
    let words = done.iter().map(|record| (first_word(&record.step.name), record.step.settles));
    let relevant = ["move", "switch", "resume", "assign", "send", "stop"];
    words.filter(|(word, _)| relevant.contains(&word.as_str())).collect()
}

// covers: H163
#[test]
fn post_copy_keeps_the_source_guest_until_all_memory_has_arrived() {
    let mut lacks_memory = [true, true, false].into_iter();
    let steps = steps_with(|name| match name.split(' ').next()? {
        "move" => Some(CallAnswer::Sending(MigrationInProgress { is_behind: true })),
        "send" => Some(CallAnswer::Sending(MigrationInProgress { is_behind: false })),
        "resume" => lacks_memory.next().map(CallAnswer::LacksMemory),
        _ => None,
    });
    let words: Vec<&str> = steps.iter().map(|(word, _)| word.as_str()).collect();
    assert_eq!(words.join(" "), "move switch resume assign send resume send resume stop");
    assert_eq!(steps.iter().position(|(_, settles)| *settles), Some(1), "no way back");
}

// covers: I18
#[test]
fn cleanup_fetches_remaining_memory_before_stopping_the_source_guest() {
    let mut fixture = with_unfinished_migration();
    fixture.nodes.inactive_guests.values_mut().for_each(|old| old.state = GuestState::Leaving);
    let log = job_log(&fixture, cleanup());
    let position = |text| log.find(text).unwrap_or_else(|| panic!("no {text} in {log}"));
    assert!(position("fetching the rest of the memory") < position("closing instance disks"));
}

#[test]
fn guest_gets_the_cpu_level_common_to_all_hosts_of_its_group() {
    let mut fixture = with_mirrored();
    for (levels, first_is_host, expected) in
        [([4, 4, 4], true, 3), ([2, 3, 4], true, 2), ([2, 3, 4], false, 3)]
    {
        for (number, level) in (1..).zip(levels) {
            let node = fixture.state.nodes.get_mut(&node_id(number)).expect("a node");
            let node = std::sync::Arc::make_mut(node);
            node.cpu_level = level;
            node.vm_capable = number > 1 || first_is_host;
        }
        let spec = guest::spec(&fixture.state, fixture.instance(), RunEpoch(2)).expect("complete");
        assert_eq!(spec.cpu_level, expected, "{levels:?}");
    }
}
