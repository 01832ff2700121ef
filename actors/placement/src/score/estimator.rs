//! Constant-time estimates of how a change affects the score.

use super::Balance;
use super::metrics::{
    DISTINCT_LANES_PER_HALF, FIRST_GUEST_LANE, FIRST_LANES_WEIGHTS, LANES_PER_HALF, Lanes,
    Penalties, RESERVED, RESERVED_TOTAL_WEIGHT, WEIGHTS, measure,
};
use crate::cluster::{Capacity, Change, Cluster, Layout, Load, to_f64};
use crate::index::NodeIdx;

/// How a change to a node affects the sums behind one half of the lanes. The deltas of several
/// nodes can be added.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HalfDelta<const N: usize> {
    /// Changes of the sums.
    pub(super) sums: [f64; N],
    /// Changes of the sums of squared distances from the mean.
    pub(super) squares: [f64; N],
}

impl<const N: usize> HalfDelta<N> {
    /// No change.
    pub(crate) const NONE: Self = Self { sums: [0.0; N], squares: [0.0; N] };

    #[inline]
    pub(crate) fn plus(mut self, other: &Self) -> Self {
        for lane in 0..N {
            self.sums[lane] += other.sums[lane];
            self.squares[lane] += other.squares[lane];
        }
        self
    }
}

/// How a change to one node affects the sums behind the score.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeDelta<const N: usize> {
    disks: HalfDelta<N>,
    guests: HalfDelta<N>,
    penalty: i64,
}

impl<const N: usize> NodeDelta<N> {
    const NONE: Self = Self { disks: HalfDelta::NONE, guests: HalfDelta::NONE, penalty: 0 };
}

/// Estimates the score after a change from the current means and variances.
#[derive(Clone, Debug)]
pub(crate) struct ScoreEstimator<'a> {
    balance: &'a Balance,
    pub(super) moments: &'a Moments,
    /// The reciprocal of the number of online nodes.
    node_share: f64,
    penalty: f64,
}

/// The floor for a standard deviation when computing slopes, which are infinite at zero.
const DEVIATION_MIN: f64 = 1e-6;

/// The statistics over all nodes that the estimates need.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moments {
    pub(super) means: Lanes,
    pub(super) variances: Lanes,
    /// The derivative of the score with respect to the sum of squared distances from the mean.
    pub(super) slopes: Lanes,
}

impl Moments {
    pub(crate) fn new(balance: &Balance) -> Self {
        let (sums, variances) = balance.sums_and_variances();
        let n_nodes = to_f64(balance.rows.len() as i64);
        let mut moments =
            Self { means: sums.map(|sum| sum / n_nodes), variances, slopes: Lanes::default() };
        moments.update_slopes(balance);
        moments
    }

    /// Recomputes `slopes` from the variances.
    pub(super) fn update_slopes(&mut self, balance: &Balance) {
        let weights = if balance.needs_only_first_lanes { &FIRST_LANES_WEIGHTS } else { &WEIGHTS };
        let share = 0.5 / to_f64(balance.rows.len() as i64);
        self.slopes = std::array::from_fn(|lane| {
            weights[lane] * share / self.variances[lane].sqrt().max(DEVIATION_MIN)
        });
    }
}

impl<'a> ScoreEstimator<'a> {
    pub(crate) fn new(balance: &'a Balance, moments: &'a Moments) -> Self {
        let n_nodes = to_f64(balance.rows.len() as i64);
        let total_penalty = balance.counts.weighted_sum() + balance.exclusions.surplus();
        let total_penalty =
            to_f64(total_penalty) + RESERVED_TOTAL_WEIGHT * moments.means[RESERVED] * n_nodes;
        Self { balance, moments, node_share: 1.0 / n_nodes, penalty: total_penalty }
    }

    /// The score without any change.
    pub(crate) fn current_score(&self) -> f64 {
        if self.balance.needs_only_first_lanes {
            self.score::<DISTINCT_LANES_PER_HALF>(&[], 0)
        } else {
            self.score::<LANES_PER_HALF>(&[], 0)
        }
    }

    pub(crate) fn balance(&self) -> &'a Balance {
        self.balance
    }

    /// Estimates the score after a change.
    pub(crate) fn score_after(&self, cluster: &Cluster, layout: &Layout, change: &Change) -> f64 {
        if self.balance.needs_only_first_lanes {
            self.score_with::<DISTINCT_LANES_PER_HALF>(cluster, layout, change)
        } else {
            self.score_with::<LANES_PER_HALF>(cluster, layout, change)
        }
    }

    fn score_with<const N: usize>(
        &self,
        cluster: &Cluster,
        layout: &Layout,
        change: &Change,
    ) -> f64 {
        let mut deltas = [NodeDelta::<N>::NONE; 4];
        for (delta, (node, load)) in deltas.iter_mut().zip(change.loads()) {
            *delta = self.node_delta(cluster, node, layout.load(node), &load);
        }
        let from =
            layout.placements.get(change.instance.index()).map(|placement| placement.primary);
        let demand = cluster.demand(change.instance);
        let exclusion_delta =
            self.balance.exclusion_delta(cluster, from, change.placement.primary, demand);
        self.score(&deltas.each_ref(), exclusion_delta)
    }

    /// The effect of changing a node's load from `old` to `new`.
    pub(crate) fn node_delta<const N: usize>(
        &self,
        cluster: &Cluster,
        node: NodeIdx,
        old: &Load,
        new: &Load,
    ) -> NodeDelta<N> {
        let capacity = cluster.capacity(node);
        let penalty = self.penalty_delta(capacity, node, old, new);
        let Some(row) = self.balance.row(node) else {
            return NodeDelta { penalty, ..NodeDelta::NONE };
        };
        let old = &self.balance.rows[row];
        let new = measure::<N>(capacity, new);
        let half_delta = |half| {
            self.half_delta(
                half,
                old,
                &std::array::from_fn(|index| new[half + index] - old[half + index]),
            )
        };
        NodeDelta { disks: half_delta(0), guests: half_delta(FIRST_GUEST_LANE), penalty }
    }

    /// The change in penalties if a node's load changes from `old` to `new`.
    #[inline]
    pub(crate) fn penalty_delta(
        &self,
        capacity: &Capacity,
        node: NodeIdx,
        old: &Load,
        new: &Load,
    ) -> i64 {
        if self.balance.scores_node(node) {
            Penalties::for_node(capacity, new).weighted_sum()
                - Penalties::for_node(capacity, old).weighted_sum()
        } else {
            0
        }
    }

    /// The effect of adding `delta` to one half of the lanes of a node whose measurements are
    /// `old`.
    #[inline]
    pub(super) fn half_delta<const N: usize>(
        &self,
        half: usize,
        old: &Lanes,
        delta: &[f64; N],
    ) -> HalfDelta<N> {
        let square = |index: usize| self.square_delta(half + index, old, delta[index]);
        HalfDelta { sums: *delta, squares: std::array::from_fn(square) }
    }

    #[inline]
    pub(super) fn square_delta(&self, lane: usize, old: &Lanes, delta: f64) -> f64 {
        delta * (delta + 2.0 * (old[lane] - self.moments.means[lane]))
    }

    /// Estimates the score after all `deltas` and an additional `penalty`.
    #[inline]
    pub(crate) fn score<const N: usize>(&self, deltas: &[&NodeDelta<N>], penalty: i64) -> f64 {
        let sum = deltas.iter().fold(NodeDelta::NONE, |sum, delta| NodeDelta {
            disks: sum.disks.plus(&delta.disks),
            guests: sum.guests.plus(&delta.guests),
            penalty: sum.penalty + delta.penalty,
        });
        self.disk_score(&sum.disks, sum.penalty + penalty) + self.guest_score(&sum.guests)
    }

    /// Estimates the score after adding an instance to two nodes. The secondary does not affect the
    /// guest half, so the caller computes `guest_score` once per primary node.
    #[inline]
    pub(crate) fn score_of_pair<const N: usize>(
        &self,
        primary: &NodeDelta<N>,
        guest_score: f64,
        secondary: &NodeDelta<N>,
        penalty: i64,
    ) -> f64 {
        let penalty = primary.penalty + secondary.penalty + penalty;
        self.disk_score(&primary.disks.plus(&secondary.disks), penalty) + guest_score
    }

    /// The guest half of the score after `delta`.
    pub(crate) fn guest_score_after<const N: usize>(&self, delta: &NodeDelta<N>) -> f64 {
        self.guest_score(&delta.guests)
    }

    /// The disk half of the score, plus all penalties.
    #[inline]
    pub(crate) fn disk_score<const N: usize>(
        &self,
        half_delta: &HalfDelta<N>,
        penalty: i64,
    ) -> f64 {
        let total_penalty = self.penalty + to_f64(penalty);
        total_penalty
            + RESERVED_TOTAL_WEIGHT * half_delta.sums[RESERVED]
            + self.deviations(0, half_delta)
    }

    /// The guest half of the score.
    #[inline]
    pub(crate) fn guest_score<const N: usize>(&self, half_delta: &HalfDelta<N>) -> f64 {
        self.deviations(FIRST_GUEST_LANE, half_delta)
    }

    #[inline]
    fn deviations<const N: usize>(&self, half: usize, half_delta: &HalfDelta<N>) -> f64 {
        let weights = if N > DISTINCT_LANES_PER_HALF { &WEIGHTS } else { &FIRST_LANES_WEIGHTS };
        let variances = &self.moments.variances;
        let terms: [f64; N] = std::array::from_fn(|index| {
            let mean = half_delta.sums[index] * self.node_share;
            let variance =
                variances[half + index] + half_delta.squares[index] * self.node_share - mean * mean;
            weights[half + index] * variance.max(0.0).sqrt()
        });
        terms.as_chunks().0.iter().map(|[a, b, c, d]| (a + b) + (c + d)).sum()
    }
}

/// The largest difference between two estimates of the same score. The square root of a variance
/// near zero can be off by this much.
pub(crate) const TOLERANCE: f64 = 1e-6;

/// The candidates whose estimates are so close to the best that only the exact score can decide.
#[derive(Clone, Debug)]
pub(crate) struct Finalists<T> {
    best: f64,
    candidates: Vec<(f64, T)>,
}

impl<T> Finalists<T> {
    /// Keeps only candidates that are better than `to_beat` or within the tolerance of it.
    pub(crate) fn new(to_beat: f64) -> Self {
        Self { best: to_beat, candidates: Vec::new() }
    }

    fn margin(&self) -> f64 {
        self.best + TOLERANCE * self.best.abs().max(1.0)
    }

    #[inline]
    pub(crate) fn offer(&mut self, score: f64, candidate: impl FnOnce() -> T) {
        if score > self.margin() {
            return;
        }
        if score < self.best {
            self.best = score;
            let margin = self.margin();
            self.candidates.retain(|(score, _)| *score <= margin);
        }
        self.candidates.push((score, candidate()));
    }

    /// The remaining candidates, in the order in which they were offered.
    pub(crate) fn into_candidates(self) -> impl Iterator<Item = T> {
        self.candidates.into_iter().map(|(_, candidate)| candidate)
    }
}
