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
    pub simulated: Duration,
    /// The number of injected faults, by kind.
    pub faults: BTreeMap<FaultKind, u64>,
    /// The number of jobs that the cluster accepted.
    pub acknowledged: u64,
    /// The number of client submissions that were checked against the final state.
    pub histories: u64,
    /// The number of master terms.
    pub takeovers: u64,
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
    pub simulated: Duration,
    /// The number of injected faults, by kind.
    pub faults: BTreeMap<FaultKind, u64>,
    /// The number of jobs that the clusters accepted.
    pub acknowledged: u64,
    /// The number of client submissions that were checked.
    pub histories: u64,
    /// The number of master terms.
    pub takeovers: u64,
    /// The number of violations.
    pub violations: u64,
    /// The runs' digests, combined so that order does not matter. It depends only on the seeds and
    /// the program.
    pub digest: u64,
}

impl Totals {
    /// Adds a run.
    pub fn add(&mut self, run: &Outcome) {
        self.seeds += 1;
        self.simulated += run.simulated;
        self.acknowledged += run.acknowledged;
        self.histories += run.histories;
        self.takeovers += run.takeovers;
        self.violations += u64::try_from(run.violations.len()).unwrap_or(u64::MAX);
        let (first, _) = run.digest.split_first_chunk().expect("it is longer");
        self.digest ^= u64::from_be_bytes(*first);
        for (kind, times) in &run.faults {
            *self.faults.entry(*kind).or_default() += times;
        }
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hours = self.simulated.as_secs_f64() / 3600.0;
        writeln!(f, "seeds: {}", self.seeds)?;
        writeln!(f, "simulated hours: {hours:.1}")?;
        writeln!(f, "faults:")?;
        for (kind, times) in &self.faults {
            writeln!(f, "  {:<20} {times}", kind.name())?;
        }
        writeln!(f, "takeovers: {}", self.takeovers)?;
        writeln!(f, "jobs acknowledged: {}", self.acknowledged)?;
        writeln!(f, "histories: {}", self.histories)?;
        writeln!(f, "digest: {:016x}", self.digest)?;
        write!(f, "violations: {}", self.violations)
    }
}
