//! Tests of early lock release and of settled steps.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobAttempt, JobId};
use gantry_model::jobs::locks::{LockChange, LockMode, LockName};
use gantry_model::jobs::steps::{Direction, Step};
use gantry_model::opcodes::JobStatus;
use gantry_model::rpc::calls::CallOutcome;

use super::super::{CallEnd, JobEvent};
use super::driver::{Crash, Driver};
use super::script::{OpScript, add, create, mark, write};
use crate::locking::{LockEffect, LockEvent};
use crate::state::JobFact;
use crate::state::tests::sample::node_id;

const OTHER_JOB: JobId = JobId(500);

fn node_lock() -> LockName {
    LockName::node(node_id(2))
}

fn bgl_only() -> Vec<(LockName, LockMode)> {
    vec![(LockName::bgl(), LockMode::Shared)]
}

fn with_kept_locks(step: Step, keeps: Vec<(LockName, LockMode)>) -> Step {
    Step { keeps: Some(keeps), ..step }
}

/// Steps that create one disk under the node lock and another after releasing it.
fn early_release_steps() -> Vec<Step> {
    vec![create(0), with_kept_locks(create(1), bgl_only()), write(1)]
}

/// Makes another job request the node lock, and returns whether it is granted immediately.
fn other_job_acquires(driver: &mut Driver, mode: LockMode) -> bool {
    let changes = vec![(node_lock(), LockChange::Hold(mode))];
    let attempt = JobAttempt(1);
    let effects =
        driver.table.step(LockEvent::Acquire { job: OTHER_JOB, attempt, priority: 0, changes });
    matches!(effects[..], [LockEffect::Granted { .. }])
}

fn other_job_waits(driver: &Driver) -> bool {
    driver.table.is_waiting(OTHER_JOB)
}

// covers: L41 L76
#[test]
fn another_job_gets_a_lock_once_its_release_is_committed() {
    let mut driver = Driver::with_steps(early_release_steps());
    driver.run_until_call();
    assert!(!other_job_acquires(&mut driver, LockMode::Exclusive));
    driver.feed(JobEvent::CallEnded(CallEnd::Done(Default::default())));
    let began = |fact: &JobFact| matches!(fact, JobFact::StepBegan { seq: 1, .. });
    let facts = driver.run_until_commit(began);
    assert!(
        facts.contains(&JobFact::Locks(bgl_only())),
        "with the beginning of the step: {facts:?}"
    );
    assert!(other_job_waits(&driver), "released before the commit");
    let applied = driver.log.apply(driver.log.job_command(driver.job, facts));
    assert_eq!(applied, crate::state::Applied::Done);
    assert!(other_job_waits(&driver));
    driver.feed(JobEvent::Committed(Ok(())));
    driver.run_until_call();
    assert!(!other_job_waits(&driver), "not released before the step runs");
    assert_eq!(driver.record().status(), JobStatus::Running);
}

// covers: L15 L76
#[test]
fn a_step_can_downgrade_a_lock_to_shared() {
    let shared = vec![(LockName::bgl(), LockMode::Shared), (node_lock(), LockMode::Shared)];
    let mut driver =
        Driver::with_steps([create(0), with_kept_locks(create(1), shared.clone()), write(1)]);
    driver.run_until_call();
    assert!(!other_job_acquires(&mut driver, LockMode::Shared));
    driver.feed(JobEvent::CallEnded(CallEnd::Done(Default::default())));
    driver.run_until_call();
    assert!(!other_job_waits(&driver));
    assert_eq!(driver.log.state.locks.get(&driver.job).map(|held| held.to_vec()), Some(shared));
    // The remaining step does not change the locks again.
    let _effects = driver.table.step(LockEvent::Release { job: OTHER_JOB });
    driver.feed(JobEvent::CallEnded(CallEnd::Done(Default::default())));
    driver.run();
    driver.check_ended();
}

#[test]
fn a_crash_at_any_point_changes_neither_the_locks_nor_the_result() {
    let n_effects = {
        let mut driver = Driver::with_steps(early_release_steps());
        driver.run();
        driver.check_ended();
        driver.n_effects
    };
    for index in 0..n_effects {
        for crash in [Crash::Before, Crash::After] {
            let mut driver = Driver::with_steps(early_release_steps());
            driver.crashes.insert(index, crash);
            // The driver compares the table with the log at every call.
            driver.run();
            driver.check_ended();
            assert_eq!(driver.record().status(), JobStatus::Success, "{crash:?} {index}");
            assert_eq!(driver.nodes.disks, [0, 1].into(), "{crash:?} {index}");
        }
    }
}

#[test]
fn a_step_is_rolled_back_without_a_lock_that_was_released() {
    let mut driver = Driver::with_steps(early_release_steps());
    driver.nodes.fail_step("1.0.2");
    driver.run_until_call();
    driver.feed(JobEvent::CallEnded(CallEnd::Done(Default::default())));
    driver.run_until_call();
    assert!(other_job_acquires(&mut driver, LockMode::Exclusive));
    driver.feed(JobEvent::CallEnded(CallEnd::Done(Default::default())));
    driver.run();
    assert_eq!(driver.record().status(), JobStatus::Error);
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), ["1.0.1u", "1.0.0u"]);
    let _effects = driver.table.step(LockEvent::Release { job: OTHER_JOB });
    driver.check_ended();
}

#[test]
fn a_step_cannot_keep_what_is_not_held() {
    for keeps in [
        vec![(LockName::node(node_id(3)), LockMode::Shared)],
        vec![(LockName::bgl(), LockMode::Exclusive)],
    ] {
        let mut driver = Driver::with_steps([create(0), with_kept_locks(create(1), keeps)]);
        driver.run();
        driver.check_ended();
        let fault = driver.record().ops[0].fault.clone().expect("it failed");
        assert_eq!(fault.code, FaultCode::InternalError);
        assert!(fault.message.contains("which it does not hold"), "{fault}");
        assert_eq!(driver.nodes.disks, [].into());
    }
}

#[test]
fn a_rejected_step_releases_no_locks() {
    // Instance 1 has serial 1 after it was added.
    let mut driver =
        Driver::with_steps([create(0), add(1), with_kept_locks(mark(1, 9), bgl_only())]);
    driver.run_until(|effect| {
        matches!(effect, super::super::JobEffect::Call { step, .. }
        if step.direction == Direction::Undo)
    });
    assert!(!other_job_acquires(&mut driver, LockMode::Exclusive), "the lock is still held");
    let held = driver.log.state.locks.get(&driver.job).map(|held| held.len());
    assert_eq!(held, Some(2));
}

// covers: I1
#[test]
fn a_settled_step_is_not_rolled_back() {
    let steps = || {
        let settled = Step { settles: true, ..add(1) };
        vec![create(0), settled, create(1), write(1)]
    };
    let mut driver = Driver::with_steps(steps());
    driver.nodes.fail_step("1.0.3");
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().status(), JobStatus::Error);
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), ["1.0.2u"]);
    assert_eq!(driver.nodes.disks, [0].into());
    assert_eq!(driver.log.state.instances.len(), 1);
    let mut before = Driver::with_steps(steps());
    before.nodes.fail_step("1.0.0");
    before.run();
    before.check_ended();
    assert_eq!(before.nodes.executed_steps(Direction::Undo), ["1.0.0u"]);
}

#[test]
fn a_call_settles_only_when_it_is_done() {
    let settled = Step { settles: true, ..create(1) };
    let mut driver = Driver::new(vec![OpScript::new([create(0), settled])]);
    driver.nodes.fail_step("1.0.1");
    driver.run();
    driver.check_ended();
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), ["1.0.1u", "1.0.0u"]);
}

#[test]
fn a_call_that_may_have_settled_is_not_rolled_back() {
    let settled = Step { settles: true, ..create(1) };
    let mut driver = Driver::new(vec![OpScript::new([create(0), settled])]);
    driver.run_until_call();
    let done = CallEnd::Done(CallOutcome::default());
    driver.feed(JobEvent::CallEnded(done));
    driver.run_until_call();
    let fault = Fault::new(FaultCode::OutcomeUnknown, "nobody is left who knows");
    driver.feed(JobEvent::CallEnded(CallEnd::Failed(fault)));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().status(), JobStatus::Error);
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), [""; 0]);
}
