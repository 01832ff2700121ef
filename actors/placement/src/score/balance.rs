//! The exact score of some nodes.

use super::metrics::{Counts, LANES, Lanes, METRICS, N_METRICS, RESERVED, lanes_of, values};
use super::pairs::Pairs;
use crate::cluster::{Change, Cluster, Demand, Layout, fraction};
use crate::index::{InstanceIdx, NodeIdx};

/// In place of a row: the node is none of those that are looked at.
const OUTSIDE: u32 = u32::MAX;

/// In place of a row: the node is offline.
const OFFLINE: u32 = u32::MAX - 1;

/// How some nodes of a cluster are balanced, usually those of a group.
///
/// Sums are made in the order of the nodes, as Ganeti's tools do: another order gives another last
/// digit, and that decides between moves that are equally good.
#[derive(Clone, Debug)]
pub struct Balance {
    /// What is measured of each online node.
    pub(super) rows: Vec<Lanes>,
    row_of: Vec<u32>,
    pub(super) counts: Counts,
    pub(super) pairs: Pairs,
    /// Whether some of what is measured is the same for all nodes as something else.
    pub(super) is_plain: bool,
}

impl Balance {
    /// Measures nodes, which are in their order.
    #[must_use]
    pub fn new(cluster: &Cluster, layout: &Layout, nodes: &[NodeIdx]) -> Self {
        let mut balance = Self {
            rows: Vec::with_capacity(nodes.len()),
            row_of: vec![OUTSIDE; layout.loads.len()],
            counts: Counts::default(),
            pairs: Pairs::default(),
            is_plain: cluster.is_plain(),
        };
        for &node in nodes {
            let capacity = cluster.capacity(node);
            let load = layout.load(node);
            balance.counts = balance.counts.plus(Counts::of(capacity, load));
            balance.row_of[node.at()] = OFFLINE;
            if !capacity.is_offline {
                balance.row_of[node.at()] = NodeIdx::of(balance.rows.len()).0;
                balance.rows.push(lanes_of(capacity, load));
            }
            for instance in layout.primaries(node) {
                balance.pairs.add(capacity, cluster.demand(instance));
            }
        }
        balance
    }

    /// The row of an online node that is looked at.
    pub(super) fn row(&self, node: NodeIdx) -> Option<usize> {
        let row = self.row_of[node.at()];
        (row < OFFLINE).then_some(row as usize)
    }

    /// What is measured of an online node that is looked at.
    #[inline]
    pub(super) fn lanes(&self, node: NodeIdx) -> Option<&Lanes> {
        self.rows.get(self.row_of[node.at()] as usize)
    }

    /// Whether some lanes say the same as others.
    pub(crate) fn is_plain(&self) -> bool {
        self.is_plain
    }

    /// Whether a node counts.
    pub(super) fn counts(&self, node: NodeIdx) -> bool {
        self.row_of[node.at()] != OUTSIDE
    }

    /// By how much the number of instances that fail together changes when one goes to a node.
    pub(crate) fn new_pairs(
        &self,
        cluster: &Cluster,
        from: Option<NodeIdx>,
        to: NodeIdx,
        demand: &Demand,
    ) -> i64 {
        if demand.exclusion_tags.is_empty() {
            return 0;
        }
        let seen = |node: &NodeIdx| self.counts(*node);
        let from = from.filter(seen);
        let to = Some(to).filter(seen);
        let capacity = |node| cluster.capacity(node);
        self.pairs.change(from.map(capacity), to.map(capacity), demand)
    }

    /// Sums and variances over the online nodes.
    pub(super) fn spread(&self) -> (Lanes, Lanes) {
        let mut sums = [0.0; LANES];
        let mut squares = [0.0; LANES];
        for row in &self.rows {
            for (sum, value) in sums.iter_mut().zip(row) {
                *sum += value;
            }
        }
        let n = fraction(self.rows.len() as i64);
        let means = sums.map(|sum| sum / n);
        for row in &self.rows {
            for ((square, value), mean) in squares.iter_mut().zip(row).zip(means) {
                let difference = value - mean;
                *square += difference * difference;
            }
        }
        (sums, squares.map(|square| square / n))
    }

    /// The value of each of the [`METRICS`]; zeros without online nodes.
    #[must_use]
    pub fn metrics(&self) -> [f64; N_METRICS] {
        if self.rows.is_empty() {
            return [0.0; N_METRICS];
        }
        let (sums, variances) = self.spread();
        let deviations = variances.map(f64::sqrt);
        values(self.counts, &deviations, self.pairs.surplus(), sums[RESERVED])
    }

    /// The score.
    #[must_use]
    pub fn score(&self) -> f64 {
        let weighted = METRICS.iter().zip(self.metrics());
        weighted.fold(0.0, |sum, (metric, value)| sum + metric.weight * value)
    }

    /// The score after a change.
    #[must_use]
    pub fn score_after(&mut self, cluster: &Cluster, layout: &Layout, change: &Change) -> f64 {
        let old_counts = self.counts;
        let mut rows = [(0, [0.0; LANES]); 4];
        for ((node, load), saved) in change.loads().zip(&mut rows) {
            if !self.counts(node) {
                continue;
            }
            let capacity = cluster.capacity(node);
            let counts = Counts::of(capacity, layout.load(node));
            self.counts = self.counts.minus(counts).plus(Counts::of(capacity, &load));
            if let Some(row) = self.row(node) {
                *saved = (row, self.rows[row]);
                self.rows[row] = lanes_of(capacity, &load);
            }
        }
        let from = layout.places.get(change.instance.at()).map(|place| place.primary);
        let demand = cluster.demand(change.instance);
        let surplus = self.new_pairs(cluster, from, change.place.primary, demand);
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
        let (sums, variances) = self.spread();
        let surplus = self.pairs.surplus() + surplus_change;
        let metrics = values(self.counts, &variances.map(f64::sqrt), surplus, sums[RESERVED]);
        let weighted = METRICS.iter().zip(metrics);
        weighted.fold(0.0, |sum, (metric, value)| sum + metric.weight * value)
    }

    /// Follows a change that is about to be made in the layout.
    pub fn follow(&mut self, cluster: &Cluster, layout: &Layout, change: &Change) {
        for (node, load) in change.loads() {
            if !self.counts(node) {
                continue;
            }
            let capacity = cluster.capacity(node);
            let counts = Counts::of(capacity, layout.load(node));
            self.counts = self.counts.minus(counts).plus(Counts::of(capacity, &load));
            if let Some(row) = self.row(node) {
                self.rows[row] = lanes_of(capacity, &load);
            }
        }
        self.move_pairs(cluster, layout, change.instance, change.place.primary);
    }

    fn move_pairs(
        &mut self,
        cluster: &Cluster,
        layout: &Layout,
        instance: InstanceIdx,
        to: NodeIdx,
    ) {
        let demand = cluster.demand(instance);
        if let Some(place) = layout.places.get(instance.at())
            && self.counts(place.primary)
        {
            self.pairs.remove(cluster.capacity(place.primary), demand);
        }
        if self.counts(to) {
            self.pairs.add(cluster.capacity(to), demand);
        }
    }
}
