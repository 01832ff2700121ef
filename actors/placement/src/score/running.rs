//! Incremental score updates in constant time, without accumulating rounding errors.

use super::Balance;
use super::estimator::{Moments, ScoreEstimator};
use super::metrics::{
    DISTINCT_LANES_PER_HALF, FIRST_GUEST_LANE, LANES, LANES_PER_HALF, Lanes, measure_all,
};
use crate::cluster::{Change, Cluster, Layout, to_f64};

/// A sum that tracks its rounding error (Knuth's two-sum), so that adding and later subtracting a
/// value leaves no residue.
#[derive(Clone, Copy, Debug, Default)]
struct CompensatedSum {
    high: f64,
    low: f64,
}

impl CompensatedSum {
    fn add(&mut self, value: f64) {
        let sum = self.high + value;
        let part = sum - self.high;
        self.low += (self.high - (sum - part)) + (value - part);
        self.high = sum;
    }

    fn value(self) -> f64 {
        self.high + self.low
    }
}

/// A [`Balance`] whose means and variances are updated incrementally.
#[derive(Clone, Debug)]
pub(crate) struct RunningScore {
    pub(crate) balance: Balance,
    /// The initial means. Distances from them are small, which limits rounding in their squares.
    centre: Lanes,
    sums: [CompensatedSum; LANES],
    squares: [CompensatedSum; LANES],
    moments: Moments,
}

impl RunningScore {
    pub(crate) fn new(balance: Balance) -> Self {
        let n_nodes = to_f64(balance.rows.len() as i64);
        let (sums, variances) = balance.sums_and_variances();
        let centre = sums.map(|sum| sum / n_nodes);
        let mut running = Self {
            centre,
            sums: [CompensatedSum::default(); LANES],
            squares: [CompensatedSum::default(); LANES],
            moments: Moments { means: centre, variances, slopes: Lanes::default() },
            balance,
        };
        for row in 0..running.balance.rows.len() {
            let lanes = running.balance.rows[row];
            running.accumulate(&lanes, 1.0);
        }
        running.refresh();
        running
    }

    fn accumulate(&mut self, row: &Lanes, sign: f64) {
        for lane in self.lanes() {
            let distance = row[lane] - self.centre[lane];
            self.sums[lane].add(sign * distance);
            self.squares[lane].add(sign * (distance * distance));
        }
    }

    /// The lanes that do not duplicate other lanes.
    fn lanes(&self) -> impl Iterator<Item = usize> + use<> {
        let n = if self.balance.needs_only_first_lanes {
            DISTINCT_LANES_PER_HALF
        } else {
            LANES_PER_HALF
        };
        (0..n).chain(FIRST_GUEST_LANE..FIRST_GUEST_LANE + n)
    }

    fn refresh(&mut self) {
        let share = 1.0 / to_f64(self.balance.rows.len() as i64);
        for lane in self.lanes() {
            let mean = self.sums[lane].value() * share;
            let variance = self.squares[lane].value() * share - mean * mean;
            self.moments.means[lane] = self.centre[lane] + mean;
            self.moments.variances[lane] = variance.max(0.0);
        }
        self.moments.update_slopes(&self.balance);
    }

    pub(crate) fn estimator(&self) -> ScoreEstimator<'_> {
        ScoreEstimator::new(&self.balance, &self.moments)
    }

    /// Applies a change. Call this before the change is applied to `layout`.
    pub(crate) fn apply(&mut self, cluster: &Cluster, layout: &Layout, change: &Change) {
        for (node, load) in change.loads() {
            if let Some(row) = self.balance.row(node) {
                let old = self.balance.rows[row];
                self.accumulate(&old, -1.0);
                self.accumulate(&measure_all(cluster.capacity(node), &load), 1.0);
            }
        }
        self.balance.apply(cluster, layout, change);
        self.refresh();
    }
}
