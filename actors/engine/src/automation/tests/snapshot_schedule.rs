//! Tests of scheduled snapshots: what is taken and removed, and which failures are reported.

use gantry_model::config::{AdminState, Instance, Snapshot, SnapshotState};
use gantry_model::deltas::ConfigDelta;
use gantry_model::ids::SnapshotUuid;
use gantry_model::opcodes::{JobStatus, OpCode};
use gantry_model::units::Timestamp;
use uuid::Uuid;

use crate::state::JobFact;
use crate::state::tests::sample::{Log, instance};

const MINUTE: u64 = 60_000_000;
const HOUR: u64 = 60 * MINUTE;

fn scheduled(hour: u64) -> Snapshot {
    Snapshot {
        uuid: SnapshotUuid(Uuid::from_u128(hour.into())),
        name: Snapshot::scheduled_name(Timestamp(hour * HOUR)),
        ctime: Timestamp(hour * HOUR),
        disks: Vec::new(),
        state: SnapshotState::Ready,
        capture: None,
        cloud_init_id: None,
        is_scheduled: true,
        memory_on: None,
        missing_on: Default::default(),
    }
}

/// An instance that should run and keeps two hourly snapshots.
fn hourly(number: u8, snapshots: Vec<Snapshot>) -> Instance {
    let mut hourly = Instance { admin_state: AdminState::Up, snapshots, ..instance(number) };
    hourly.mtime = Timestamp(5 * HOUR);
    hourly.settings.set("snapshot_schedule", "0 * * * *").expect("valid");
    hourly.settings.set("snapshot_keep", "last=2").expect("valid");
    hourly
}

/// A cluster with these instances, at 05:00.
fn cluster(instances: Vec<Instance>) -> Log {
    let mut log = Log::new();
    log.now = Timestamp(5 * HOUR);
    let add = |instance| ConfigDelta::InstanceAdd(Box::new(instance));
    log.apply_config(instances.into_iter().map(add).collect());
    log
}

fn due(log: &Log) -> Vec<String> {
    let mut due = Vec::new();
    for job in log.state.scheduled_snapshot_jobs(log.now) {
        due.push(match &job.ops[0].op {
            OpCode::InstanceTakeSnapshot(op) if op.scheduled => {
                format!("take {}", op.snapshot_name.as_deref().expect("named"))
            }
            OpCode::InstanceRemoveSnapshot(op) => format!("remove {}", op.snapshot_name),
            other => panic!("unexpected: {other:?}"),
        });
    }
    due
}

fn fail_next_job(log: &mut Log) {
    let job = log.state.scheduled_snapshot_jobs(log.now).remove(0);
    let job = log.submit(job);
    assert!(due(log).is_empty(), "its job has not ended");
    let status = JobStatus::Error;
    log.apply_facts(job, vec![JobFact::OpEnded { op_idx: 0, status, result: None, fault: None }]);
}

fn problems(log: &Log) -> Vec<String> {
    let problems = log.state.snapshot_schedule_problems(log.now);
    problems.into_iter().map(|problem| problem.trouble.to_string()).collect()
}

#[test]
fn only_the_latest_due_snapshot_is_taken_and_only_once() {
    assert_eq!(due(&cluster(vec![hourly(1, vec![scheduled(1)])])), ["take auto-19700101-0500Z"]);
    assert!(due(&cluster(vec![hourly(1, vec![scheduled(5)])])).is_empty());
}

#[test]
fn a_stopped_instance_is_left_alone() {
    let stopped = Instance { admin_state: AdminState::Down, ..hourly(1, Vec::new()) };
    assert!(due(&cluster(vec![stopped])).is_empty());
}

#[test]
fn a_manual_snapshot_is_neither_removed_nor_counted() {
    let manual = |hour| Snapshot { is_scheduled: false, ..scheduled(hour) };
    let within_limit = vec![manual(1), scheduled(2), manual(3), scheduled(5)];
    assert!(due(&cluster(vec![hourly(1, within_limit)])).is_empty());
    let one_too_many = vec![manual(1), scheduled(2), scheduled(3), scheduled(5)];
    assert_eq!(due(&cluster(vec![hourly(1, one_too_many)])), ["remove auto-19700101-0200Z"]);
}

#[test]
fn a_failure_is_reported_and_retried_later() {
    let mut log = cluster(vec![hourly(1, Vec::new())]);
    assert!(problems(&log).is_empty());
    fail_next_job(&mut log);
    assert!(problems(&log)[0].starts_with("has been failing since"));
    assert!(due(&log).is_empty());
    log.now.0 += 11 * MINUTE;
    assert_eq!(due(&log), ["take auto-19700101-0500Z"]);
}

#[test]
fn a_snapshot_that_cannot_be_removed_does_not_prevent_new_ones() {
    let mut log = cluster(vec![hourly(1, vec![scheduled(1), scheduled(2), scheduled(3)])]);
    fail_next_job(&mut log);
    assert_eq!(due(&log), ["take auto-19700101-0500Z"]);
}

#[test]
fn a_snapshot_that_never_gets_a_job_is_reported() {
    let mut log = cluster(vec![hourly(1, vec![scheduled(5)])]);
    log.now.0 += 2 * HOUR;
    assert_eq!(problems(&log), ["was due at 1970-01-01 06:00:00 UTC and has not finished"]);
}

#[test]
fn a_node_takes_only_a_few_snapshots_at_once() {
    let log = cluster((1..=3).map(|number| hourly(number, Vec::new())).collect());
    assert_eq!(due(&log).len(), 2);
}
