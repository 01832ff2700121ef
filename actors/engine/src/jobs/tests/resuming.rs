//! Tests of resuming a running job under a new leader.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::Direction;
use gantry_model::messages::WaitReason;
use gantry_model::opcodes::JobStatus;

use super::super::{CallEnd, JobEffect, JobEvent};
use super::driver::Driver;
use super::fake_nodes::NetworkFault;
use super::script::{OpScript, add, await_raft_member, create, wait, write};
use crate::state::JobFact;

fn has_diverged(driver: &Driver) -> bool {
    driver.record().ops[0].fault.as_ref().is_some_and(|fault| fault.code == FaultCode::LuDiverged)
}

#[test]
fn a_node_with_an_open_call_gets_the_master_term_first() {
    let mut driver = Driver::with_steps([create(0), create(1)]);
    driver.nodes.inject_faults("1.0.1", &[NetworkFault::ReplyLost]);
    driver.run_until(|effect| {
        matches!(effect, JobEffect::SetWaitReason(Some(WaitReason::Retry { .. })))
    });
    driver.crash();
    let n_sent = driver.nodes.sent.len();
    let install = driver.run_until(|effect| matches!(effect, JobEffect::InstallTerm { .. }));
    assert!(matches!(install, JobEffect::InstallTerm { step, .. } if step.to_string() == "1.0.1"));
    assert_eq!(driver.nodes.sent.len(), n_sent);
}

#[test]
fn a_result_that_the_node_knows_is_taken_without_calling_again() {
    let mut driver = Driver::with_steps([create(0), write(0)]);
    driver.nodes.inject_faults("1.0.0", &[NetworkFault::ReplyLost]);
    driver.run_until(|effect| {
        matches!(effect, JobEffect::SetWaitReason(Some(WaitReason::Retry { .. })))
    });
    driver.crash();
    driver.run();
    driver.check_ended();
    let sent: Vec<String> = driver.nodes.sent.iter().map(ToString::to_string).collect();
    assert_eq!(sent, ["1.0.0", "1.0.1"]);
}

#[test]
fn an_unresponsive_node_is_retried_with_backoff() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.run_until_call();
    driver.crash();
    driver.nodes.n_install_failures = 8;
    driver.run();
    driver.check_ended();
    assert_eq!(driver.delays_ms, [100, 200, 400, 800, 1600, 3200, 5000, 5000]);
    assert_eq!(driver.record().status(), JobStatus::Success);
}

#[test]
fn a_job_keeps_its_locks_while_its_node_does_not_answer() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.run_until_call();
    driver.crash();
    driver.nodes.n_install_failures = 1;
    let waits = driver.run_until(|effect| matches!(effect, JobEffect::SetWaitReason(Some(_))));
    assert_eq!(
        waits,
        JobEffect::SetWaitReason(Some(WaitReason::Retry { error: "not connected".into() }))
    );
    assert_eq!(driver.table.held(driver.job).count(), 2);
    assert_eq!(driver.record().status(), JobStatus::Running);
}

#[test]
fn a_call_that_an_old_leader_may_have_sent_is_retried() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.run_until_call();
    driver.crash();
    driver.nodes.inject_faults("1.0.0", &[NetworkFault::NotSent, NetworkFault::NotSent]);
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().status(), JobStatus::Success);
}

#[test]
fn a_job_that_has_not_begun_starts_over() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.run_until(|effect| matches!(effect, JobEffect::Check { .. }));
    driver.crash();
    assert!(driver.table.is_empty(), "locks that were not in the log");
    driver.run_until(|effect| matches!(effect, JobEffect::DeclareLocks { stage: 0, .. }));
}

#[test]
fn an_open_undo_is_resolved_first() {
    let mut driver = Driver::with_steps([create(0), create(1)]);
    driver.nodes.fail_step("1.0.1");
    driver.nodes.inject_faults("1.0.1u", &[NetworkFault::ReplyLost]);
    driver.run_until(|effect| {
        matches!(effect, JobEffect::SetWaitReason(Some(WaitReason::Retry { .. })))
    });
    driver.crash();
    let install = driver.run_until(|effect| matches!(effect, JobEffect::InstallTerm { .. }));
    assert!(matches!(install, JobEffect::InstallTerm { step, .. } if step.to_string() == "1.0.1u"));
    driver.crash();
    driver.run();
    driver.check_ended();
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), ["1.0.1u", "1.0.0u"]);
}

#[test]
fn a_rollback_never_consults_the_logical_unit() {
    let mut driver = Driver::with_steps([create(0), create(1)]);
    driver.nodes.fail_step("1.0.1");
    driver.run_until_commit(|fact| matches!(fact, JobFact::UndoEnded { .. }));
    driver.diverges = true;
    driver.crash();
    driver.run();
    driver.check_ended();
    assert!(!has_diverged(&driver), "the unit was asked");
    assert!(driver.nodes.disks.is_empty());
}

#[test]
fn a_wait_for_a_raft_member_restarts_after_a_crash() {
    let mut driver = Driver::with_steps([await_raft_member(), create(0)]);
    driver.run_until(|effect| matches!(effect, JobEffect::AwaitRaftMember { .. }));
    driver.crash();
    driver.run_until(|effect| matches!(effect, JobEffect::AwaitRaftMember { .. }));
    driver.feed(JobEvent::CallEnded(CallEnd::Done(Default::default())));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().status(), JobStatus::Success);
}

#[test]
fn a_diverged_replay_rolls_back_the_journaled_steps() {
    let mut driver = Driver::with_steps([create(0), add(1), wait(), create(1)]);
    driver.run_until(|effect| matches!(effect, JobEffect::Wait(_)));
    driver.diverges = true;
    driver.crash();
    driver.run();
    driver.check_ended();
    assert!(has_diverged(&driver));
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), ["1.0.0u"]);
    assert!(driver.log.state.instances.is_empty() && driver.nodes.disks.is_empty());
}

#[test]
fn a_diverged_replay_finishes_the_open_call_before_rolling_back() {
    for faults in [&[][..], &[NetworkFault::RequestLost], &[NetworkFault::ReplyLost]] {
        // The open call has no undo, so the rollback alone would not wait for it.
        let mut driver = Driver::with_steps([create(0), write(0), create(1)]);
        driver.nodes.inject_faults("1.0.1", faults);
        driver.run_until(|effect| match effect {
            JobEffect::Call { step, .. } => step.seq == 1 && faults.is_empty(),
            JobEffect::SetWaitReason(Some(WaitReason::Retry { .. })) => true,
            _ => false,
        });
        driver.diverges = true;
        driver.crash();
        driver.run();
        driver.check_ended();
        assert!(has_diverged(&driver), "{faults:?}");
        let executed: Vec<String> = driver.nodes.executed.iter().map(ToString::to_string).collect();
        assert_eq!(executed, ["1.0.0", "1.0.1", "1.0.0u"], "{faults:?}");
    }
}

#[test]
fn a_diverged_replay_in_the_second_opcode_keeps_the_first() {
    let mut driver = Driver::new(vec![
        OpScript::new([create(0)]),
        OpScript::new([create(1), create(2)]),
        OpScript::new([]),
    ]);
    driver.run_until(
        |effect| matches!(effect, JobEffect::Call { step, .. } if step.to_string() == "1.1.1"),
    );
    driver.diverges = true;
    driver.crash();
    driver.run();
    driver.check_ended();
    let statuses: Vec<_> = driver.record().ops.iter().map(|op| op.status).collect();
    assert_eq!(statuses, [JobStatus::Success, JobStatus::Error, JobStatus::Error]);
    assert_eq!(driver.nodes.disks, [0].into());
}

#[test]
fn a_failure_rolls_back_even_if_the_rollback_was_not_committed() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.nodes.fail_step("1.0.0");
    driver.run_until_commit(|fact| matches!(fact, JobFact::RollingBack { .. }));
    driver.crash();
    driver.run();
    driver.check_ended();
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), ["1.0.0u"]);
}

#[test]
fn a_job_that_crashed_before_its_last_commit_succeeds() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.run_until_commit(|fact| matches!(fact, JobFact::OpEnded { .. }));
    driver.crash();
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().status(), JobStatus::Success);
}

#[test]
fn a_late_answer_to_the_master_term_is_ignored() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.run_until_call();
    let fault = Fault::new(FaultCode::NotDelivered, "late");
    assert_eq!(driver.step_machine(JobEvent::TermInstalled(Err(fault))), []);
}
