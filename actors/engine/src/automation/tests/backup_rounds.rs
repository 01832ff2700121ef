//! Tests of when scheduled backup rounds start.

use gantry_model::config::backups::{Repository, RepositoryChange};
use gantry_model::config::{DiskTemplate, Instance};
use gantry_model::deltas::ConfigDelta;
use gantry_model::opcodes::{JobStatus, OpCode};
use gantry_model::params::PrivateParams;
use gantry_model::schedule::ScheduleError;
use gantry_model::units::Timestamp;
use serde_json::json;

use crate::automation::backups::BackupScheduler;
use crate::state::JobFact;
use crate::state::tests::sample::{Log, instance};

/// Times in these tests are minutes since 1970.
const HOUR: u64 = 60;
const DAY: u64 = 24 * HOUR;

/// 2026-03-29 00:00 UTC. An hour later, Berlin's clocks jump from 02:00 to 03:00.
const SPRING: u64 = 20_541 * DAY;

/// 2026-10-25 00:00 UTC. An hour later, Berlin's clocks go back from 03:00 to 02:00.
const AUTUMN: u64 = 20_751 * DAY;

fn timestamp(minute: u64) -> Timestamp {
    Timestamp(minute * 60_000_000)
}

/// A cluster with one instance and a schedule for 02:30 in `time_zone`, which was set at `since`.
fn cluster(time_zone: &str, since: u64) -> Log {
    let name = "nas".parse().expect("a name");
    let repository = Repository {
        schedule: Some("30 2 * * *".parse().expect("valid")),
        time_zone: serde_json::from_value(json!(time_zone)).expect("any text"),
        done_until: timestamp(since),
        ..Repository::new(name, "/backups".into(), PrivateParams::default())
    };
    let web1 = Instance { disk_template: DiskTemplate::Diskless, disks: Vec::new(), ..instance(1) };
    let mut log = Log::new();
    log.apply_config(vec![
        ConfigDelta::InstanceAdd(Box::new(web1)),
        ConfigDelta::Repository(RepositoryChange::Set(Box::new(repository))),
    ]);
    log
}

/// Polls once and lets all jobs succeed. Returns whether one of them was a backup.
fn poll(scheduler: &mut BackupScheduler, log: &mut Log, minute: u64) -> bool {
    let effects = scheduler.step(&log.state, timestamp(minute));
    assert!(effects.new_errors.is_empty());
    let mut has_backed_up = false;
    for job in effects.jobs {
        has_backed_up |= matches!(job.ops[0].op, OpCode::BackupCreate(_));
        let id = log.submit(job);
        let status = JobStatus::Success;
        log.apply_facts(
            id,
            vec![JobFact::OpEnded { op_idx: 0, status, result: None, fault: None }],
        );
    }
    for end in effects.ends {
        log.apply_config(vec![ConfigDelta::Repository(end)]);
    }
    has_backed_up
}

/// Polls once a minute, and returns the times of the backups.
fn backup_times(log: &mut Log, minutes: impl Iterator<Item = u64>) -> Vec<u64> {
    let mut scheduler = BackupScheduler::default();
    minutes.filter(|minute| poll(&mut scheduler, log, *minute)).collect()
}

#[test]
fn a_round_in_the_skipped_hour_runs_once_after_the_gap() {
    let mut log = cluster("Europe/Berlin", SPRING);
    let times = backup_times(&mut log, SPRING..SPRING + DAY + HOUR);
    assert_eq!(times, [SPRING + HOUR, SPRING + DAY + 30]);
}

#[test]
fn a_round_in_the_repeated_hour_runs_once() {
    let mut log = cluster("Europe/Berlin", AUTUMN);
    let times = backup_times(&mut log, AUTUMN..AUTUMN + DAY + 2 * HOUR);
    assert_eq!(times, [AUTUMN + 30, AUTUMN + DAY + HOUR + 30]);
}

#[test]
fn rounds_that_were_missed_without_a_master_are_made_up_once() {
    let mut log = cluster("Europe/Berlin", AUTUMN - 5 * DAY);
    // The master returns when it is 02:10 for the second time.
    let back = AUTUMN + HOUR + 10;
    assert_eq!(backup_times(&mut log, back..AUTUMN + DAY), [back]);
}

#[test]
fn a_new_master_does_not_repeat_a_round() {
    let mut log = cluster("Europe/Berlin", AUTUMN);
    let mut times = Vec::new();
    // Every poll is the first of a master, so one takes over at each stage of the round.
    for minute in AUTUMN..AUTUMN + 3 * HOUR {
        times.extend(backup_times(&mut log, minute..=minute));
    }
    assert_eq!(times, [AUTUMN + 30]);
    // The clock of the last master is behind, and passes the time of the round again.
    assert!(backup_times(&mut log, AUTUMN..AUTUMN + 3 * HOUR).is_empty());
}

#[test]
fn a_new_schedule_waits_for_its_next_time() {
    let since = SPRING + 2 * HOUR + 31;
    let mut log = cluster("UTC", since);
    assert_eq!(backup_times(&mut log, since..since + DAY), [SPRING + DAY + 2 * HOUR + 30]);
}

#[test]
fn an_unknown_time_zone_is_applied_but_reported_once_and_starts_no_round() {
    let log = cluster("Mars/Olympus", SPRING);
    let now = timestamp(SPRING + 2 * DAY);
    let mut scheduler = BackupScheduler::default();
    let first = scheduler.step(&log.state, now);
    assert!(first.jobs.is_empty() && first.ends.is_empty());
    let errors: Vec<_> = first.new_errors.into_values().collect();
    assert!(matches!(errors[..], [ScheduleError::TimeZone(_)]), "{errors:?}");
    assert!(scheduler.step(&log.state, now).new_errors.is_empty());
}

#[test]
fn the_round_of_a_copy_copies_and_prunes_and_backs_nothing_up() {
    let mut log = cluster("UTC", SPRING);
    let mut copy = Repository::clone(log.state.repositories.values().next().expect("one"));
    copy.copy_of = Some("main".parse().expect("a name"));
    log.apply_config(vec![ConfigDelta::Repository(RepositoryChange::Set(Box::new(copy)))]);
    assert!(backup_times(&mut log, SPRING..SPRING + DAY).is_empty());
    let ops: Vec<_> = log.state.jobs.values().map(|job| &job.ops[0].input.op).collect();
    assert!(matches!(ops[..], [OpCode::BackupCopy(_), OpCode::BackupPrune(_)]), "{ops:?}");
}

#[test]
fn a_round_skips_the_guests_of_a_qualification_but_not_their_clones() {
    let mut log = cluster("UTC", SPRING);
    for (number, name) in [(2, "qualify-000000ab-1"), (3, "qualify-000000ab-1-copy")] {
        let guest = Instance {
            name: name.parse().expect("a name"),
            tags: vec!["gantry:qualify:000000ab".into()],
            disk_template: DiskTemplate::Diskless,
            disks: Vec::new(),
            ..instance(number)
        };
        log.apply_config(vec![ConfigDelta::InstanceAdd(Box::new(guest))]);
    }
    let repository = log.state.repositories.values().next().expect("one");
    assert_eq!(log.state.count_covered(repository), 2);
}
