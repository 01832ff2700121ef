//! Tests of the normal path of a job: success, dry runs and multiple opcodes.

use gantry_model::jobs::steps::Direction;
use gantry_model::opcodes::{JobStatus, OpCommon};

use super::super::JobEffect;
use super::driver::Driver;
use super::script::{OpScript, add, create, mark, write};
use crate::state::JobFact;
use crate::state::tests::sample::instance_name;

#[test]
fn a_job_runs_its_steps_in_order_and_returns_its_result() {
    let mut driver = Driver::new(vec![OpScript::every_kind()]);
    driver.run();
    driver.check_ended();
    assert_eq!(
        driver.nodes.executed_steps(Direction::Forward),
        ["1.0.0", "1.0.1", "1.0.2", "1.0.6"]
    );
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), [""; 0]);
    let outcome = driver.outcome();
    assert_eq!(outcome.ops, [(JobStatus::Success, Some("answer".into()), None)]);
    assert!(driver.log.state.instance_by_name(&instance_name(1)).is_some());
    assert_eq!((driver.n_ended, driver.n_abandoned), (1, 0));
    assert_eq!(driver.delays_ms, [7], "only the wait step sleeps");
}

#[test]
fn step_and_node_messages_are_logged_once() {
    let mut driver = Driver::with_steps([create(0), write(0)]);
    driver.run();
    assert_eq!(driver.log_lines(), ["* create disk 0", "did 1.0.0", "* write disk 0", "did 1.0.1"]);
}

// covers: Q20
#[test]
fn the_status_changes_from_waiting_to_running() {
    let mut driver = Driver::with_steps([create(0)]);
    driver.lock_node();
    driver.run();
    assert_eq!(driver.statuses, [JobStatus::Waiting]);
    driver.unlock_node();
    driver.run();
    assert_eq!(driver.statuses[1..], [JobStatus::Running]);
    assert_eq!(driver.record().status(), JobStatus::Success);
}

#[test]
fn locks_are_committed_with_the_first_step_and_released_with_the_last() {
    let mut driver = Driver::with_steps([create(0)]);
    let first = driver.run_until_commit(|_| true);
    assert!(matches!(&first[0], JobFact::Locks(held) if held.len() == 2));
    assert!(matches!(&first[1], JobFact::OpBegan { .. }));
    assert!(matches!(first.last(), Some(JobFact::StepBegan { seq: 0, .. })));
    let mut driver = Driver::with_steps([create(0)]);
    let last = driver.run_until_commit(|fact| matches!(fact, JobFact::OpEnded { .. }));
    assert_eq!(last.last(), Some(&JobFact::Locks(Vec::new())));
    assert!(!driver.table.is_empty(), "locks were released before the commit");
}

// covers: Q4
#[test]
fn a_dry_run_stops_after_the_check() {
    let common = OpCommon { dry_run: true, ..OpCommon::default() };
    let mut driver = Driver::new(vec![OpScript { common, ..OpScript::every_kind() }]);
    driver.run();
    driver.check_ended();
    assert!(driver.nodes.sent.is_empty());
    assert!(driver.log.state.instances.is_empty());
    assert_eq!(driver.outcome().ops, [(JobStatus::Success, None, None)]);
}

#[test]
fn a_dry_run_reports_a_failed_check() {
    let common = OpCommon { dry_run: true, ..OpCommon::default() };
    let mut driver = Driver::new(vec![OpScript { common, ..OpScript::failing_check("no") }]);
    driver.run();
    driver.check_ended();
    assert_eq!(driver.outcome().ops, [(JobStatus::Error, None, Some("no".into()))]);
}

#[test]
fn an_opcode_without_steps_returns_its_result() {
    let mut driver = Driver::with_steps([]);
    driver.run();
    driver.check_ended();
    assert_eq!(driver.outcome().ops, [(JobStatus::Success, Some("answer".into()), None)]);
}

// covers: Q8
#[test]
fn locks_are_dropped_between_opcodes() {
    let mut driver = Driver::new(vec![OpScript::new([create(0)]), OpScript::new([create(1)])]);
    driver.run_until(|effect| matches!(effect, JobEffect::DeclareLocks { op_idx: 1, stage: 0 }));
    assert!(driver.table.is_empty(), "the table: {:?}", driver.table.rows());
    assert!(driver.log.state.locks.is_empty());
    assert_eq!(driver.record().status(), JobStatus::Queued, "between two opcodes");
}

#[test]
fn opcodes_run_in_order() {
    let ops = vec![
        OpScript::new([create(0), add(1)]),
        OpScript::new([mark(1, 1)]),
        OpScript::new([create(1)]),
    ];
    let mut driver = Driver::new(ops);
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().status(), JobStatus::Success);
    assert_eq!(driver.nodes.executed_steps(Direction::Forward), ["1.0.0", "1.2.0"]);
}

// covers: Q21
#[test]
fn a_failed_opcode_fails_later_opcodes_and_keeps_earlier_results() {
    let ops = vec![
        OpScript::new([create(0)]),
        OpScript::new([create(1), create(2)]),
        OpScript::new([create(3)]),
    ];
    let mut driver = Driver::new(ops);
    driver.nodes.fail_step("1.1.1");
    driver.run();
    driver.check_ended();
    let statuses: Vec<_> = driver.record().ops.iter().map(|op| op.status).collect();
    assert_eq!(statuses, [JobStatus::Success, JobStatus::Error, JobStatus::Error]);
    assert_eq!(driver.nodes.executed_steps(Direction::Undo), ["1.1.1u", "1.1.0u"]);
    assert_eq!(driver.nodes.disks, [0].into());
}
