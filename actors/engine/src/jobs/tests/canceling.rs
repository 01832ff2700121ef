//! Tests of canceling a job and changing its priority in each phase.

use gantry_model::config::AdminState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobAttempt, JobId};
use gantry_model::jobs::locks::{LockChange, LockMode, LockName};
use gantry_model::jobs::steps::Step;
use gantry_model::opcodes::JobStatus;

use super::super::{CallEnd, JobEffect, JobEvent};
use super::driver::Driver;
use super::script::{OpScript, add, create, mark_unless_canceled, stop};
use crate::locking::{LockEffect, LockEvent};
use crate::state::Applied;
use crate::state::tests::sample::node_id;

fn statuses(driver: &Driver) -> Vec<JobStatus> {
    driver.record().ops.iter().map(|op| op.status).collect()
}

fn assert_refused(applied: Applied) {
    match applied {
        Applied::Refused(fault) => assert_eq!(fault.code, FaultCode::WrongState),
        other => panic!("not refused: {other:?}"),
    }
}

// covers: Q34 L61
#[test]
fn a_job_that_waits_for_locks_stops_waiting() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.lock_node();
    driver.run();
    assert!(driver.table.is_waiting(driver.job));
    assert_eq!(driver.cancel(), Applied::Done);
    assert!(!driver.table.is_waiting(driver.job) || driver.record().status().is_final());
    driver.run();
    assert_eq!(statuses(&driver), [JobStatus::Canceled]);
    assert!(!driver.table.is_waiting(driver.job), "the lock request is still queued");
    assert_eq!((driver.n_ended, driver.n_abandoned), (1, 0));
    driver.unlock_node();
    driver.check_ended();
    assert!(driver.nodes.sent.is_empty());
}

// covers: Q34
#[test]
fn a_canceled_job_shows_as_canceling() {
    let mut driver = Driver::new(vec![OpScript::new([]), OpScript::new([create(0)])]);
    driver.run_until(|effect| matches!(effect, JobEffect::Acquire { .. }));
    driver.step_machine(JobEvent::Cancel);
    let machine = driver.machine.as_ref().expect("placed");
    assert_eq!(machine.live_status(), JobStatus::Canceling);
}

#[test]
fn a_job_that_is_canceled_between_its_locks_and_its_first_effect_does_nothing() {
    for effect_name in ["DeclareFacts", "Gather", "Check"] {
        let mut driver = Driver::with_steps([create(0)]);
        let effect = driver.run_until(|effect| format!("{effect:?}").starts_with(effect_name));
        assert_eq!(driver.cancel(), Applied::Done, "before {effect_name}");
        driver.feed(match effect {
            JobEffect::DeclareFacts { .. } => JobEvent::FactsDeclared(Ok(Vec::new())),
            JobEffect::Gather(_) => JobEvent::Gathered(Default::default()),
            _ => JobEvent::Checked(Ok(crate::state::tests::sample::plan())),
        });
        driver.run();
        driver.check_ended();
        assert_eq!(statuses(&driver), [JobStatus::Canceled], "before {effect_name}");
        assert!(driver.nodes.sent.is_empty());
    }
}

#[test]
fn a_cancel_does_not_wait_for_facts() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.run_until(|effect| matches!(effect, JobEffect::Gather(_)));
    assert_eq!(driver.cancel(), Applied::Done);
    driver.run();
    driver.check_ended();
    assert_eq!(statuses(&driver), [JobStatus::Canceled]);
}

#[test]
fn a_cancel_committed_before_the_first_entry_wins() {
    let mut driver = Driver::with_steps([create(0)]);
    let facts = driver.run_until_commit(|_| true);
    assert_eq!(driver.cancel(), Applied::Done);
    let applied = driver.log.apply(driver.log.job_command(driver.job, facts));
    let Applied::Refused(fault) = applied else { panic!("taken: {applied:?}") };
    driver.feed(JobEvent::Committed(Err(fault)));
    driver.run();
    driver.check_ended();
    assert_eq!(statuses(&driver), [JobStatus::Canceled]);
    assert!(driver.nodes.sent.is_empty());
}

// covers: Q34
#[test]
fn an_opcode_that_has_begun_is_not_canceled() {
    let mut driver = Driver::with_steps([create(0), create(1)]);
    driver.run_until_call();
    assert_eq!(driver.cancel(), Applied::Done);
    driver.feed(JobEvent::CallEnded(CallEnd::Done(Default::default())));
    driver.run();
    driver.check_ended();
    assert_eq!(statuses(&driver), [JobStatus::Success]);
}

// covers: Q35
#[test]
fn a_running_job_finishes_its_opcode_and_skips_the_rest() {
    let ops = vec![OpScript::new([create(0)]), OpScript::new([create(1)])];
    let mut driver = Driver::new(ops);
    driver.run_until_call();
    assert_eq!(driver.cancel(), Applied::Done);
    driver.feed(JobEvent::CallEnded(CallEnd::Done(Default::default())));
    driver.run();
    driver.check_ended();
    assert_eq!(statuses(&driver), [JobStatus::Success, JobStatus::Canceled]);
}

/// Runs a job that marks an instance and then has these steps, up to its first call.
fn run_until_guest_stop(steps: &[Step]) -> Driver {
    let add_instance = Step { undo: None, ..add(1) };
    let mut driver = Driver::with_steps([&[add_instance, mark_unless_canceled(1)], steps].concat());
    driver.run_until_call();
    driver
}

fn fail_call_and_finish(driver: &mut Driver, code: FaultCode) {
    let fault = Fault::new(code, "the guest still runs");
    driver.feed(JobEvent::CallEnded(CallEnd::Failed(fault)));
    driver.run();
    driver.check_ended();
}

// covers: Q35
#[test]
fn a_cancel_aborts_a_guest_shutdown_and_reports_what_is_left() {
    for may_fail in [false, true] {
        let mut driver = run_until_guest_stop(&[stop(1).may_fail_if(may_fail), create(0)]);
        assert!(driver.record().awaits_guest());
        assert_eq!(driver.cancel(), Applied::Done);
        driver.run_until(|effect| matches!(effect, JobEffect::AbortGuestShutdown { .. }));
        fail_call_and_finish(&mut driver, FaultCode::Canceled);
        assert_eq!(statuses(&driver), [JobStatus::Canceled]);
        assert!(driver.nodes.disks.is_empty(), "the job continued");
        let left = driver.record().cancel_detail();
        assert_eq!(left.as_deref(), Some("stop instance 1: the guest still runs"));
    }
}

#[test]
fn a_cancel_rolls_back_a_step_that_a_failure_keeps() {
    let cases =
        [(FaultCode::Canceled, AdminState::Down), (FaultCode::EnvironmentError, AdminState::Up)];
    for (code, expected) in cases {
        let mut driver = run_until_guest_stop(&[stop(1)]);
        fail_call_and_finish(&mut driver, code);
        let instance = driver.log.state.instances.values().next().expect("it stays");
        assert_eq!(instance.admin_state, expected, "{code:?}");
    }
}

#[test]
fn a_new_leader_also_aborts_the_guest_shutdown() {
    let mut driver = run_until_guest_stop(&[stop(1)]);
    driver.log.apply(driver.log.cancel_command(driver.job));
    driver.crash();
    driver.run_until(|effect| matches!(effect, JobEffect::Call { .. }));
    driver.run_until(|effect| matches!(effect, JobEffect::AbortGuestShutdown { .. }));
}

#[test]
fn the_log_rejects_the_start_of_an_opcode_after_a_cancel() {
    let mut driver = Driver::new(vec![OpScript::new([create(0)]), OpScript::new([create(1)])]);
    let facts = driver
        .run_until_commit(|fact| matches!(fact, crate::state::JobFact::OpBegan { op_idx: 1, .. }));
    // The cancel is committed before the entry, and the actor knows of neither yet.
    assert_eq!(driver.log.apply(driver.log.cancel_command(driver.job)), Applied::Done);
    let applied = driver.log.apply(driver.log.job_command(driver.job, facts));
    let Applied::Refused(fault) = applied else { panic!("taken: {applied:?}") };
    assert_eq!(fault.code, FaultCode::Canceled);
    driver.feed(JobEvent::Committed(Err(fault)));
    driver.run();
    driver.check_ended();
    assert_eq!(statuses(&driver), [JobStatus::Success, JobStatus::Canceled]);
    assert_eq!((driver.n_ended, driver.n_abandoned), (1, 0));
    assert!(driver.nodes.sent.iter().all(|step| step.op_idx == 0));
}

// covers: Q35
#[test]
fn a_cancel_racing_with_the_start_stops_the_job_before_its_next_opcode() {
    let ops = vec![OpScript::new([create(0)]), OpScript::new([create(1)]), OpScript::new([])];
    let mut driver = Driver::new(ops);
    driver.run_until_call();
    driver.feed(JobEvent::Cancel);
    driver.feed(JobEvent::CallEnded(CallEnd::Done(Default::default())));
    driver.run();
    driver.check_ended();
    let success = JobStatus::Success;
    let canceled = JobStatus::Canceled;
    assert_eq!(statuses(&driver), [success, canceled, canceled]);
    assert!(driver.nodes.sent.is_empty(), "another opcode began, or the first was rolled back");
}

// covers: Q35
#[test]
fn a_job_that_waits_for_the_locks_of_its_second_opcode_is_canceled_there() {
    let mut driver = Driver::new(vec![OpScript::new([create(0)]), OpScript::new([create(1)])]);
    driver.run_until(|effect| matches!(effect, JobEffect::DeclareLocks { op_idx: 1, stage: 0 }));
    driver.lock_node();
    let changes = vec![(LockName::node(node_id(2)), LockChange::Hold(LockMode::Exclusive))];
    driver.feed(JobEvent::LocksDeclared(Ok(super::super::LockStage { changes, last: true })));
    driver.run();
    assert!(driver.table.is_waiting(driver.job));
    assert_eq!(driver.cancel(), Applied::Done);
    driver.run();
    driver.unlock_node();
    driver.check_ended();
    assert_eq!(statuses(&driver), [JobStatus::Success, JobStatus::Canceled]);
}

#[test]
fn a_cancel_outlives_the_leader() {
    let mut driver = Driver::new(vec![OpScript::new([create(0)]), OpScript::new([create(1)])]);
    driver.run_until(|effect| matches!(effect, JobEffect::DeclareLocks { op_idx: 1, stage: 0 }));
    // The cancel is committed, but the job has not been told.
    driver.log.apply(driver.log.cancel_command(driver.job));
    driver.crash();
    driver.run();
    driver.check_ended();
    assert_eq!(statuses(&driver), [JobStatus::Success, JobStatus::Canceled]);
    assert_eq!(driver.nodes.disks, [0].into());
}

#[test]
fn a_job_that_has_ended_cannot_be_canceled() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.run();
    assert_refused(driver.cancel());
}

// covers: Q31 L63
#[test]
fn lowering_the_priority_lets_other_jobs_overtake() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.lock_node();
    driver.run();
    let other = JobId(500);
    let changes = vec![(LockName::node(node_id(2)), LockChange::Hold(LockMode::Exclusive))];
    let attempt = JobAttempt(1);
    let request = LockEvent::Acquire { job: other, attempt, priority: 0, changes };
    assert!(matches!(driver.table.step(request)[..], [LockEffect::Waiting { .. }]));
    driver.log.apply(driver.log.priority_command(driver.job, 10));
    driver.feed(JobEvent::Priority(10));
    driver.run();
    driver.unlock_node();
    assert!(driver.table.is_waiting(driver.job), "the job was not overtaken");
    assert!(!driver.table.is_waiting(other));
}

// covers: Q31
#[test]
fn opcodes_that_have_begun_keep_their_priority() {
    let mut driver = Driver::new(vec![OpScript::new([create(0)]), OpScript::new([create(1)])]);
    driver.run_until_call();
    assert_eq!(driver.log.apply(driver.log.priority_command(driver.job, -10)), Applied::Done);
    driver.feed(JobEvent::Priority(-10));
    driver.feed(JobEvent::CallEnded(CallEnd::Done(Default::default())));
    let priorities: Vec<i8> = driver.record().ops.iter().map(|op| op.priority()).collect();
    assert_eq!(priorities, [0, -10]);
    let acquire = driver.run_until(|effect| matches!(effect, JobEffect::Acquire { .. }));
    assert!(matches!(acquire, JobEffect::Acquire { priority: -10, .. }), "{acquire:?}");
}

#[test]
fn a_priority_change_survives_a_takeover() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.log.apply(driver.log.priority_command(driver.job, -5));
    driver.crash();
    let acquire = driver.run_until(|effect| matches!(effect, JobEffect::Acquire { .. }));
    assert!(matches!(acquire, JobEffect::Acquire { priority: -5, .. }), "{acquire:?}");
}

#[test]
fn the_priority_of_a_job_without_pending_opcodes_cannot_be_changed() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.run_until_call();
    assert_refused(driver.log.apply(driver.log.priority_command(driver.job, -5)));
    assert_eq!(driver.record().ops[0].priority, None);
}

/// Kills a job during its first call, which then succeeds.
fn kill_during_first_call(steps: [Step; 2]) -> Driver {
    let mut driver = Driver::with_steps(steps);
    driver.run_until_call();
    assert_eq!(driver.step_machine(JobEvent::Kill), [], "the call is not left behind");
    driver.feed(JobEvent::CallEnded(CallEnd::Done(Default::default())));
    driver.run();
    driver.check_ended();
    driver
}

#[test]
fn a_killed_job_is_rolled_back_after_its_current_call() {
    let driver = kill_during_first_call([create(0), create(1)]);
    assert_eq!(statuses(&driver), [JobStatus::Error]);
    let sent: Vec<String> = driver.nodes.sent.iter().map(ToString::to_string).collect();
    assert_eq!(sent, ["1.0.0u"], "only the undo of the first step is sent");
}

#[test]
fn a_kill_does_not_stop_an_opcode_at_or_after_its_point_of_no_return() {
    for steps in [[create(0).settles(), create(1)], [create(0), create(1).settles()]] {
        assert_eq!(statuses(&kill_during_first_call(steps)), [JobStatus::Success]);
    }
}

#[test]
fn a_kill_does_not_stop_an_opcode_after_a_step_without_an_undo() {
    let steps = [Step { undo: None, ..create(0) }, create(1)];
    assert_eq!(statuses(&kill_during_first_call(steps)), [JobStatus::Success]);
}
