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

fn stale() -> Fault {
    Fault::new(FaultCode::StaleToken, "an old reign")
}

#[test]
fn a_check_that_refuses_ends_the_job_without_a_trace() {
    let mut driver = Driver::new(vec![OpScript::refused("no room")]);
    driver.run();
    driver.check_ended();
    assert_eq!(driver.outcome().ops, [(JobStatus::Error, None, Some("no room".into()))]);
    assert!(driver.said().is_empty() && driver.record().ops[0].exec.is_none());
}

#[test]
fn a_unit_that_cannot_go_on_unwinds() {
    let mut driver = Driver::of([create(0)]);
    driver.run_until(|effect| matches!(effect, JobEffect::Decide { .. }));
    let fault = Fault::new(FaultCode::InternalError, "the plan cannot be read");
    driver.feed(JobEvent::Next(Err(fault)));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().status(), JobStatus::Error);
}

#[test]
fn locks_that_are_refused_end_the_job() {
    let mut driver = Driver::of([create(0)]);
    driver.run_until(|effect| matches!(effect, JobEffect::Acquire { .. }));
    let fault = Fault::new(FaultCode::WrongState, "upgrade contended").retry_later();
    driver.feed(JobEvent::Locks(Err(fault.clone())));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().ops[0].fault, Some(fault));
}

#[test]
fn a_change_that_the_log_refuses_unwinds_what_was_before_it() {
    let mut driver = Driver::of([create(0), add(1), create(1), mark(1, 99), create(2)]);
    driver.run();
    driver.check_ended();
    assert_eq!(driver.world.effects(Direction::Act), ["1.0.0", "1.0.2"]);
    assert_eq!(driver.world.effects(Direction::Undo), ["1.0.2u", "1.0.0u"]);
    assert!(driver.log.state.instances.is_empty());
    let fault = driver.record().ops[0].fault.clone().expect("failed");
    assert!(fault.message.ends_with("retry the operation") && fault.retryable, "{fault:?}");
    assert_eq!(driver.n_abandoned, 0);
    assert!(driver.said().contains(&"did 1.0.2".to_owned()), "a line is lost");
}

#[test]
fn a_first_change_that_the_log_refuses_ends_the_job() {
    let mut driver = Driver::of([mark(1, 1)]);
    driver.run();
    driver.check_ended();
    assert_eq!((driver.record().status(), driver.n_abandoned), (JobStatus::Error, 0));
    assert!(driver.record().ops[0].exec.is_some(), "it had its locks");
}

#[test]
fn a_call_whose_beginning_the_log_refuses_is_not_sent() {
    let mut driver = Driver::of([create(0), create(1)]);
    driver.run_until_call();
    driver.run_until_begun_refused("too large");
    driver.run();
    driver.check_ended();
    assert_eq!(driver.n_abandoned, 0);
    assert_eq!(driver.world.effects(Direction::Undo), ["1.0.0u"]);
    assert!(!driver.world.sent.iter().any(|step| step.seq == 1));
}

impl Driver {
    /// Completes the open call and makes the log reject the start of the next step.
    fn run_until_begun_refused(&mut self, text: &str) {
        self.feed(JobEvent::CallEnded(CallEnd::Done(Default::default())));
        let begins = |fact: &crate::state::JobFact| {
            matches!(fact, crate::state::JobFact::StepBegan { seq: 1, .. })
        };
        self.run_until_commit(begins);
        self.feed(JobEvent::Committed(Err(Fault::new(FaultCode::WrongInput, text))));
    }
}

#[test]
fn a_unit_that_goes_on_for_ever_is_stopped_and_unwound() {
    let steps = [create(0)].into_iter().chain((0..STEPS_MAX).map(|_| wait()));
    let mut driver = Driver::of(steps);
    driver.run();
    driver.check_ended();
    assert_eq!(driver.n_abandoned, 0);
    assert_eq!(driver.record().status(), JobStatus::Error);
    assert_eq!(driver.world.effects(Direction::Undo), ["1.0.0u"]);
}

#[test]
fn an_answer_that_the_log_refuses_fails_the_opcode() {
    let mut driver = Driver::of([create(0)]);
    driver.run_until_commit(|fact| matches!(fact, crate::state::JobFact::OpEnded { .. }));
    driver.feed(JobEvent::Committed(Err(Fault::new(FaultCode::WrongInput, "too large"))));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.outcome().ops, [(JobStatus::Error, None, Some("too large".into()))]);
    assert!(driver.world.disks.is_empty(), "not taken back");
}

#[test]
fn a_node_that_says_more_than_the_log_takes_does_not_hold_its_job() {
    let long = || "x".repeat(ENTRY_BYTES_MAX);
    let ends = [
        StepResult::Done(CallOutcome::with_notes(vec![long()])),
        StepResult::Done(CallOutcome { warnings: vec![long()], ..CallOutcome::default() }),
        StepResult::Failed(Fault::new(FaultCode::EnvironmentError, long())),
    ];
    for (end, undo) in ends.iter().flat_map(|end| [(end, "1.0.1"), (end, "1.0.0u")]) {
        let mut driver = Driver::of([create(0), create(1), create(2)]);
        driver.entry_bytes_max = ENTRY_BYTES_MAX;
        driver.world.fails("1.0.2");
        driver.world.ends(undo, end.clone());
        driver.run();
        driver.check_ended();
        assert_eq!(driver.n_abandoned, 0);
    }
}

#[test]
fn a_plan_that_the_log_does_not_take_fails_the_opcode() {
    let mut driver = Driver::of([create(0)]);
    driver.entry_bytes_max = ENTRY_BYTES_MAX;
    driver.run_until(|effect| matches!(effect, JobEffect::Check { .. }));
    let plan = PlanRecord { plan: vec![0; ENTRY_BYTES_MAX], ..plan() };
    driver.feed(JobEvent::Checked(Ok(plan)));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.n_abandoned, 0);
    assert!(driver.world.sent.is_empty());
    let fault = driver.record().ops[0].fault.clone().expect("failed");
    assert_eq!(fault.message, "the entry is too large");
}

#[test]
fn a_refused_record_of_taking_back_ends_the_opcode() {
    let mut driver = Driver::of([create(0), create(1)]);
    driver.world.fails("1.0.1");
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
fn a_node_that_claims_to_follow_another_master_does_not_hold_its_job() {
    for step in ["1.0.1", "1.0.0u"] {
        let mut driver = Driver::of([create(0), create(1), create(2)]);
        driver.world.fails("1.0.2");
        driver.world.contests(step);
        driver.run();
        driver.check_ended();
        assert_eq!(driver.n_abandoned, 1, "the log was asked once who is right");
        assert_eq!(driver.record().status(), JobStatus::Error);
    }
}

#[test]
fn a_call_without_an_answer_is_given_up_when_somebody_wants_to_do_without_the_node() {
    let mut driver = Driver::of([create(0), create(1)]);
    driver.run_until_call();
    let fault = Fault::new(FaultCode::OutcomeUnknown, "no answer");
    driver.feed(JobEvent::CallEnded(CallEnd::GivenUp(fault)));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.world.effects(Direction::Undo), ["1.0.0u"], "it may have had its effect");
}

/// The node restarted, and the repeated call found no actor there.
#[test]
fn what_a_node_may_have_settled_before_it_was_given_up_stays() {
    let mut driver = Driver::of([create(0), Step { settles: true, ..create(1) }]);
    driver.run_until_call();
    driver.feed(JobEvent::CallEnded(CallEnd::Done(CallOutcome::default())));
    driver.run_until_call();
    let fault = Fault::new(FaultCode::NotDelivered, "no such actor");
    driver.feed(JobEvent::CallEnded(CallEnd::GivenUp(fault)));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.world.effects(Direction::Undo), [""; 0]);
}

/// The machine was powered off after the call had been sent once.
#[test]
fn what_a_node_may_have_settled_before_it_went_off_stays() {
    let settled = Step { settles: true, ..create(1) };
    let mut driver = Driver::of([create(0), settled]);
    driver.run_until_call();
    driver.feed(JobEvent::CallEnded(CallEnd::Done(CallOutcome::default())));
    driver.run_until_call();
    let fault = |code| Fault::new(code, "no answer");
    driver.feed(JobEvent::CallEnded(CallEnd::Unknown(fault(FaultCode::OutcomeUnknown))));
    driver.run_until_call();
    driver.feed(JobEvent::CallEnded(CallEnd::Off(fault(FaultCode::NotDelivered))));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.world.effects(Direction::Undo), [""; 0]);
}

#[test]
fn only_who_needs_the_answer_waits_for_a_node_that_has_had_its_time() {
    for may_fail in [true, false] {
        let mut driver = Driver::of([Step { may_fail, ..write(0) }]);
        driver.run_until_call();
        let fault = Fault::new(FaultCode::OutcomeUnknown, "no answer");
        driver.feed(JobEvent::CallEnded(CallEnd::Late(fault)));
        driver.run();
        driver.check_ended();
        assert_eq!(driver.world.sent.len(), usize::from(!may_fail), "asked again");
    }
}

#[test]
fn a_placement_that_is_not_the_present_one_touches_nothing_more() {
    let mut driver = Driver::of([create(0)]);
    let commit = |effect: &JobEffect| matches!(effect, JobEffect::Commit(_));
    driver.run_until(commit);
    let effects = driver.effects_of(JobEvent::Committed(Err(stale())));
    assert_eq!(effects, [JobEffect::Abandon(stale())]);
    for late in [JobEvent::Committed(Ok(())), JobEvent::Cancel, JobEvent::Start] {
        assert_eq!(driver.effects_of(late), []);
    }
}

#[test]
fn a_node_that_knows_a_later_reign_ends_the_placement() {
    let mut driver = Driver::of([create(0)]);
    driver.run_until_call();
    let effects = driver.effects_of(JobEvent::CallEnded(CallEnd::Failed(stale())));
    assert_eq!(effects, [JobEffect::Abandon(stale())]);

    let mut driver = Driver::of([create(0)]);
    driver.run_until_call();
    driver.crash();
    driver.run_until(|effect| matches!(effect, JobEffect::Install { .. }));
    let effects = driver.effects_of(JobEvent::Installed(Err(stale())));
    assert_eq!(effects, [JobEffect::Abandon(stale())]);
}

#[test]
fn a_job_that_is_placed_anew_while_its_old_actor_lives_is_done_once() {
    let mut driver = Driver::of([create(0), create(1)]);
    driver.run_until_call();
    // Place the job again, so that the log rejects the old actor's entries.
    driver.log.apply(Command::Place { reign: driver.log.reign(), job: driver.job });
    driver.feed(JobEvent::CallEnded(CallEnd::Done(Default::default())));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.n_abandoned, 1);
    assert_eq!(driver.world.effects(Direction::Act), ["1.0.0", "1.0.1"]);
    assert_eq!(driver.record().status(), JobStatus::Success);
}

#[test]
fn a_job_that_ended_behind_its_back_gives_up_its_locks() {
    let mut driver = Driver::of([create(0)]);
    driver.run_until(|effect| matches!(effect, JobEffect::Gather(_)));
    driver.log.apply(driver.log.cancel_command(driver.job));
    assert!(!driver.table.is_empty());
    driver.feed(JobEvent::Gathered(Default::default()));
    driver.run();
    driver.check_ended();
    assert_eq!((driver.n_ended, driver.n_abandoned), (1, 0));
    assert!(driver.world.sent.is_empty());
}

#[test]
fn a_job_that_was_forgotten_gives_up_its_locks() {
    let mut driver = Driver::of([create(0)]);
    driver.run_until(|effect| matches!(effect, JobEffect::Commit(_)));
    let gone = || Fault::new(FaultCode::UnknownEntity, "job 1 does not exist");
    driver.effects_of(JobEvent::Committed(Err(gone())));
    let effects = driver.effects_of(JobEvent::Committed(Err(gone())));
    assert_eq!(effects, [JobEffect::Release, JobEffect::Ended]);
}

#[test]
fn jobs_beside_it_are_not_touched() {
    let mut driver = Driver::of([create(0)]);
    let other = driver.log.submit(NewJob { ..new_job(1) });
    driver.world.fails("1.0.0");
    driver.run();
    assert_eq!(other, JobId(2));
    assert!(driver.log.state.unfinished.contains(&other));
}
