//! The results of simulation runs.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::FaultKind;

/// The result of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    pub seed: u64,
    /// The duration of the run, in virtual time.
    pub simulated_time: Duration,
    /// The number of injected faults, by kind.
    pub faults: BTreeMap<FaultKind, u64>,
    /// The number of killed actors, by kind.
    pub kills: BTreeMap<&'static str, u64>,
    /// The number of jobs that the cluster accepted.
    pub n_acknowledged_jobs: u64,
    /// The number of client submissions that were checked against the final state.
    pub n_checked_submissions: u64,
    /// The number of master terms.
    pub n_master_terms: u64,
    /// The number of guests that the signal of a direct switchover resumed.
    pub n_direct_switchovers: u64,
    /// Descriptions of the violations that were found.
    pub violations: Vec<String>,
    /// A digest of the network trace. Two runs of the same seed have the same digest.
    pub digest: [u8; 32],
}

/// The summed results of many runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub seeds: u64,
    /// The total virtual time.
    pub simulated_time: Duration,
    /// The number of injected faults, by kind.
    pub faults: BTreeMap<FaultKind, u64>,
    /// The number of killed actors, by kind.
    pub kills: BTreeMap<&'static str, u64>,
    /// The number of jobs that the clusters accepted.
    pub n_acknowledged_jobs: u64,
    /// The number of client submissions that were checked.
    pub n_checked_submissions: u64,
    /// The number of master terms.
    pub n_master_terms: u64,
    /// The number of guests that the signal of a direct switchover resumed.
    pub n_direct_switchovers: u64,
    /// The number of violations.
    pub n_violations: u64,
    /// The runs' digests, combined so that order does not matter. It depends only on the seeds and
    /// the program.
    pub digest: u64,
}

impl Totals {
    /// Adds a run.
    pub fn add(&mut self, run: &Outcome) {
        self.seeds += 1;
        self.simulated_time += run.simulated_time;
        self.n_acknowledged_jobs += run.n_acknowledged_jobs;
        self.n_checked_submissions += run.n_checked_submissions;
        self.n_master_terms += run.n_master_terms;
        self.n_direct_switchovers += run.n_direct_switchovers;
        self.n_violations += u64::try_from(run.violations.len()).unwrap_or(u64::MAX);
        let (first, _) = run.digest.split_first_chunk().expect("it is longer");
        self.digest ^= u64::from_be_bytes(*first);
        for (kind, times) in &run.faults {
            *self.faults.entry(*kind).or_default() += times;
        }
        for (kind, times) in &run.kills {
            *self.kills.entry(*kind).or_default() += times;
        }
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hours = self.simulated_time.as_secs_f64() / 3600.0;
        writeln!(f, "seeds: {}", self.seeds)?;
        writeln!(f, "simulated hours: {hours:.1}")?;
        writeln!(f, "faults:")?;
        for (kind, times) in &self.faults {
            writeln!(f, "  {:<20} {times}", kind.name())?;
        }
        writeln!(f, "actors killed:")?;
        for (kind, times) in &self.kills {
            writeln!(f, "  {kind:<20} {times}")?;
        }
        writeln!(f, "takeovers: {}", self.n_master_terms)?;
        writeln!(f, "direct switchovers: {}", self.n_direct_switchovers)?;
        writeln!(f, "jobs acknowledged: {}", self.n_acknowledged_jobs)?;
        writeln!(f, "histories: {}", self.n_checked_submissions)?;
        writeln!(f, "digest: {:016x}", self.digest)?;
        write!(f, "violations: {}", self.n_violations)
    }
}
