//! Measures how long the lock table takes to grant and release a set of 1,000 locks.

use std::collections::BTreeMap;
use std::hint::black_box;

use anyhow::bail;
use gantry_engine::locking::{LockEffect, LockEvent, LockTable};
use gantry_model::ids::{JobAttempt, JobId};
use gantry_model::jobs::locks::{LockChange, LockLevel, LockMember, LockMode, LockName};

use crate::harness::{Budget, Figure, Options, time_us};

const SET_SIZE: u64 = 1_000;
/// Locks that other jobs hold in the second scenario.
const N_HELD: u64 = 20_000;
/// The job that is measured.
const JOB: JobId = JobId(1_000_000);

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let n_passes = options.passes(101);
    let mut figures = Vec::new();
    for (scenario, n_held) in [("in an empty table", 0), ("beside 20,000 held", N_HELD)] {
        let mut table = LockTable::default();
        for job in 0..n_held / SET_SIZE {
            ensure_granted(&table.step(acquire_event(JobId(job + 1), job * SET_SIZE)))?;
        }
        let mut grants = Vec::new();
        let mut releases = Vec::new();
        let mut maps = Vec::new();
        for _ in 0..n_passes {
            let event = acquire_event(JOB, n_held);
            let (us, effects) = time_us(|| table.step(event));
            ensure_granted(&effects)?;
            grants.push(us);
            drop(effects);
            let (us, effects) = time_us(|| table.step(LockEvent::Release { job: JOB }));
            if !effects.is_empty() {
                bail!("a release that nobody waits for was told to somebody");
            }
            releases.push(us);
            let names: Vec<LockName> = (n_held..n_held + SET_SIZE).map(lock_name).collect();
            let (us, map) = time_us(|| names.into_iter().map(|name| (name, JOB)).collect());
            drop(black_box::<BTreeMap<LockName, JobId>>(map));
            maps.push(us);
        }
        let peer = ("a BTreeMap of as many", maps.as_slice());
        figures.push(
            Figure::from_passes(format!("1,000 locks granted {scenario}"), "us", &grants, peer)
                .with_budget(Budget::Max(1_000.0)),
        );
        figures.push(Figure::from_passes(
            format!("and released {scenario}"),
            "us",
            &releases,
            peer,
        ));
    }
    Ok(figures)
}

fn lock_name(number: u64) -> LockName {
    // Scatter the names like real ids. Sequential names would favour an ordered map.
    let text = format!("{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    LockName { level: LockLevel::Node, member: LockMember::One(text) }
}

fn acquire_event(job: JobId, from: u64) -> LockEvent {
    let hold = LockChange::Hold(LockMode::Exclusive);
    let changes = (from..from + SET_SIZE).map(|number| (lock_name(number), hold)).collect();
    LockEvent::Acquire { job, attempt: JobAttempt(1), priority: 0, changes }
}

fn ensure_granted(effects: &[LockEffect]) -> anyhow::Result<()> {
    match effects {
        [LockEffect::Granted { held, .. }] if held.len() as u64 == SET_SIZE => Ok(()),
        other => bail!("the set was not granted at once: {} effects", other.len()),
    }
}
