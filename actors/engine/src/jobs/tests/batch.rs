//! Tests of batching several steps into one log entry.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Direction, Step};
use gantry_model::opcodes::JobStatus;

use super::super::{JobEffect, JobEvent};
use super::driver::Driver;
use super::script::{add, create, mark, write};
use crate::jobs::batch::BATCH_STEPS_MAX;
use crate::state::JobFact;
use crate::state::tests::sample::node_id;

/// The steps that began in each entry of the job, in order.
fn steps_per_entry(driver: &Driver) -> Vec<Vec<u32>> {
    let entries = driver.entries();
    let per_entry = entries.iter().map(|facts| {
        let seqs = facts.iter().filter_map(|fact| match fact {
            JobFact::StepBegan { seq, .. } => Some(*seq),
            _ => None,
        });
        seqs.collect::<Vec<_>>()
    });
    per_entry.filter(|seqs| !seqs.is_empty()).collect()
}

#[test]
fn changes_and_the_call_after_them_begin_in_one_entry() {
    let mut driver = Driver::with_steps([create(0), add(1), mark(1, 1), write(0), mark(1, 2)]);
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().status(), JobStatus::Success);
    assert_eq!(steps_per_entry(&driver), [vec![0], vec![1, 2, 3], vec![4]]);
    let last = driver.entries().pop().expect("an entry");
    assert!(matches!(last[..], [.., JobFact::OpEnded { .. }, JobFact::Locks(_)]), "{last:?}");
}

#[test]
fn a_call_waits_for_the_entry_of_the_changes_before_it() {
    let mut driver = Driver::with_steps([add(1), create(0)]);
    driver.run_until(|effect| matches!(effect, JobEffect::Commit(_)));
    assert!(driver.log.state.instances.is_empty() && driver.nodes.sent.is_empty());
}

#[test]
fn too_many_changes_are_split_into_several_entries() {
    let marks = (1..=BATCH_STEPS_MAX as u64 + 1).map(|serial| mark(1, serial));
    let mut driver = Driver::with_steps([add(1)].into_iter().chain(marks));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().status(), JobStatus::Success);
    let sizes: Vec<usize> = steps_per_entry(&driver).iter().map(Vec::len).collect();
    assert_eq!(sizes, [BATCH_STEPS_MAX, 2]);
}

#[test]
fn in_a_rejected_batch_the_changes_before_the_bad_one_are_applied_and_rolled_back() {
    let mut driver = Driver::with_steps([add(1), add(2), mark(1, 99), create(0)]);
    driver.run();
    driver.check_ended();
    let undone = driver.entries().into_iter().flatten().filter_map(|fact| match fact {
        JobFact::UndoEnded { seq, .. } => Some(seq),
        _ => None,
    });
    assert_eq!(undone.collect::<Vec<_>>(), [1, 0]);
    assert!(driver.log.state.instances.is_empty() && driver.nodes.sent.is_empty());
    assert_eq!(driver.n_abandoned, 0);
    assert_eq!(driver.log_lines(), ["* add instance 1", "* add instance 2", "* mark instance 1"]);
}

#[test]
fn an_opcode_end_rejected_in_a_batch_is_retried_separately() {
    let mut driver = Driver::with_steps([create(0), add(1)]);
    driver.run_until_commit(|fact| matches!(fact, JobFact::OpEnded { .. }));
    driver.feed(JobEvent::Committed(Err(Fault::new(FaultCode::WrongInput, "too large"))));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().status(), JobStatus::Success);
    assert_eq!(steps_per_entry(&driver), [vec![0], vec![1]]);
    assert_eq!(driver.log.state.instances.len(), 1);
}

#[test]
fn a_logical_unit_that_fails_after_a_change_rolls_it_back() {
    let mut driver = Driver::with_steps([add(1), create(0)]);
    driver.run_until(|effect| matches!(effect, JobEffect::Decide { .. }));
    let add = Box::new(add(1));
    driver.feed(JobEvent::Next(Ok(super::super::NextStep::Step(add))));
    driver.run_until(|effect| matches!(effect, JobEffect::Decide { .. }));
    driver.feed(JobEvent::Next(Err(Fault::new(FaultCode::InternalError, "cannot go on"))));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().status(), JobStatus::Error);
    assert!(driver.log.state.instances.is_empty() && driver.nodes.sent.is_empty());
    assert_eq!(driver.n_abandoned, 0);
}

#[test]
fn a_failure_rejected_in_a_batch_still_ends_the_job() {
    // The log rejects the change, and with it the start of the rollback.
    let mut driver = Driver::with_steps([create(0), add(1), mark(1, 99)]);
    driver.run_until(|effect| matches!(effect, JobEffect::Decide { .. }));
    driver.feed(JobEvent::Next(Ok(super::super::NextStep::Step(Box::new(create(0))))));
    driver.run_until_call();
    driver.feed(JobEvent::CallEnded(super::super::CallEnd::Done(Default::default())));
    driver.run_until(|effect| matches!(effect, JobEffect::Decide { .. }));
    driver.feed(JobEvent::Next(Ok(super::super::NextStep::Step(Box::new(mark(1, 99))))));
    driver.run_until(|effect| matches!(effect, JobEffect::Decide { .. }));
    driver.feed(JobEvent::Next(Err(Fault::new(FaultCode::InternalError, "cannot go on"))));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().status(), JobStatus::Error);
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), ["1.0.0u"]);
    assert_eq!(driver.n_abandoned, 0);
}

#[test]
fn locks_are_released_step_by_step_within_an_entry() {
    let shared = vec![(LockName::bgl(), LockMode::Shared), lock(LockMode::Shared)];
    let bgl_only = vec![(LockName::bgl(), LockMode::Shared)];
    let keeping = |step, keeps| Step { keeps: Some(keeps), ..step };
    let regains_lock = keeping(mark(1, 2), shared.clone());
    let steps = [keeping(add(1), shared), keeping(mark(1, 1), bgl_only.clone()), create(0)];
    let mut driver = Driver::with_steps(steps.clone());
    driver.run_until_call();
    assert_eq!(driver.log.state.locks.get(&driver.job).map(|held| held.to_vec()), Some(bgl_only));
    // A step cannot keep a lock that an earlier step of the same entry has released.
    let [first, second, _] = steps;
    let mut driver = Driver::with_steps([first, second, regains_lock]);
    driver.run();
    driver.check_ended();
    let fault = driver.record().ops[0].fault.clone().expect("it failed");
    assert!(fault.message.contains("which it does not hold"), "{fault}");
}

fn lock(mode: LockMode) -> (LockName, LockMode) {
    (LockName::node(node_id(2)), mode)
}
