//! Tests of calls with an unknown outcome and of late answers.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::Direction;
use gantry_model::messages::WaitReason;
use gantry_model::opcodes::JobStatus;

use super::super::{CallEnd, JobEffect, JobEvent, RETRY_DELAY_MAX};
use super::driver::Driver;
use super::fake_nodes::NetworkFault;
use super::script::{await_raft_member, create, wait, write};

#[test]
fn a_call_with_an_unknown_outcome_is_resent_with_the_same_id() {
    for fault in [NetworkFault::RequestLost, NetworkFault::ReplyLost] {
        let mut driver = Driver::with_steps([create(0)]);
        driver.nodes.inject_faults("1.0.0", &[fault; 3]);
        driver.run();
        driver.check_ended();
        let sent: Vec<String> = driver.nodes.sent.iter().map(ToString::to_string).collect();
        assert_eq!(sent, ["1.0.0"; 4], "{fault:?}");
        assert_eq!(driver.nodes.executed.len(), 1);
        assert_eq!(driver.delays_ms, [100, 200, 400]);
        assert_eq!(driver.record().status(), JobStatus::Success);
    }
}

#[test]
fn retry_delays_grow_up_to_a_limit() {
    let mut driver = Driver::with_steps([write(0)]);
    driver.nodes.inject_faults("1.0.0", &[NetworkFault::RequestLost; 9]);
    driver.run();
    assert_eq!(driver.delays_ms, [100, 200, 400, 800, 1600, 3200, 5000, 5000, 5000]);
    assert_eq!(RETRY_DELAY_MAX.0, 5000);
}

#[test]
fn a_call_that_may_have_arrived_is_retried_when_it_cannot_be_sent() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.nodes.inject_faults(
        "1.0.0",
        &[NetworkFault::ReplyLost, NetworkFault::NotSent, NetworkFault::NotSent],
    );
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().status(), JobStatus::Success);
    assert_eq!(driver.nodes.executed.len(), 1);
}

#[test]
fn a_call_that_fails_after_its_answer_was_lost_is_rolled_back() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.nodes.fail_step("1.0.0");
    driver.nodes.inject_faults("1.0.0", &[NetworkFault::ReplyLost]);
    driver.run();
    driver.check_ended();
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), ["1.0.0u"]);
}

#[test]
fn a_retrying_job_reports_its_wait_reason() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.run_until_call();
    let fault = Fault::new(FaultCode::OutcomeUnknown, "connection lost");
    let effects = driver.step_machine(JobEvent::CallEnded(CallEnd::Unknown(fault)));
    assert_eq!(
        effects[0],
        JobEffect::SetWaitReason(Some(WaitReason::Retry { error: "connection lost".into() }))
    );
    driver.step_machine(JobEvent::Elapsed);
    let done = JobEvent::CallEnded(CallEnd::Done(Default::default()));
    assert_eq!(driver.step_machine(done)[0], JobEffect::SetWaitReason(None));
}

#[test]
fn a_timer_does_not_end_a_call() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.run_until_call();
    assert_eq!(driver.step_machine(JobEvent::Elapsed), []);
    assert!(driver.machine.as_ref().expect("placed").steps()[0].result.is_none());
}

#[test]
fn an_answer_does_not_end_a_wait() {
    let mut driver = Driver::with_steps([wait()]);
    driver.run_until(|effect| matches!(effect, JobEffect::Wait(_)));
    let done = JobEvent::CallEnded(CallEnd::Done(Default::default()));
    assert_eq!(driver.step_machine(done), []);
    assert!(!driver.step_machine(JobEvent::Elapsed).is_empty());
}

#[test]
fn a_failed_wait_for_a_raft_member_is_reported_and_the_job_continues() {
    let mut driver = Driver::with_steps([await_raft_member(), create(0)]);
    let waits =
        JobEffect::SetWaitReason(Some(WaitReason::Step { name: "give the log to node 2".into() }));
    driver.run_until(|effect| *effect == waits);
    driver.run_until(|effect| matches!(effect, JobEffect::AwaitRaftMember { .. }));
    assert_eq!(driver.step_machine(JobEvent::Elapsed), [], "it ends with an answer");
    let fault = Fault::new(FaultCode::TempInsufficientResources, "it is off");
    driver.feed(JobEvent::CallEnded(CallEnd::Failed(fault)));
    driver.run_until(|effect| *effect == JobEffect::SetWaitReason(None));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().status(), JobStatus::Success);
    let lines: Vec<String> =
        driver.record().ops[0].log.iter().map(|line| line.text.clone()).collect();
    assert_eq!(lines[1], "give the log to node 2: it is off");
}

#[test]
fn unexpected_answers_are_ignored() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.run_until_call();
    let before = driver.machine.clone();
    for late in [
        JobEvent::Start,
        JobEvent::Locks(Ok(Vec::new())),
        JobEvent::Committed(Ok(())),
        JobEvent::TermInstalled(Ok(None)),
        JobEvent::Gathered(Default::default()),
        JobEvent::FactsDeclared(Ok(Vec::new())),
        JobEvent::Replayed(Ok(())),
    ] {
        assert_eq!(driver.step_machine(late), []);
    }
    assert_eq!(driver.machine, before);
}

#[test]
fn a_step_that_may_fail_stops_retrying_a_dead_node() {
    let mut may_fail = create(0);
    may_fail.may_fail = true;
    let mut driver = Driver::with_steps([may_fail, create(1)]);
    driver.nodes.inject_faults("1.0.0", &[NetworkFault::RequestLost; 20]);
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().status(), JobStatus::Success);
    assert_eq!(driver.nodes.sent.iter().filter(|step| step.seq == 0).count(), 7);
}
