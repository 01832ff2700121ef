//! Tests of rolling back a failed opcode.

use gantry_model::errors::FaultCode;
use gantry_model::jobs::LogKind;
use gantry_model::jobs::steps::{Direction, StepAction, StepResult};
use gantry_model::opcodes::JobStatus;

use super::driver::Driver;
use super::fake_nodes::NetworkFault;
use super::script::{OpScript, add, create, mark_action, wait, write};
use crate::state::JobFact;

fn undo_results(driver: &Driver) -> Vec<(u32, bool)> {
    let facts = driver.facts().into_iter().filter_map(|fact| match fact {
        JobFact::UndoEnded { seq, result, .. } => {
            Some((seq, matches!(result, StepResult::Done(_))))
        }
        _ => None,
    });
    facts.collect()
}

#[test]
fn a_failure_at_any_step_rolls_back_in_reverse_order() {
    // Each call of the script, with the steps to undo if it fails. Step 3 is a config change.
    let cases: [(u32, &[u32]); 4] = [(0, &[0]), (1, &[1, 0]), (2, &[1, 0]), (6, &[6, 3, 1, 0])];
    for (seq, to_undo) in cases {
        let mut driver = Driver::new(vec![OpScript::every_kind()]);
        driver.nodes.fail_step(&format!("1.0.{seq}"));
        driver.run();
        driver.check_ended();
        let expected: Vec<(u32, bool)> = to_undo.iter().map(|seq| (*seq, true)).collect();
        assert_eq!(undo_results(&driver), expected, "after step {seq}");
        let calls = to_undo.iter().filter(|seq| **seq != 3).map(|seq| format!("1.0.{seq}u"));
        assert_eq!(driver.nodes.executed_steps(Direction::Undo), calls.collect::<Vec<_>>());
        assert!(driver.nodes.disks.is_empty());
        assert!(driver.log.state.instances.is_empty());
        let fault = Some("disk full".to_owned());
        assert_eq!(driver.outcome().ops, [(JobStatus::Error, None, fault)]);
    }
}

#[test]
fn a_failed_undo_is_logged_and_the_rollback_continues() {
    for failing in [0, 1, 6] {
        let mut driver = Driver::new(vec![OpScript::every_kind()]);
        driver.nodes.fail_step("1.0.6");
        driver.nodes.fail_step(&format!("1.0.{failing}u"));
        driver.run();
        driver.check_ended();
        let expected = [6, 3, 1, 0].map(|seq| (seq, seq != failing));
        assert_eq!(undo_results(&driver), expected);
        let index = if failing == 6 { 2 } else { failing };
        let warning = format!("could not roll back 'create disk {index}': disk full");
        let lines = driver.record().ops[0].log.iter();
        let warnings: Vec<_> = lines.filter(|line| line.kind == LogKind::Warning).collect();
        assert_eq!(warnings.len(), 1);
        assert_eq!(warnings[0].text, warning);
        assert_eq!(driver.outcome().ops[0].2.as_deref(), Some("disk full"), "the first cause");
    }
}

#[test]
fn the_rollback_passes_an_undo_that_must_succeed_only_if_it_does() {
    for fails in [false, true] {
        let mut guarded = create(1);
        guarded.undo_must_succeed = true;
        let mut driver = Driver::with_steps([create(0), guarded, create(2)]);
        driver.nodes.fail_step("1.0.2");
        if fails {
            driver.nodes.fail_step("1.0.1u");
        }
        driver.run();
        driver.check_ended();
        let mut expected = vec![(2, true), (1, !fails)];
        expected.extend((!fails).then_some((0, true)));
        assert_eq!(undo_results(&driver), expected);
    }
}

#[test]
fn a_rejected_config_undo_is_logged_and_the_rollback_continues() {
    let mut bad_undo = add(1);
    // The state machine rejects this undo action, because the instance does not exist.
    bad_undo.undo = Some(mark_action(9, None));
    let mut driver = Driver::with_steps([create(0), bad_undo, create(1)]);
    driver.nodes.fail_step("1.0.2");
    driver.run();
    driver.check_ended();
    assert_eq!(driver.n_abandoned, 0);
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), ["1.0.2u", "1.0.0u"]);
    let messages = driver.log_lines();
    let warning =
        messages.iter().find(|line| line.starts_with("could not roll back 'add instance 1'"));
    assert!(warning.is_some_and(|line| line.ends_with("does not exist")), "{messages:?}");
}

#[test]
fn the_error_has_the_hint_of_the_step_that_failed() {
    for (failing, expected) in [("1.0.0", "disk full; try --force"), ("1.0.1", "disk full")] {
        let mut driver =
            Driver::with_steps([create(0).with_failure_hint("try --force"), create(1)]);
        driver.nodes.fail_step(failing);
        driver.run();
        driver.check_ended();
        assert_eq!(driver.record().ops[0].fault.as_ref().expect("failed").message, expected);
    }
}

#[test]
fn the_failure_of_an_optional_step_is_a_warning() {
    let mut may_fail = create(0);
    may_fail.may_fail = true;
    let mut driver = Driver::with_steps([may_fail, create(1)]);
    driver.nodes.fail_step("1.0.0");
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().status(), JobStatus::Success);
    assert!(driver.log_lines().contains(&"create disk 0: disk full".to_owned()));
    assert!(driver.nodes.executed_steps(Direction::Undo).is_empty());
}

#[test]
fn a_failed_optional_step_is_rolled_back_when_a_later_step_fails() {
    let mut may_fail = create(0);
    may_fail.may_fail = true;
    let mut driver = Driver::with_steps([may_fail, create(1)]);
    driver.nodes.fail_step("1.0.0");
    driver.nodes.fail_step("1.0.1");
    driver.run();
    driver.check_ended();
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), ["1.0.1u", "1.0.0u"]);
}

#[test]
fn no_rollback_starts_if_no_step_has_an_undo() {
    let mut driver = Driver::with_steps([wait(), write(0)]);
    driver.nodes.fail_step("1.0.1");
    driver.run();
    driver.check_ended();
    assert!(!driver.facts().iter().any(|fact| matches!(fact, JobFact::RollingBack { .. })));
    assert_eq!(driver.record().status(), JobStatus::Error);
}

#[test]
fn a_call_that_was_never_sent_is_not_rolled_back() {
    let mut driver = Driver::with_steps([create(0), create(1)]);
    driver.nodes.inject_faults("1.0.1", &[NetworkFault::NotSent]);
    driver.run();
    driver.check_ended();
    assert_eq!(driver.nodes.sent.len(), 3, "one retry too many: {:?}", driver.nodes.sent);
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), ["1.0.0u"]);
    assert_eq!(driver.outcome().ops[0].2.as_deref(), Some("not connected"));
}

#[test]
fn nothing_is_rolled_back_if_the_first_call_was_never_sent() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.nodes.inject_faults("1.0.0", &[NetworkFault::NotSent]);
    driver.run();
    driver.check_ended();
    assert!(driver.nodes.executed.is_empty());
    assert_eq!(driver.nodes.sent.len(), 1);
}

#[test]
fn an_undo_is_retried_until_it_is_delivered() {
    let mut driver = Driver::with_steps([create(0), create(1)]);
    driver.nodes.fail_step("1.0.1");
    driver.nodes.inject_faults(
        "1.0.0u",
        &[
            NetworkFault::NotSent,
            NetworkFault::NotSent,
            NetworkFault::RequestLost,
            NetworkFault::NotSent,
        ],
    );
    driver.run();
    driver.check_ended();
    assert!(driver.nodes.disks.is_empty());
    assert_eq!(driver.delays_ms, [100, 200, 400, 800]);
}

#[test]
fn a_wait_as_undo_action_does_nothing() {
    let mut step = wait();
    step.undo = Some(StepAction::Wait { duration: gantry_model::units::Millis(3) });
    let mut driver = Driver::with_steps([step, write(0)]);
    driver.nodes.fail_step("1.0.1");
    driver.run();
    driver.check_ended();
    assert_eq!(undo_results(&driver), [(0, true)]);
}

#[test]
fn a_failed_opcode_keeps_the_fault_code_of_its_cause() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.nodes.fail_step("1.0.0");
    driver.run();
    let fault = driver.record().ops[0].fault.clone().expect("failed");
    assert_eq!(fault.code, FaultCode::EnvironmentError);
}
