//! Tests of the snapshot opcodes, including interrupted and failed jobs.

use gantry_model::config::DiskTemplate::{File, Plain};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::{StepRecord, StepResult};
use gantry_model::opcodes::OpCode;
use serde_json::json;

use crate::rig::{Rig, all_steps, done};
use crate::samples::disks::{convert, on_snapshot, with_snapshot, with_stopped};
use crate::samples::model::{modify, op};
use crate::samples::startup;

fn refusal(fixture: &Rig, op: OpCode) -> String {
    fixture.check(&op).expect_err("refused").message
}

fn names(fixture: &Rig) -> Vec<String> {
    let snapshots = fixture.state.instances.values().flat_map(|instance| &instance.snapshots);
    snapshots.map(|snapshot| snapshot.name.clone()).collect()
}

/// Simulates a job that ended after the given number of steps.
fn interrupt(fixture: &mut Rig, op: &OpCode, n_steps: usize) {
    for step in &all_steps(op, &fixture.check(op).expect("possible"))[..n_steps] {
        fixture.act(&step.act).expect("done");
    }
}

#[test]
fn names_are_unique_and_the_default_counts_up() {
    let mut fixture = with_snapshot();
    assert!(refusal(&fixture, on_snapshot("TAKE", "old")).contains("already has"));
    fixture.run(on_snapshot("TAKE", "snap7"));
    fixture.seed += 1;
    fixture.run(op("INSTANCE_TAKE_SNAPSHOT", json!({ "instance_name": "web1" })));
    assert_eq!(names(&fixture), ["old", "snap7", "snap8"]);
}

#[test]
fn error_for_an_unsupported_template_lists_the_supported_ones() {
    let message = refusal(&with_stopped(Plain), on_snapshot("TAKE", "a"));
    assert!(message.ends_with("file, sharedfile, thin, rbd"), "{message}");
}

#[test]
fn nothing_replaces_a_disk_that_has_snapshots() {
    let move_op = op("INSTANCE_MOVE", json!({ "instance_name": "web1", "target_node": "node3" }));
    let disk_op = |verb: &str| modify(json!({ "disks": [[verb, 0, {}]] }));
    let recreate_op = op("INSTANCE_RECREATE_DISKS", json!({ "instance_name": "web1" }));
    for op in [move_op, convert(Plain), disk_op("remove"), disk_op("detach"), recreate_op] {
        assert!(refusal(&with_snapshot(), op).contains("would lose snapshots"));
    }
}

#[test]
fn an_interrupted_revert_keeps_the_instance_down_until_it_is_repeated() {
    let mut fixture = with_snapshot();
    let revert = on_snapshot("REVERT", "old");
    interrupt(&mut fixture, &revert, 2);
    for op in [startup().into(), on_snapshot("TAKE", "new"), on_snapshot("REMOVE", "old")] {
        assert!(refusal(&fixture, op).contains("only partly reverted"));
    }
    fixture.run(revert);
    fixture.run(startup());
}

#[test]
fn a_snapshot_whose_removal_has_begun_cannot_be_used() {
    let mut fixture = with_snapshot();
    interrupt(&mut fixture, &on_snapshot("REMOVE", "old"), 1);
    assert!(refusal(&fixture, on_snapshot("REVERT", "old")).contains("incomplete"));
}

#[test]
fn a_snapshot_that_fails_is_forgotten_and_its_job_fails() {
    let mut fixture = with_stopped(File);
    let op = on_snapshot("TAKE", "a");
    let plan = fixture.check(&op).expect("possible");
    let full = Fault::new(FaultCode::WrongState, "full");
    let mut journal: Vec<StepRecord> = Vec::new();
    let fault = loop {
        match crate::next(&op, &plan, &journal) {
            Ok(gantry_engine::jobs::NextStep::Step(step)) => {
                fixture.act(&step.act).expect("done");
                let failed = step.may_fail.then(|| StepResult::Failed(full.clone()));
                let record = done(*step);
                journal.push(StepRecord { result: failed.or(record.result), ..record });
            }
            other => break other.expect_err("it has failed"),
        }
    };
    assert_eq!((fault.message, names(&fixture)), (full.message, Vec::new()));
}
