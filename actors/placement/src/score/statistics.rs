//! The score after adding an instance, computed incrementally as in Ganeti's `hail`.
//!
//! The result can differ from that of [`Balance`] in the last bit, and that bit breaks ties between
//! equally good node pairs.

use super::balance::Balance;
use super::metrics::{LANES, Lanes, METRICS, Penalties, RESERVED, measure_all, metric_values};
use crate::cluster::{Change, Cluster, Layout, to_f64};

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
        let (sums, variances) = balance.sums_and_variances();
        let n_nodes = to_f64(balance.rows.len() as i64);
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
            counts = counts.minus(Penalties::for_node(capacity, layout.load(node)));
            counts = counts.plus(Penalties::for_node(capacity, &load));
            let Some(row) = balance.row(node) else { continue };
            let old = &balance.rows[row];
            let new = measure_all(capacity, &load);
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
        let exclusion_delta =
            balance.exclusion_delta(cluster, None, change.placement.primary, demand);
        let exclusion_surplus = balance.exclusions.surplus() + exclusion_delta;
        let metrics =
            metric_values(counts, &variances.map(f64::sqrt), exclusion_surplus, sums[RESERVED]);
        let weighted = METRICS.iter().zip(metrics);
        weighted.fold(0.0, |sum, (metric, value)| sum + metric.weight * value)
    }
}
