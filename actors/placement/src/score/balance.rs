//! The exact score of a set of nodes.

use super::exclusions::ExclusionCounts;
use super::metrics::{
    LANES, Lanes, METRICS, N_METRICS, Penalties, RESERVED, measure_all, metric_values,
};
use crate::cluster::{Change, Cluster, Demand, Layout, to_f64};
use crate::index::{InstanceIdx, NodeIdx};

/// The row number of a node that is not scored.
const UNSCORED_ROW: u32 = u32::MAX;

/// The row number of an offline node.
const OFFLINE_ROW: u32 = u32::MAX - 1;

/// The data behind the exact score of a set of nodes, usually a node group.
///
/// Sums are computed in node order, as in Ganeti's htools. Another order would change the last
/// digit, which breaks ties between equally good moves.
#[derive(Clone, Debug)]
pub struct Balance {
    /// The measurements of each online node.
    pub(super) rows: Vec<Lanes>,
    row_of: Vec<u32>,
    pub(super) counts: Penalties,
    pub(super) exclusions: ExclusionCounts,
    /// Whether some lanes duplicate others, so that only the first lanes of each half are needed.
    pub(super) needs_only_first_lanes: bool,
}

impl Balance {
    /// Measures `nodes`, which must be in index order.
    #[must_use]
    pub fn new(cluster: &Cluster, layout: &Layout, nodes: &[NodeIdx]) -> Self {
        let mut balance = Self {
            rows: Vec::with_capacity(nodes.len()),
            row_of: vec![UNSCORED_ROW; layout.loads.len()],
            counts: Penalties::default(),
            exclusions: ExclusionCounts::default(),
            needs_only_first_lanes: cluster.needs_only_first_lanes(),
        };
        for &node in nodes {
            let capacity = cluster.capacity(node);
            let load = layout.load(node);
            balance.counts = balance.counts.plus(Penalties::for_node(capacity, load));
            balance.row_of[node.index()] = OFFLINE_ROW;
            if !capacity.is_offline {
                balance.row_of[node.index()] = NodeIdx::new(balance.rows.len()).0;
                balance.rows.push(measure_all(capacity, load));
            }
            for instance in layout.primaries(node) {
                balance.exclusions.add(capacity, cluster.demand(instance));
            }
        }
        balance
    }

    /// The row of a node, or `None` if the node is offline or not scored.
    pub(super) fn row(&self, node: NodeIdx) -> Option<usize> {
        let row = self.row_of[node.index()];
        (row < OFFLINE_ROW).then_some(row as usize)
    }

    /// The measurements of a node, or `None` if the node is offline or not scored.
    #[inline]
    pub(super) fn lanes(&self, node: NodeIdx) -> Option<&Lanes> {
        self.rows.get(self.row_of[node.index()] as usize)
    }

    /// Whether only the first lanes of each half are needed.
    pub(crate) fn needs_only_first_lanes(&self) -> bool {
        self.needs_only_first_lanes
    }

    /// Whether a node is one of the scored nodes.
    pub(super) fn scores_node(&self, node: NodeIdx) -> bool {
        self.row_of[node.index()] != UNSCORED_ROW
    }

    /// The change in `location_exclusion_score` if an instance's primary node changes.
    pub(crate) fn exclusion_delta(
        &self,
        cluster: &Cluster,
        from: Option<NodeIdx>,
        to: NodeIdx,
        demand: &Demand,
    ) -> i64 {
        if demand.exclusion_tags.is_empty() {
            return 0;
        }
        let is_scored = |node: &NodeIdx| self.scores_node(*node);
        let from = from.filter(is_scored);
        let to = Some(to).filter(is_scored);
        let capacity = |node| cluster.capacity(node);
        self.exclusions.surplus_delta(from.map(capacity), to.map(capacity), demand)
    }

    /// Sums and variances over the online nodes.
    pub(super) fn sums_and_variances(&self) -> (Lanes, Lanes) {
        let mut sums = [0.0; LANES];
        let mut squares = [0.0; LANES];
        for row in &self.rows {
            for (sum, value) in sums.iter_mut().zip(row) {
                *sum += value;
            }
        }
        let n = to_f64(self.rows.len() as i64);
        let means = sums.map(|sum| sum / n);
        for row in &self.rows {
            for ((square, value), mean) in squares.iter_mut().zip(row).zip(means) {
                let difference = value - mean;
                *square += difference * difference;
            }
        }
        (sums, squares.map(|square| square / n))
    }

    /// The value of each of the [`METRICS`], or all zeros if no node is online.
    #[must_use]
    pub fn metrics(&self) -> [f64; N_METRICS] {
        if self.rows.is_empty() {
            return [0.0; N_METRICS];
        }
        let (sums, variances) = self.sums_and_variances();
        let deviations = variances.map(f64::sqrt);
        metric_values(self.counts, &deviations, self.exclusions.surplus(), sums[RESERVED])
    }

    /// The weighted sum of the metrics. Lower is better.
    #[must_use]
    pub fn score(&self) -> f64 {
        let weighted = METRICS.iter().zip(self.metrics());
        weighted.fold(0.0, |sum, (metric, value)| sum + metric.weight * value)
    }

    /// The score that `change` would lead to. `self` is the same afterwards.
    #[must_use]
    pub fn score_after(&mut self, cluster: &Cluster, layout: &Layout, change: &Change) -> f64 {
        let old_counts = self.counts;
        let mut rows = [(0, [0.0; LANES]); 4];
        for ((node, load), saved) in change.loads().zip(&mut rows) {
            if !self.scores_node(node) {
                continue;
            }
            let capacity = cluster.capacity(node);
            let counts = Penalties::for_node(capacity, layout.load(node));
            self.counts = self.counts.minus(counts).plus(Penalties::for_node(capacity, &load));
            if let Some(row) = self.row(node) {
                *saved = (row, self.rows[row]);
                self.rows[row] = measure_all(capacity, &load);
            }
        }
        let from =
            layout.placements.get(change.instance.index()).map(|placement| placement.primary);
        let demand = cluster.demand(change.instance);
        let surplus = self.exclusion_delta(cluster, from, change.placement.primary, demand);
        let score = self.score_with(surplus);
        for ((node, _), (row, lanes)) in change.loads().zip(rows) {
            if self.row(node).is_some() {
                self.rows[row] = lanes;
            }
        }
        self.counts = old_counts;
        score
    }

    fn score_with(&self, surplus_change: i64) -> f64 {
        if self.rows.is_empty() {
            return 0.0;
        }
        let (sums, variances) = self.sums_and_variances();
        let surplus = self.exclusions.surplus() + surplus_change;
        let metrics =
            metric_values(self.counts, &variances.map(f64::sqrt), surplus, sums[RESERVED]);
        let weighted = METRICS.iter().zip(metrics);
        weighted.fold(0.0, |sum, (metric, value)| sum + metric.weight * value)
    }

    /// Applies a change. Call this before the change is applied to `layout`.
    pub fn apply(&mut self, cluster: &Cluster, layout: &Layout, change: &Change) {
        for (node, load) in change.loads() {
            if !self.scores_node(node) {
                continue;
            }
            let capacity = cluster.capacity(node);
            let counts = Penalties::for_node(capacity, layout.load(node));
            self.counts = self.counts.minus(counts).plus(Penalties::for_node(capacity, &load));
            if let Some(row) = self.row(node) {
                self.rows[row] = measure_all(capacity, &load);
            }
        }
        self.move_exclusions(cluster, layout, change.instance, change.placement.primary);
    }

    fn move_exclusions(
        &mut self,
        cluster: &Cluster,
        layout: &Layout,
        instance: InstanceIdx,
        to: NodeIdx,
    ) {
        let demand = cluster.demand(instance);
        if let Some(placement) = layout.placements.get(instance.index())
            && self.scores_node(placement.primary)
        {
            self.exclusions.remove(cluster.capacity(placement.primary), demand);
        }
        if self.scores_node(to) {
            self.exclusions.add(cluster.capacity(to), demand);
        }
    }
}
