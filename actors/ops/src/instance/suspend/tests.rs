//! Tests of what other opcodes do to a suspended instance.

use gantry_model::config::Suspension;
use gantry_model::errors::Fault;
use gantry_model::ids::SuspensionUuid;
use gantry_model::jobs::steps::StepAction;
use gantry_model::opcodes::OpCode;
use uuid::Uuid;

use crate::fixture::{Fixture, NOW, all_steps, node_id, web1};
use crate::samples::saved_memory::{suspend, suspended};
use crate::samples::{self, grow};
use crate::steps::saved_memory::suspension_delta;

/// Runs an action as the log and the nodes would.
fn execute(fixture: &mut Fixture, action: &StepAction) -> Result<(), Fault> {
    if let StepAction::Call { call, .. } = action {
        fixture.state.record_writers(call);
    }
    fixture.execute(action)
}

#[test]
fn an_accepted_plan_keeps_the_saved_memory_or_is_meant_to_end_it() {
    let suspension = Some(Suspension { uuid: SuspensionUuid(Uuid::max()), since: NOW });
    let mut n_kept = 0;
    let mut n_refused = 0;
    for sample in samples::all() {
        let mut fixture = sample.fixture;
        let Some(before) = fixture.state.instance_by_name(&web1()).cloned() else { continue };
        let removes = match &sample.op {
            OpCode::InstanceRemove(_) => true,
            OpCode::BackupExport(export) => export.remove_instance,
            _ => false,
        };
        if removes || before.suspension.is_some() {
            continue;
        }
        if let Err(fault) = fixture.apply_config(&[suspension_delta(before.uuid, suspension)]) {
            assert!(fault.message.contains("gantry adopt commit"), "{}: {fault}", sample.name);
            continue;
        }
        let Ok(plan) = fixture.check(&sample.op) else {
            n_refused += 1;
            continue;
        };
        for step in all_steps(&sample.op, &plan) {
            let done = execute(&mut fixture, &step.action);
            done.unwrap_or_else(|fault| panic!("{}: {}: {fault}", sample.name, step.name));
        }
        let after = &fixture.state.instances[&before.uuid];
        assert_eq!(after.suspension, suspension, "{}", sample.name);
        assert_eq!((after.primary, after.run_epoch), (before.primary, before.run_epoch));
        n_kept += 1;
    }
    assert!(n_kept > 10 && n_refused > 10, "{n_kept} kept, {n_refused} refused");
}

#[test]
fn the_state_forgets_the_memory_if_a_step_changes_a_disk_after_all() {
    let op = OpCode::from(grow());
    let steps = all_steps(&op, &Fixture::with_instance().check(&op).expect("it can grow"));
    let mut fixture = suspended(Fixture::with_running());
    for step in steps.iter().filter(|step| matches!(step.action, StepAction::Call { .. })) {
        execute(&mut fixture, &step.action).expect("it succeeds");
    }
    assert_eq!(fixture.instance().suspension, None);
}

#[test]
fn a_stopped_instance_cannot_be_suspended() {
    let (_, text) = Fixture::with_instance().check_error(suspend());
    assert!(text.ends_with("it is not running"), "{text}");
}

#[test]
fn a_guest_does_not_continue_while_a_node_that_reaches_its_disks_is_silent() {
    let mut fixture = suspended(samples::with_mirrored());
    fixture.unreachable.insert(node_id(3));
    let (_, message) = fixture.check_error(samples::startup());
    assert!(message.contains("do not answer: node3"), "{message}");
}
