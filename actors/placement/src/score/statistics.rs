//! The score after adding an instance, computed incrementally as in Ganeti's `hail`.
//!
//! The result can differ from that of [`Balance`] in the last bit, and that bit breaks ties between
//! equally good node pairs.

use super::balance::Balance;
use super::metrics::{Counts, LANES, Lanes, METRICS, RESERVED, lanes_of, values};
use crate::cluster::{Change, Cluster, Layout, fraction};

/// The sums behind a score.
#[derive(Clone, Debug)]
pub(crate) struct Statistics<'a> {
    balance: &'a Balance,
    n_nodes: f64,
    sums: Lanes,
    variances: Lanes,
}

impl<'a> Statistics<'a> {
    pub(crate) fn new(balance: &'a Balance) -> Self {
        let (sums, variances) = balance.spread();
        let n_nodes = fraction(balance.rows.len() as i64);
        Self { balance, n_nodes, sums, variances }
    }

    /// The score after `change`, which adds a new instance.
    pub(crate) fn score_after(&self, cluster: &Cluster, layout: &Layout, change: &Change) -> f64 {
        let Self { balance, n_nodes: n, .. } = self;
        if balance.rows.is_empty() {
            return 0.0;
        }
        let mut sums = self.sums;
        let mut variances = self.variances;
        let mut counts = balance.counts;
        for (node, load) in change.loads() {
            let capacity = cluster.capacity(node);
            counts = counts.minus(Counts::of(capacity, layout.load(node)));
            counts = counts.plus(Counts::of(capacity, &load));
            let Some(row) = balance.row(node) else { continue };
            let old = &balance.rows[row];
            let new = lanes_of(capacity, &load);
            for lane in 0..LANES {
                let x = old[lane];
                let y = new[lane];
                let difference = y - x;
                let squares = y * y - x * x;
                let change =
                    (n * squares - 2.0 * sums[lane] * difference) - difference * difference;
                sums[lane] += difference;
                variances[lane] = (variances[lane] + change / (n * n)).max(0.0);
            }
        }
        let demand = cluster.demand(change.instance);
        let exclusion_delta = balance.new_pairs(cluster, None, change.place.primary, demand);
        let exclusion_surplus = balance.pairs.surplus() + exclusion_delta;
        let metrics = values(counts, &variances.map(f64::sqrt), exclusion_surplus, sums[RESERVED]);
        let weighted = METRICS.iter().zip(metrics);
        weighted.fold(0.0, |sum, (metric, value)| sum + metric.weight * value)
    }
}
