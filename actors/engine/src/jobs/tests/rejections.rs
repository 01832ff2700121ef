//! Tests of rejections by the logical unit, the lock table, the log and nodes.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::jobs::steps::{Direction, PlanRecord, STEPS_MAX, Step, StepResult};
use gantry_model::opcodes::{JobStatus, NewJob};
use gantry_model::rpc::calls::CallOutcome;

use super::super::{CallEnd, JobEffect, JobEvent};
use super::driver::Driver;
use super::script::{OpScript, add, create, mark, wait, write};
use crate::state::tests::sample::{new_job, plan};
use crate::state::{Command, ENTRY_BYTES_MAX};

fn stale_token() -> Fault {
    Fault::new(FaultCode::StaleToken, "an old term")
}

#[test]
fn a_failed_check_ends_the_job_without_side_effects() {
    let mut driver = Driver::new(vec![OpScript::failing_check("no room")]);
    driver.run();
    driver.check_ended();
    assert_eq!(driver.outcome().ops, [(JobStatus::Error, None, Some("no room".into()))]);
    assert!(driver.log_lines().is_empty() && driver.record().ops[0].exec.is_none());
}

#[test]
fn a_logical_unit_that_cannot_choose_a_step_fails_the_job() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.run_until(|effect| matches!(effect, JobEffect::Decide { .. }));
    let fault = Fault::new(FaultCode::InternalError, "the plan cannot be read");
    driver.feed(JobEvent::Next(Err(fault)));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().status(), JobStatus::Error);
}

#[test]
fn a_rejected_lock_request_ends_the_job() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.run_until(|effect| matches!(effect, JobEffect::Acquire { .. }));
    let fault = Fault::new(FaultCode::WrongState, "upgrade contended").into_retryable();
    driver.feed(JobEvent::Locks(Err(fault.clone())));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().ops[0].fault, Some(Fault { prerequisite: true, ..fault }));
}

#[test]
fn a_rejected_change_rolls_back_the_earlier_steps() {
    let mut driver = Driver::with_steps([create(0), add(1), create(1), mark(1, 99), create(2)]);
    driver.run();
    driver.check_ended();
    assert_eq!(driver.nodes.executed_steps(Direction::Forward), ["1.0.0", "1.0.2"]);
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), ["1.0.2u", "1.0.0u"]);
    assert!(driver.log.state.instances.is_empty());
    let fault = driver.record().ops[0].fault.clone().expect("failed");
    assert!(fault.message.ends_with("retry the operation") && fault.retryable, "{fault:?}");
    assert_eq!(driver.n_abandoned, 0);
    assert!(driver.log_lines().contains(&"did 1.0.2".to_owned()), "a line is lost");
}

#[test]
fn a_rejected_first_change_ends_the_job() {
    let mut driver = Driver::with_steps([mark(1, 1)]);
    driver.run();
    driver.check_ended();
    assert_eq!((driver.record().status(), driver.n_abandoned), (JobStatus::Error, 0));
    assert!(driver.record().ops[0].exec.is_some(), "it had its locks");
}

#[test]
fn a_call_is_not_sent_if_its_intent_is_rejected() {
    let mut driver = Driver::with_steps([create(0), create(1)]);
    driver.run_until_call();
    driver.reject_next_step("too large");
    driver.run();
    driver.check_ended();
    assert_eq!(driver.n_abandoned, 0);
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), ["1.0.0u"]);
    assert!(!driver.nodes.sent.iter().any(|step| step.seq == 1));
}

impl Driver {
    /// Completes the open call and makes the log reject the start of the next step.
    fn reject_next_step(&mut self, text: &str) {
        self.feed(JobEvent::CallEnded(CallEnd::Done(Default::default())));
        let begins = |fact: &crate::state::JobFact| {
            matches!(fact, crate::state::JobFact::StepBegan { seq: 1, .. })
        };
        self.run_until_commit(begins);
        self.feed(JobEvent::Committed(Err(Fault::new(FaultCode::WrongInput, text))));
    }
}

#[test]
fn an_opcode_with_too_many_steps_is_rolled_back() {
    let steps = [create(0)].into_iter().chain((0..STEPS_MAX).map(|_| wait()));
    let mut driver = Driver::with_steps(steps);
    driver.run();
    driver.check_ended();
    assert_eq!(driver.n_abandoned, 0);
    assert_eq!(driver.record().status(), JobStatus::Error);
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), ["1.0.0u"]);
}

#[test]
fn a_rejected_result_fails_the_opcode() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.run_until_commit(|fact| matches!(fact, crate::state::JobFact::OpEnded { .. }));
    driver.feed(JobEvent::Committed(Err(Fault::new(FaultCode::WrongInput, "too large"))));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.outcome().ops, [(JobStatus::Error, None, Some("too large".into()))]);
    assert!(driver.nodes.disks.is_empty(), "not rolled back");
}

#[test]
fn oversized_node_output_does_not_block_the_job() {
    let long = || "x".repeat(ENTRY_BYTES_MAX);
    let results = [
        StepResult::Done(CallOutcome::with_notes(vec![long()])),
        StepResult::Done(CallOutcome { warnings: vec![long()], ..CallOutcome::default() }),
        StepResult::Failed(Fault::new(FaultCode::EnvironmentError, long())),
    ];
    for (result, step) in results.iter().flat_map(|result| [(result, "1.0.1"), (result, "1.0.0u")])
    {
        let mut driver = Driver::with_steps([create(0), create(1), create(2)]);
        driver.entry_bytes_max = ENTRY_BYTES_MAX;
        driver.nodes.fail_step("1.0.2");
        driver.nodes.set_result(step, result.clone());
        driver.run();
        driver.check_ended();
        assert_eq!(driver.n_abandoned, 0);
    }
}

#[test]
fn an_oversized_plan_fails_the_opcode() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.entry_bytes_max = ENTRY_BYTES_MAX;
    driver.run_until(|effect| matches!(effect, JobEffect::Check { .. }));
    let plan = PlanRecord { plan: vec![0; ENTRY_BYTES_MAX], ..plan() };
    driver.feed(JobEvent::Checked(Ok(plan)));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.n_abandoned, 0);
    assert!(driver.nodes.sent.is_empty());
    let fault = driver.record().ops[0].fault.clone().expect("failed");
    assert_eq!(fault.message, "the entry is too large");
}

#[test]
fn a_rejected_undo_record_ends_the_opcode() {
    let mut driver = Driver::with_steps([create(0), create(1)]);
    driver.nodes.fail_step("1.0.1");
    let refused = || JobEvent::Committed(Err(Fault::new(FaultCode::InternalError, "no such step")));
    driver.run_until_commit(|fact| matches!(fact, crate::state::JobFact::UndoEnded { .. }));
    driver.feed(refused());
    driver.run();
    driver.check_ended();
    assert_eq!(driver.n_abandoned, 0);
    let fault = driver.record().ops[0].fault.as_ref().expect("failed").one_line();
    assert_eq!(fault, "disk full: the log rejected the rest of the job's record: no such step");
}

#[test]
fn a_node_that_claims_to_follow_another_master_does_not_block_the_job() {
    for step in ["1.0.1", "1.0.0u"] {
        let mut driver = Driver::with_steps([create(0), create(1), create(2)]);
        driver.nodes.fail_step("1.0.2");
        driver.nodes.fence_step(step);
        driver.run();
        driver.check_ended();
        assert_eq!(driver.n_abandoned, 1, "the log confirms the attempt once");
        assert_eq!(driver.record().status(), JobStatus::Error);
    }
}

#[test]
fn an_abandoned_call_is_rolled_back() {
    let mut driver = Driver::with_steps([create(0), create(1)]);
    driver.run_until_call();
    let fault = Fault::new(FaultCode::OutcomeUnknown, "no answer");
    driver.feed(JobEvent::CallEnded(CallEnd::Abandoned(fault)));
    driver.run();
    driver.check_ended();
    assert_eq!(
        driver.nodes.executed_steps(Direction::Undo),
        ["1.0.0u"],
        "it may have had its effect"
    );
}

/// The node restarted, and the repeated call found no actor there.
#[test]
fn an_abandoned_call_that_may_have_settled_is_not_rolled_back() {
    let mut driver = Driver::with_steps([create(0), Step { settles: true, ..create(1) }]);
    driver.run_until_call();
    driver.feed(JobEvent::CallEnded(CallEnd::Done(CallOutcome::default())));
    driver.run_until_call();
    let fault = Fault::new(FaultCode::NotDelivered, "no such actor");
    driver.feed(JobEvent::CallEnded(CallEnd::Abandoned(fault)));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), [""; 0]);
}

/// The machine was powered off after the call had been sent once.
#[test]
fn a_call_that_may_have_settled_before_power_off_is_not_rolled_back() {
    let settled = Step { settles: true, ..create(1) };
    let mut driver = Driver::with_steps([create(0), settled]);
    driver.run_until_call();
    driver.feed(JobEvent::CallEnded(CallEnd::Done(CallOutcome::default())));
    driver.run_until_call();
    let fault = |code| Fault::new(code, "no answer");
    driver.feed(JobEvent::CallEnded(CallEnd::Unknown(fault(FaultCode::OutcomeUnknown))));
    driver.run_until_call();
    driver.feed(JobEvent::CallEnded(CallEnd::NodeOff(fault(FaultCode::NotDelivered))));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), [""; 0]);
}

#[test]
fn a_timed_out_call_is_resent_unless_the_step_may_fail() {
    for may_fail in [true, false] {
        let mut driver = Driver::with_steps([Step { may_fail, ..write(0) }]);
        driver.run_until_call();
        let fault = Fault::new(FaultCode::OutcomeUnknown, "no answer");
        driver.feed(JobEvent::CallEnded(CallEnd::TimedOut(fault)));
        driver.run();
        driver.check_ended();
        assert_eq!(driver.nodes.sent.len(), usize::from(!may_fail), "asked again");
    }
}

#[test]
fn a_stale_attempt_ignores_all_further_events() {
    let mut driver = Driver::with_steps([create(0)]);
    let commit = |effect: &JobEffect| matches!(effect, JobEffect::Commit(_));
    driver.run_until(commit);
    let effects = driver.step_machine(JobEvent::Committed(Err(stale_token())));
    assert_eq!(effects, [JobEffect::Abandon(stale_token())]);
    for late in [JobEvent::Committed(Ok(())), JobEvent::Cancel, JobEvent::Start] {
        assert_eq!(driver.step_machine(late), []);
    }
}

#[test]
fn a_node_with_a_later_master_term_ends_the_attempt() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.run_until_call();
    let effects = driver.step_machine(JobEvent::CallEnded(CallEnd::Failed(stale_token())));
    assert_eq!(effects, [JobEffect::Abandon(stale_token())]);

    let mut driver = Driver::with_steps([create(0)]);
    driver.run_until_call();
    driver.crash();
    driver.run_until(|effect| matches!(effect, JobEffect::InstallTerm { .. }));
    let effects = driver.step_machine(JobEvent::TermInstalled(Err(stale_token())));
    assert_eq!(effects, [JobEffect::Abandon(stale_token())]);
}

#[test]
fn a_job_placed_again_while_its_old_actor_lives_runs_once() {
    let mut driver = Driver::with_steps([create(0), create(1)]);
    driver.run_until_call();
    // Restart the job, so that the log rejects the old actor's entries.
    driver.log.apply(Command::RestartJob { term: driver.log.term(), job: driver.job });
    driver.feed(JobEvent::CallEnded(CallEnd::Done(Default::default())));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.n_abandoned, 1);
    assert_eq!(driver.nodes.executed_steps(Direction::Forward), ["1.0.0", "1.0.1"]);
    assert_eq!(driver.record().status(), JobStatus::Success);
}

#[test]
fn a_job_that_ended_in_the_log_releases_its_locks() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.run_until(|effect| matches!(effect, JobEffect::Gather(_)));
    driver.log.apply(driver.log.cancel_command(driver.job));
    assert!(!driver.table.is_empty());
    driver.feed(JobEvent::Gathered(Default::default()));
    driver.run();
    driver.check_ended();
    assert_eq!((driver.n_ended, driver.n_abandoned), (1, 0));
    assert!(driver.nodes.sent.is_empty());
}

#[test]
fn a_job_that_no_longer_exists_releases_its_locks() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.run_until(|effect| matches!(effect, JobEffect::Commit(_)));
    let gone = || Fault::new(FaultCode::UnknownEntity, "job 1 does not exist");
    driver.step_machine(JobEvent::Committed(Err(gone())));
    let effects = driver.step_machine(JobEvent::Committed(Err(gone())));
    assert_eq!(effects, [JobEffect::Release, JobEffect::Ended]);
}

#[test]
fn a_failure_does_not_affect_other_jobs() {
    let mut driver = Driver::with_steps([create(0)]);
    let other = driver.log.submit(NewJob { ..new_job(1) });
    driver.nodes.fail_step("1.0.0");
    driver.run();
    assert_eq!(other, JobId(2));
    assert!(driver.log.state.unfinished.contains(&other));
}
