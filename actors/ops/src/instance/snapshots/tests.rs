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

fn refusal(rig: &Rig, op: OpCode) -> String {
    rig.check(&op).expect_err("refused").message
}

fn names(rig: &Rig) -> Vec<String> {
    let all = rig.state.instances.values().flat_map(|it| &it.snapshots);
    all.map(|it| it.name.clone()).collect()
}

/// Simulates a job that ended after the given number of steps.
fn interrupt(rig: &mut Rig, op: &OpCode, n_steps: usize) {
    for step in &all_steps(op, &rig.check(op).expect("possible"))[..n_steps] {
        rig.act(&step.act).expect("done");
    }
}

#[test]
fn a_name_is_used_once_and_the_default_counts_up() {
    let mut rig = with_snapshot();
    assert!(refusal(&rig, on_snapshot("TAKE", "old")).contains("already has"));
    rig.run(on_snapshot("TAKE", "snap7"));
    rig.seed += 1;
    rig.run(op("INSTANCE_TAKE_SNAPSHOT", json!({ "instance_name": "web1" })));
    assert_eq!(names(&rig), ["old", "snap7", "snap8"]);
}

#[test]
fn a_template_without_snapshots_names_those_that_have_them() {
    let said = refusal(&with_stopped(Plain), on_snapshot("TAKE", "a"));
    assert!(said.ends_with("file, sharedfile, thin, rbd"), "{said}");
}

#[test]
fn nothing_replaces_a_disk_that_has_snapshots() {
    let away = op("INSTANCE_MOVE", json!({ "instance_name": "web1", "target_node": "node3" }));
    let take = |verb: &str| modify(json!({ "disks": [[verb, 0, {}]] }));
    let again = op("INSTANCE_RECREATE_DISKS", json!({ "instance_name": "web1" }));
    for op in [away, convert(Plain), take("remove"), take("detach"), again] {
        assert!(refusal(&with_snapshot(), op).contains("would lose snapshots"));
    }
}

#[test]
fn an_interrupted_revert_keeps_the_instance_down_until_it_is_repeated() {
    let mut rig = with_snapshot();
    let revert = on_snapshot("REVERT", "old");
    interrupt(&mut rig, &revert, 2);
    for op in [startup().into(), on_snapshot("TAKE", "new"), on_snapshot("REMOVE", "old")] {
        assert!(refusal(&rig, op).contains("only partly reverted"));
    }
    rig.run(revert);
    rig.run(startup());
}

#[test]
fn a_snapshot_whose_removal_has_begun_cannot_be_used() {
    let mut rig = with_snapshot();
    interrupt(&mut rig, &on_snapshot("REMOVE", "old"), 1);
    assert!(refusal(&rig, on_snapshot("REVERT", "old")).contains("incomplete"));
}

#[test]
fn a_snapshot_that_fails_is_forgotten_and_its_job_fails() {
    let mut rig = with_stopped(File);
    let op = on_snapshot("TAKE", "a");
    let plan = rig.check(&op).expect("possible");
    let full = Fault::new(FaultCode::WrongState, "full");
    let mut journal: Vec<StepRecord> = Vec::new();
    let fault = loop {
        match crate::next(&op, &plan, &journal) {
            Ok(gantry_engine::jobs::Next::Step(step)) => {
                rig.act(&step.act).expect("done");
                let failed = step.may_fail.then(|| StepResult::Failed(full.clone()));
                let record = done(*step);
                journal.push(StepRecord { result: failed.or(record.result), ..record });
            }
            other => break other.expect_err("it has failed"),
        }
    };
    assert_eq!((fault.message, names(&rig)), (full.message, Vec::new()));
}
