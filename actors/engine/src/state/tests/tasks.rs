//! Tests of background tasks: their records, retries and problems, and the schedule of drills.

use gantry_model::config::backups::{BackupId, Repository, RepositoryChange};
use gantry_model::config::{DiskTemplate, Instance};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::opcodes::{JobStatus, NewJob, OpCode, OpRequest};
use gantry_model::params::PrivateParams;
use gantry_model::units::Timestamp;
use serde_json::{Value, json};

use super::sample::{Log, instance, instance_id, instance_name};
use crate::automation::backups::BackupScheduler;
use crate::state::{Command, JobFact};

/// Times in these tests are minutes since 1970.
const HOUR: u64 = 60;
const DAY: u64 = 24 * HOUR;

const BACKUP: &str = "OP_BACKUP_CREATE";
const PRUNE: &str = "OP_BACKUP_PRUNE";
const DRILL: &str = "OP_BACKUP_DRILL";

fn timestamp(minute: u64) -> Timestamp {
    Timestamp(minute * 60_000_000)
}

/// A cluster with daily backups at 01:00, and drills at 02:00.
fn cluster(n_instances: u8) -> Log {
    let name = "nas".parse().expect("a name");
    let mut repository = Repository::new(name, "/backups".into(), PrivateParams::default());
    repository.schedule = "01:00".parse().ok();
    repository.drills.schedule = "02:00".parse().ok();
    let mut log = Log::new();
    log.apply_config(vec![ConfigDelta::Repository(RepositoryChange::Set(Box::new(repository)))]);
    for number in 1..=n_instances {
        let new = Instance {
            disk_template: DiskTemplate::Diskless,
            disks: Vec::new(),
            ctime: timestamp(0),
            ..instance(number)
        };
        log.apply_config(vec![ConfigDelta::InstanceAdd(Box::new(new))]);
    }
    log
}

fn run(log: &mut Log, job: NewJob, status: JobStatus) {
    let is_backup = matches!(job.ops[0].op, OpCode::BackupCreate(_));
    let result = is_backup.then(|| json!(BackupId(log.now.0).to_string()));
    let job = log.submit(job);
    let fault = (status != JobStatus::Success)
        .then(|| Fault::new(FaultCode::EnvironmentError, format!("error {job}")));
    log.apply_facts(job, vec![JobFact::OpEnded { op_idx: 0, status, result, fault }]);
}

fn run_by_hand(log: &mut Log, op: &Value, status: JobStatus) {
    run(log, NewJob { ops: vec![OpRequest::from_ganeti(op).expect("an opcode")] }, status);
}

/// Polls once a minute, each time as a new master. Jobs with the opcode `op_id` end with `status`,
/// and the others succeed. Returns the times of the former.
fn poll(log: &mut Log, minutes: std::ops::Range<u64>, op_id: &str, status: JobStatus) -> Vec<u64> {
    let mut times = Vec::new();
    for minute in minutes {
        // Entries advance the clock of the log a little, so the next poll comes late in its minute.
        let effects =
            BackupScheduler::default().step(&log.state, Timestamp(timestamp(minute + 1).0 - 1));
        log.now = timestamp(minute);
        for job in effects.jobs {
            let is_watched = job.ops[0].op.op_id() == op_id;
            times.extend(is_watched.then_some(minute));
            run(log, job, if is_watched { status } else { JobStatus::Success });
        }
        for end in effects.ends {
            log.apply_config(vec![ConfigDelta::Repository(end)]);
        }
    }
    times
}

fn problems(log: &Log, minute: u64) -> Vec<String> {
    let problems = log.state.task_problems(timestamp(minute));
    problems.iter().map(|problem| problem.trouble.to_string()).collect()
}

#[test]
fn a_failed_backup_is_retried_with_growing_delays() {
    let times = poll(&mut cluster(1), 0..15 * HOUR, BACKUP, JobStatus::Error);
    assert_eq!(times, [60, 70, 90, 130, 210, 370, 610, 850]);
}

#[test]
fn a_failure_keeps_its_text_through_archiving_and_retries_until_a_success() {
    for (op_id, due) in [(BACKUP, HOUR), (PRUNE, HOUR), (DRILL, 2 * HOUR)] {
        let mut log = cluster(1);
        poll(&mut log, 0..due + 5, op_id, JobStatus::Error);
        let first = problems(&log, due + 5);
        assert_eq!(first.len(), 1, "{op_id}");
        let jobs = log.state.jobs.keys().copied().collect();
        log.apply(Command::Archive { term: log.term(), jobs });
        assert!(log.state.jobs.is_empty());
        assert_eq!(poll(&mut log, due + 5..due + 20, op_id, JobStatus::Error).len(), 1);
        assert_eq!(problems(&log, due + 20), first);
        assert_eq!(poll(&mut log, due + 20..4 * HOUR, op_id, JobStatus::Success).len(), 1);
        assert!(problems(&log, 4 * HOUR).is_empty());
    }
}

#[test]
fn a_canceled_backup_is_reported_but_not_retried() {
    let mut log = cluster(1);
    assert_eq!(poll(&mut log, 0..3 * HOUR, BACKUP, JobStatus::Canceled), [HOUR]);
    assert_eq!(problems(&log, 3 * HOUR).len(), 1);
}

#[test]
fn a_manual_backup_counts_only_if_it_is_really_made() {
    let mut log = cluster(1);
    let backup =
        |dry_run| json!({ "OP_ID": BACKUP, "instance_name": instance_name(1), "dry_run": dry_run });
    run_by_hand(&mut log, &backup(false), JobStatus::Error);
    assert!(problems(&log, 0).is_empty());
    poll(&mut log, 0..65, BACKUP, JobStatus::Error);
    run_by_hand(&mut log, &backup(true), JobStatus::Success);
    assert_eq!(problems(&log, 65).len(), 1);
    run_by_hand(&mut log, &backup(false), JobStatus::Success);
    assert!(problems(&log, 65).is_empty());
}

#[test]
fn tasks_that_never_end_become_overdue() {
    let mut log = cluster(1);
    poll(&mut log, 0..61, BACKUP, JobStatus::Success);
    let prune = BackupScheduler::default().step(&log.state, timestamp(61)).jobs.remove(0);
    log.submit(prune);
    let counts =
        [12 * HOUR, 14 * HOUR, DAY + 14 * HOUR, 3 * DAY].map(|at| problems(&log, at).len());
    assert_eq!(counts, [0, 1, 2, 3], "the prune, the next backup, and the drill");
    assert_eq!(problems(&log, 3 * DAY), problems(&log, 30 * DAY));
}

#[test]
fn a_forgotten_backup_is_no_longer_the_last_good_one() {
    let id = BackupId(timestamp(HOUR).0).to_string();
    for (field, value) in [("backups", json!([id])), ("instance_name", json!(instance_name(1)))] {
        let mut log = cluster(1);
        poll(&mut log, 0..65, BACKUP, JobStatus::Success);
        assert_eq!(log.state.task_successes(instance_id(1))[0].at, timestamp(HOUR));
        run_by_hand(&mut log, &json!({ "OP_ID": PRUNE, field: value }), JobStatus::Success);
        assert_eq!(log.state.task_successes(instance_id(1)), []);
    }
}

#[test]
fn records_are_removed_with_their_instance_or_repository() {
    let mut log = cluster(2);
    poll(&mut log, 0..65, BACKUP, JobStatus::Success);
    log.apply_config(vec![ConfigDelta::InstanceRemove { instance: instance_id(1) }]);
    assert_eq!(log.state.instance_tasks.len(), 1);
    let remove = RepositoryChange::Remove("nas".parse().expect("a name"));
    log.apply_config(vec![ConfigDelta::Repository(remove)]);
    assert_eq!(log.state.task_successes(instance_id(2)), []);
    assert!(log.state.repository_tasks.is_empty());
}

#[test]
fn each_instance_is_drilled_once_in_a_round_and_one_at_a_time() {
    let mut log = cluster(2);
    assert_eq!(poll(&mut log, 0..DAY + 2 * HOUR, DRILL, JobStatus::Success), [120, 121]);
    let due =
        |log: &Log| BackupScheduler::default().step(&log.state, timestamp(DAY + 2 * HOUR)).jobs;
    log.submit(due(&log).remove(0));
    assert!(due(&log).is_empty());
}

#[test]
fn a_drill_that_keeps_failing_waits_for_the_next_round() {
    let times = poll(&mut cluster(1), 0..DAY + 5 * HOUR, DRILL, JobStatus::Error);
    assert_eq!(times, [120, 130, 150, DAY + 120]);
}
