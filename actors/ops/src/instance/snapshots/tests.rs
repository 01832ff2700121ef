//! Tests of the snapshot opcodes, including interrupted and failed jobs.

use gantry_model::config::DiskTemplate;
use gantry_model::config::DiskTemplate::File;
use gantry_model::config::SNAPSHOTS_MAX;
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::{STEPS_MAX, StepRecord, StepResult};
use gantry_model::opcodes::InstanceCreate;
use gantry_model::opcodes::OpCode;
use gantry_model::params::HypervisorKind;
use gantry_model::units::Timestamp;
use serde_json::json;

use crate::fixture::{Fixture, all_steps, completed_record};
use crate::samples::disks::{
    convert, move_live, one_disk, snapshot_op, with_snapshot, with_stopped,
};
use crate::samples::exports::with_kvm;
use crate::samples::model::{modify, op};
use crate::samples::{create, shutdown, startup};

fn error_message(fixture: &Fixture, op: OpCode) -> String {
    fixture.check(&op).expect_err("refused").message
}

fn names(fixture: &Fixture) -> Vec<String> {
    let snapshots = fixture.state.instances.values().flat_map(|instance| &instance.snapshots);
    snapshots.map(|snapshot| snapshot.name.clone()).collect()
}

/// Simulates a job that ended after the given number of steps.
fn interrupt(fixture: &mut Fixture, op: &OpCode, n_steps: usize) {
    for step in &all_steps(op, &fixture.check(op).expect("possible"))[..n_steps] {
        fixture.execute(&step.action).expect("done");
    }
}

#[test]
fn names_are_unique_and_the_default_counts_up() {
    let mut fixture = with_snapshot();
    assert!(error_message(&fixture, snapshot_op("TAKE", "old")).contains("already has"));
    fixture.run(snapshot_op("TAKE", "snap7"));
    fixture.seed += 1;
    fixture.run(op("INSTANCE_TAKE_SNAPSHOT", json!({ "instance_name": "web1" })));
    assert_eq!(names(&fixture), ["old", "snap7", "snap8"]);
}

#[test]
fn error_for_an_unsupported_template_lists_the_supported_ones() {
    let message =
        error_message(&with_stopped(DiskTemplate::FakeMirrored), snapshot_op("TAKE", "a"));
    assert!(message.ends_with("file, sharedfile, plain, drbd, thin, zfs, rbd"), "{message}");
}

#[test]
fn nothing_replaces_a_disk_that_has_snapshots() {
    let disk_op = |verb: &str| modify(json!({ "disks": [[verb, 0, {}]] }));
    let recreate_op = op("INSTANCE_RECREATE_DISKS", json!({ "instance_name": "web1" }));
    let mut fixture = with_snapshot();
    fixture.change_cluster(|cluster| {
        cluster.enabled_disk_templates.push(DiskTemplate::Gluster);
        cluster.policy.disk_templates.push(DiskTemplate::Gluster);
    });
    for op in [convert(DiskTemplate::Gluster), disk_op("remove"), disk_op("detach"), recreate_op] {
        assert!(error_message(&fixture, op).contains("would lose snapshots"));
    }
}

fn move_op() -> OpCode {
    op("INSTANCE_MOVE", json!({ "instance_name": "web1", "target_node": "node3" }))
}

#[test]
fn a_snapshot_refers_to_the_copies_of_only_the_disks_that_it_had() {
    let mut fixture = with_snapshot();
    fixture.seed += 1;
    fixture.run(modify(json!({ "disks": [["add", { "size": 8 }]] })));
    let original = fixture.instance().disks[0].uuid;
    fixture.seed += 1;
    fixture.run(move_op());
    let instance = fixture.instance();
    assert_ne!(instance.disks[0].uuid, original);
    assert_eq!(instance.snapshots[0].disks, [instance.disks[0].uuid]);
}

#[test]
fn an_incomplete_snapshot_is_not_copied() {
    let mut fixture = with_snapshot();
    interrupt(&mut fixture, &snapshot_op("REMOVE", "old"), 1);
    assert!(error_message(&fixture, move_op()).contains("snapshot old is incomplete"));
}

#[test]
fn the_steps_of_a_job_suffice_for_all_snapshots_of_three_disks() {
    let mut fixture = with_stopped(File);
    for _ in 1..3 {
        fixture.seed += 1;
        fixture.run(modify(json!({ "disks": [["add", { "size": 64 }]] })));
    }
    for number in 0..SNAPSHOTS_MAX {
        fixture.seed += 1;
        fixture.run(snapshot_op("TAKE", &format!("s{number}")));
    }
    fixture.seed += 1;
    let steps = all_steps(&move_op(), &fixture.check(&move_op()).expect("possible"));
    assert!(steps.len() < STEPS_MAX as usize * 3 / 4, "{}", steps.len());
}

#[test]
fn an_interrupted_revert_keeps_the_instance_down_until_it_is_repeated() {
    let mut fixture = with_snapshot();
    let revert = snapshot_op("REVERT", "old");
    interrupt(&mut fixture, &revert, 2);
    for op in [startup().into(), snapshot_op("TAKE", "new"), snapshot_op("REMOVE", "old")] {
        assert!(error_message(&fixture, op).contains("only partly reverted"));
    }
    fixture.run(revert);
    fixture.run(startup());
}

#[test]
fn a_snapshot_whose_removal_has_begun_cannot_be_used() {
    let mut fixture = with_snapshot();
    interrupt(&mut fixture, &snapshot_op("REMOVE", "old"), 1);
    assert!(error_message(&fixture, snapshot_op("REVERT", "old")).contains("incomplete"));
}

/// Takes a snapshot whose first calls fail with these messages. Returns the job's error, and the
/// snapshots that remain.
fn take_with_failures(messages: &[&str]) -> (String, Vec<String>) {
    let mut fixture = with_stopped(File);
    let op = snapshot_op("TAKE", "a");
    let plan = fixture.check(&op).expect("possible");
    let mut faults = messages.iter().map(|message| Fault::new(FaultCode::WrongState, *message));
    let mut journal: Vec<StepRecord> = Vec::new();
    let fault = loop {
        match crate::next(&op, &plan, &journal) {
            Ok(gantry_engine::jobs::NextStep::Step(step)) => {
                fixture.execute(&step.action).expect("done");
                let failed = step.may_fail.then(|| faults.next()).flatten().map(StepResult::Failed);
                let record = completed_record(*step);
                journal.push(StepRecord { result: failed.or(record.result), ..record });
            }
            other => break other.expect_err("it has failed"),
        }
    };
    (fault.message, names(&fixture))
}

#[test]
fn a_snapshot_that_fails_is_forgotten_and_its_job_fails() {
    assert_eq!(take_with_failures(&["full"]), ("full".into(), Vec::new()));
}

#[test]
fn a_failed_cleanup_keeps_the_snapshot_and_the_first_error() {
    assert_eq!(take_with_failures(&["full", "busy"]), ("full".into(), vec!["a".into()]));
}

fn set(fixture: &mut Fixture, name: &str, value: &str) {
    let mut fields = json!({ "settings": {} });
    fields["settings"][name] = json!(value);
    fixture.run(modify(fields));
}

fn scheduled_op(verb: &str, name: &str) -> OpCode {
    let fields = json!({ "instance_name": "web1", "snapshot_name": name, "scheduled": true });
    op(&format!("INSTANCE_{verb}_SNAPSHOT"), fields)
}

/// `web1` runs, and has the scheduled snapshots `old` and `new`, of which it keeps one.
fn with_schedule() -> Fixture {
    let mut fixture = with_kvm();
    let hypervisor = Some(HypervisorKind::Kvm);
    fixture.run(InstanceCreate {
        hypervisor,
        start: false,
        ..one_disk(DiskTemplate::File, create())
    });
    for name in ["old", "new"] {
        fixture.seed += 1;
        fixture.run(snapshot_op("TAKE", name));
    }
    let mut snapshots = fixture.instance().snapshots.clone();
    snapshots[0].ctime = Timestamp(1);
    for snapshot in &mut snapshots {
        snapshot.is_scheduled = true;
    }
    let instance = fixture.instance().uuid;
    let change = InstanceChange::Snapshots(snapshots);
    let delta = ConfigDelta::InstanceChange { instance, expected: None, change };
    fixture.apply_config(&[delta]).expect("accepted");
    set(&mut fixture, "snapshot_schedule", "@daily");
    set(&mut fixture, "snapshot_keep", "last=1");
    fixture.run(startup());
    fixture.seed += 1;
    fixture
}

#[test]
fn a_scheduled_removal_removes_only_an_expired_snapshot() {
    let mut fixture = with_schedule();
    fixture.run(scheduled_op("REMOVE", "new"));
    fixture.run(scheduled_op("REMOVE", "old"));
    assert_eq!(names(&fixture), ["new"]);
}

#[test]
fn a_scheduled_removal_respects_settings_that_changed_while_it_was_queued() {
    for (name, value) in [("snapshot_schedule", "none"), ("snapshot_keep", "last=2")] {
        let mut fixture = with_schedule();
        set(&mut fixture, name, value);
        fixture.run(scheduled_op("REMOVE", "old"));
        assert_eq!(names(&fixture), ["old", "new"], "{name}");
    }
}

#[test]
fn a_scheduled_removal_spares_a_manual_snapshot_of_the_same_name() {
    let mut fixture = with_schedule();
    fixture.run(snapshot_op("REMOVE", "old"));
    fixture.run(snapshot_op("TAKE", "old"));
    fixture.run(scheduled_op("REMOVE", "old"));
    assert_eq!(names(&fixture), ["new", "old"]);
}

#[test]
fn a_scheduled_snapshot_is_taken_only_while_the_schedule_is_active() {
    let mut stopped = with_schedule();
    stopped.run(shutdown());
    let mut ended = with_schedule();
    set(&mut ended, "snapshot_schedule", "none");
    for (mut fixture, n_snapshots) in [(with_schedule(), 3), (stopped, 2), (ended, 2)] {
        fixture.run(scheduled_op("TAKE", "due"));
        assert_eq!(names(&fixture).len(), n_snapshots);
    }
}

#[test]
fn what_needs_kvm_is_refused_for_another_running_guest_before_anything_happens() {
    let mut fixture = with_snapshot();
    fixture.run(startup());
    for op in [snapshot_op("TAKE", "new"), move_live()] {
        assert!(error_message(&fixture, op).contains("only KVM"));
    }
}
