//! Tests with large requests and long queues. See "Cost" in the `locking` module.

use super::*;

const NODES: u64 = 20_000;

fn node_locks(range: std::ops::Range<u64>, mode: LockMode) -> Vec<(LockName, LockChange)> {
    let node = |number: u64| LockName {
        level: LockLevel::Node,
        member: LockMember::One(format!("{:08x}-0000-4000-8000-{number:012x}", number * 0x9e37)),
    };
    range.map(|number| (node(number), LockChange::Hold(mode))).collect()
}

fn acquire(job: u64, changes: Vec<(LockName, LockChange)>) -> LockEvent {
    LockEvent::Acquire { job: JobId(job), attempt: JobAttempt(1), priority: 0, changes }
}

fn granted_jobs(effects: &[LockEffect]) -> Vec<u64> {
    let jobs = effects.iter().filter_map(|effect| match effect {
        LockEffect::Granted { job, .. } => Some(job.0),
        LockEffect::Refused { .. } | LockEffect::Waiting { .. } => None,
    });
    jobs.collect()
}

// covers: L10 L71
#[test]
fn a_thousand_locks_are_granted_atomically_in_a_large_table() {
    let mut table = LockTable::default();
    for job in 0..NODES / 1_000 {
        let from = job * 1_000;
        let effects =
            table.step(acquire(job + 1, node_locks(from..from + 1_000, LockMode::Shared)));
        assert_eq!(granted_jobs(&effects), [job + 1]);
    }
    let last = NODES / 1_000 + 1;
    let fresh = node_locks(NODES..NODES + 1_000, LockMode::Exclusive);
    let effects = table.step(acquire(last, fresh));
    assert!(matches!(&effects[..], [LockEffect::Granted { held, .. }] if held.len() == 1_000));
    assert_eq!(table.rows().len() as u64, NODES + 1_000);
    for job in 1..=last {
        assert!(table.step(LockEvent::Release { job: JobId(job) }).is_empty());
    }
    assert_eq!(table, LockTable::default());
}

// covers: L18 L73
#[test]
fn a_long_queue_is_served_one_by_one_in_order() {
    let mut table = LockTable::default();
    let node = || node_locks(0..1, LockMode::Exclusive);
    let jobs = 2_000;
    for job in 1..=jobs {
        let effects = table.step(acquire(job, node()));
        assert_eq!(granted_jobs(&effects).len(), usize::from(job == 1));
    }
    for job in 1..jobs {
        assert_eq!(granted_jobs(&table.step(LockEvent::Release { job: JobId(job) })), [job + 1]);
    }
}
