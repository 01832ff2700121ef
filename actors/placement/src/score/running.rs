//! Incremental score updates in constant time, without accumulating rounding errors.

use super::Balance;
use super::metrics::{ALL, GUESTS, LANES, Lanes, PLAIN, lanes_of};
use super::outlook::{Moments, Outlook};
use crate::cluster::{Change, Cluster, Layout, fraction};

/// A sum that tracks its rounding error (Knuth's two-sum), so that adding and later subtracting a
/// value leaves no residue.
#[derive(Clone, Copy, Debug, Default)]
struct Sum {
    high: f64,
    low: f64,
}

impl Sum {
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
pub(crate) struct Running {
    pub(crate) balance: Balance,
    /// The initial means. Distances from them are small, which limits rounding in their squares.
    centre: Lanes,
    sums: [Sum; LANES],
    squares: [Sum; LANES],
    moments: Moments,
}

impl Running {
    pub(crate) fn new(balance: Balance) -> Self {
        let n_nodes = fraction(balance.rows.len() as i64);
        let (sums, variances) = balance.spread();
        let centre = sums.map(|sum| sum / n_nodes);
        let mut running = Self {
            centre,
            sums: [Sum::default(); LANES],
            squares: [Sum::default(); LANES],
            moments: Moments { means: centre, variances, slopes: Lanes::default() },
            balance,
        };
        for row in 0..running.balance.rows.len() {
            let lanes = running.balance.rows[row];
            running.count(&lanes, 1.0);
        }
        running.refresh();
        running
    }

    fn count(&mut self, row: &Lanes, sign: f64) {
        for lane in self.lanes() {
            let distance = row[lane] - self.centre[lane];
            self.sums[lane].add(sign * distance);
            self.squares[lane].add(sign * (distance * distance));
        }
    }

    /// The lanes that do not duplicate other lanes.
    fn lanes(&self) -> impl Iterator<Item = usize> + use<> {
        let n = if self.balance.is_plain { PLAIN } else { ALL };
        (0..n).chain(GUESTS..GUESTS + n)
    }

    fn refresh(&mut self) {
        let share = 1.0 / fraction(self.balance.rows.len() as i64);
        for lane in self.lanes() {
            let mean = self.sums[lane].value() * share;
            let variance = self.squares[lane].value() * share - mean * mean;
            self.moments.means[lane] = self.centre[lane] + mean;
            self.moments.variances[lane] = variance.max(0.0);
        }
        self.moments.slope(&self.balance);
    }

    pub(crate) fn outlook(&self) -> Outlook<'_> {
        Outlook::new(&self.balance, &self.moments)
    }

    /// Applies a change. Call this before the change is applied to `layout`.
    pub(crate) fn follow(&mut self, cluster: &Cluster, layout: &Layout, change: &Change) {
        for (node, load) in change.loads() {
            if let Some(row) = self.balance.row(node) {
                let old = self.balance.rows[row];
                self.count(&old, -1.0);
                self.count(&lanes_of(cluster.capacity(node), &load), 1.0);
            }
        }
        self.balance.follow(cluster, layout, change);
        self.refresh();
    }
}
