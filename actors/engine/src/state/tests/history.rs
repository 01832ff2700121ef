//! Tests of job archiving and of the history's hash chain.

use gantry_model::ids::JobId;
use gantry_model::jobs::LogKind;
use gantry_model::opcodes::{Dependency, JobStatus};
use gantry_model::units::Timestamp;

use super::sample::{Log, began, new_job};
use crate::state::{
    Applied, Command, FINISHED_JOBS_MAX, HISTORY_RECORD_BYTES_MAX, HistoryEvent, HistoryHead,
    HistoryRecord, JobFact,
};

fn add_finished_job(log: &mut Log) -> JobId {
    let job = log.submit(new_job(1));
    log.apply(log.cancel_command(job));
    job
}

fn archive(log: &mut Log, jobs: &[JobId]) -> Applied {
    log.apply(Command::Archive { term: log.term(), jobs: jobs.to_vec() })
}

// covers: Q36 S226
#[test]
fn only_jobs_that_have_ended_are_archived() {
    let mut log = Log::new();
    let first = add_finished_job(&mut log);
    let open = log.submit(new_job(1));
    let second = add_finished_job(&mut log);
    let before = log.state.jobs[&second].clone();
    let answer = archive(&mut log, &[second, open, JobId(77), first, first]);
    assert_eq!(answer, Applied::Jobs(vec![second, first]));
    assert!(log.state.jobs.keys().eq([&open]));
    let records: Vec<&HistoryRecord> = log.emitted.iter().map(|emitted| &emitted.record).collect();
    // Record 0 is the configuration change that added the nodes.
    assert_eq!(records[1].job(), Some(before.as_ref()), "archived unchanged");
    assert_eq!((records[1].position, records[2].position), (1, 2));
    assert_eq!(records[2].revision, log.state.revision);
}

// covers: Q33
#[test]
fn dependency_of_an_unfinished_job_is_not_archived() {
    let mut log = Log::new();
    let first = add_finished_job(&mut log);
    let mut next = new_job(1);
    next.ops[0].common.depends = vec![Dependency::on_job(first, Vec::new())];
    let next = log.submit(next);
    assert_eq!(archive(&mut log, &[first]), Applied::Jobs(Vec::new()));
    log.apply(log.cancel_command(next));
    assert_eq!(archive(&mut log, &[first]), Applied::Jobs(vec![first]));
}

#[test]
fn history_head_covers_every_record() {
    let mut log = Log::new();
    for _ in 0..3 {
        let job = add_finished_job(&mut log);
        archive(&mut log, &[job]);
    }
    let chain = |change: fn(usize, &mut Vec<u8>)| {
        log.emitted.iter().enumerate().fold(HistoryHead::default(), |head, (i, emitted)| {
            let mut encoded = emitted.encoded.clone();
            change(i, &mut encoded);
            head.with_record(&encoded)
        })
    };
    assert_eq!(log.state.history, chain(|_, _| {}));
    assert_ne!(log.state.history, chain(|i, bytes| bytes[i] ^= u8::from(i == 1)));
    for emitted in &log.emitted {
        let decoded = HistoryRecord::decode(&emitted.encoded).expect("decodes");
        assert_eq!(decoded, emitted.record);
        assert_eq!(decoded.encode().expect("encodes"), emitted.encoded);
    }
}

#[test]
fn finished_jobs_beyond_the_limit_go_to_the_history() {
    let mut log = Log::new();
    for _ in 0..FINISHED_JOBS_MAX + 3 {
        add_finished_job(&mut log);
    }
    log.submit(new_job(1));
    assert_eq!(log.state.jobs.len() - log.state.unfinished.len(), FINISHED_JOBS_MAX);
    let archived: Vec<u64> =
        log.emitted.iter().filter_map(|emitted| emitted.record.job()).map(|job| job.id.0).collect();
    assert_eq!(archived, [1, 2, 3]);
    assert_eq!(log.state.history.count, log.emitted.len() as u64);
}

#[test]
fn a_job_that_is_too_large_loses_its_log_first() {
    let mut log = Log::new();
    let job = log.submit(new_job(1));
    log.apply_facts(job, vec![began(0)]);
    let line = |text| JobFact::log(0, Timestamp(9), LogKind::Info, text);
    for _ in 0..3 {
        log.apply_facts(job, vec![line("x".repeat(HISTORY_RECORD_BYTES_MAX / 2))]);
    }
    let status = JobStatus::Success;
    let result = Some("done".into());
    log.apply_facts(job, vec![JobFact::OpEnded { op_idx: 0, status, result, fault: None }]);
    archive(&mut log, &[job]);
    let emitted = log.emitted.last().expect("the job");
    assert!(emitted.encoded.len() < HISTORY_RECORD_BYTES_MAX);
    let HistoryEvent::Job { job, cut } = &emitted.record.event else { panic!("a job") };
    assert!(*cut && job.ops[0].log.is_empty());
    assert_eq!(job.ops[0].result, Some("done".into()));
}
