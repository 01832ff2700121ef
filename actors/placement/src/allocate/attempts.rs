//! The results of trying placements for an instance.

use std::fmt;

use crate::cluster::{Change, Cluster};
use crate::failure::FailMode;
use crate::numbers::format_fixed;

/// The number of failed placements per [`FailMode`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FailCounts([usize; FailMode::ALL.len()]);

impl FailCounts {
    pub(crate) fn add(&mut self, reason: FailMode, n: usize) {
        self.0[reason as usize] += n;
    }

    fn merge(&mut self, other: Self) {
        for (sum, count) in self.0.iter_mut().zip(other.0) {
            *sum += count;
        }
    }

    /// All reasons with their counts, zeros included.
    pub fn iter(&self) -> impl Iterator<Item = (FailMode, usize)> + '_ {
        FailMode::ALL.into_iter().zip(self.0)
    }

    /// The number of failures with this reason.
    #[must_use]
    pub fn count(&self, reason: FailMode) -> usize {
        self.0[reason as usize]
    }

    /// The number of failures with any reason.
    #[must_use]
    pub fn total(&self) -> usize {
        self.0.iter().sum()
    }
}

impl fmt::Display for FailCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut comma = "";
        for (reason, n) in self.iter().filter(|(_, n)| *n > 0) {
            write!(f, "{comma}{reason}: {n}")?;
            comma = ", ";
        }
        Ok(())
    }
}

/// A value by which placements are compared. Lower is better.
pub trait Metric: PartialOrd + Clone {
    /// Formats the value for `hail`'s output.
    fn to_text(&self) -> String;
}

impl Metric for f64 {
    fn to_text(&self) -> String {
        format_fixed(*self, 8)
    }
}

/// A feasible placement and its metric.
#[derive(Clone, Debug)]
pub struct Solution<M> {
    /// The placement and the resulting node loads.
    pub change: Change,
    /// The rating of the placement. Lower is better.
    pub metric: M,
}

/// The result of trying placements for one instance.
#[derive(Clone, Debug)]
pub struct Attempts<M> {
    /// The infeasible placements, counted by reason.
    pub failures: FailCounts,
    /// The number of feasible placements.
    pub n_solutions: usize,
    /// The best feasible placement.
    pub best: Option<Solution<M>>,
}

impl<M> Default for Attempts<M> {
    fn default() -> Self {
        Self { failures: FailCounts::default(), n_solutions: 0, best: None }
    }
}

impl<M: Metric> Attempts<M> {
    /// Merges the results of later attempts. On a tie, the later solution wins.
    pub(crate) fn merge(&mut self, later: Self) {
        self.failures.merge(later.failures);
        self.n_solutions += later.n_solutions;
        let is_better = match (&self.best, &later.best) {
            (_, None) => false,
            (None, Some(_)) => true,
            (Some(old), Some(new)) => {
                old.metric.partial_cmp(&new.metric) != Some(std::cmp::Ordering::Less)
            }
        };
        if is_better {
            self.best = later.best;
        }
    }

    /// Summarizes the result in `hail`'s wording, which scripts parse.
    #[must_use]
    pub fn describe(&self, cluster: &Cluster) -> String {
        let Self { failures, n_solutions: n_found, best } = self;
        let n_failed = failures.total();
        let Some(Solution { change, metric }) = best else {
            let reasons =
                if n_failed == 0 { "unknown reasons".to_owned() } else { failures.to_string() };
            return format!("No valid allocation solutions, failure reasons: {reasons}");
        };
        let name = |node| cluster.description.node(node).name.as_str();
        let nodes: Vec<&str> = change.placement.nodes().map(name).collect();
        format!(
            "score: {}, successes {n_found}, failures {n_failed} ({failures}) for node(s) {}",
            metric.to_text(),
            nodes.join("/")
        )
    }
}

/// Picks the best acceptable candidate and counts the better ones as N+1 failures.
///
/// `candidates` holds estimated scores, in the order in which the candidates were tried. On a tie,
/// the later candidate wins.
pub(super) fn choose_best<T: Copy>(
    candidates: &[(f64, T)],
    score_exactly: impl Fn(T) -> Solution<f64>,
    mut is_acceptable: impl FnMut(&Change) -> bool,
) -> Attempts<f64> {
    let n_candidates = candidates.len();
    let lowest = candidates.iter().map(|(score, _)| *score).fold(f64::INFINITY, f64::min);
    let margin = lowest + crate::score::TOLERANCE * lowest.abs().max(1.0);
    let mut attempts = Attempts::default();
    let mut n_rejected = 0;
    // Usually one of the best candidates is acceptable, so the rest need no exact score.
    for is_near in [true, false] {
        let group = candidates.iter().filter(|(score, _)| (*score <= margin) == is_near);
        let mut group: Vec<Solution<f64>> =
            group.map(|(_, candidate)| score_exactly(*candidate)).collect();
        group.reverse();
        group.sort_by(|a, b| a.metric.total_cmp(&b.metric));
        for solution in group {
            if is_acceptable(&solution.change) {
                attempts.best = Some(solution);
                attempts.n_solutions = n_candidates - n_rejected;
                attempts.failures.add(FailMode::N1, n_rejected);
                return attempts;
            }
            n_rejected += 1;
        }
    }
    attempts.failures.add(FailMode::N1, n_rejected);
    attempts
}
