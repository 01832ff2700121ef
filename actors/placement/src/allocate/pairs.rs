//! Allocation of instances that need two nodes.

use super::Allocator;
use super::attempts::{Attempts, FailCounts, Solution, choose_best};
use crate::cluster::{Change, Demand, Load, PeerMemoryColumn, Placement};
use crate::failure::FailMode;
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::{
    Balance, DISTINCT_LANES_PER_HALF, LANES_PER_HALF, Moments, NodeDelta, ScoreEstimator,
    Statistics,
};

/// The data that is computed once per instance, before the node pairs are tried.
struct PairSearch<'a, const N: usize> {
    allocator: &'a Allocator<'a>,
    instance: InstanceIdx,
    demand: &'a Demand,
    estimator: ScoreEstimator<'a>,
    statistics: Statistics<'a>,
    secondaries: &'a [NodeIdx],
    /// The effect of making each of `secondaries` the secondary node, assuming that it reserves no
    /// memory for the primary node yet.
    as_secondary: Vec<Result<NodeDelta<N>, FailMode>>,
}

impl Allocator<'_> {
    pub(super) fn attempt_pairs(
        &self,
        balance: &Balance,
        instance: InstanceIdx,
        primaries: &[NodeIdx],
        secondaries: &[NodeIdx],
    ) -> Attempts<f64> {
        if balance.needs_only_first_lanes() {
            self.attempt_pairs_with_lanes::<DISTINCT_LANES_PER_HALF>(
                balance,
                instance,
                primaries,
                secondaries,
            )
        } else {
            self.attempt_pairs_with_lanes::<LANES_PER_HALF>(
                balance,
                instance,
                primaries,
                secondaries,
            )
        }
    }

    fn attempt_pairs_with_lanes<const N: usize>(
        &self,
        balance: &Balance,
        instance: InstanceIdx,
        primaries: &[NodeIdx],
        secondaries: &[NodeIdx],
    ) -> Attempts<f64> {
        let moments = Moments::new(balance);
        let mut search = PairSearch::<N> {
            allocator: self,
            instance,
            demand: self.cluster.demand(instance),
            estimator: ScoreEstimator::new(balance, &moments),
            statistics: Statistics::new(balance),
            secondaries,
            as_secondary: Vec::new(),
        };
        search.as_secondary =
            secondaries.iter().map(|&node| search.try_as_secondary(node, 0)).collect();
        let mut peer_memory = PeerMemoryColumn::new(self.layout.loads.len());
        let mut redundancy = self.redundancy_check();
        let mut attempts = Attempts::default();
        let mut candidates = Vec::new();
        for &primary in primaries {
            peer_memory.fill_for(self.cluster, self.layout, primary);
            search.collect_pairs(primary, &peer_memory, &mut candidates, &mut attempts.failures);
            // Ganeti counts the N+1 failures separately for each primary node.
            if let Some(redundancy) = &mut redundancy {
                attempts.merge(search.choose(&candidates, |change| redundancy.holds_after(change)));
                candidates.clear();
            }
        }
        attempts.merge(search.choose(&candidates, |_| true));
        attempts
    }
}

impl<const N: usize> PairSearch<'_, N> {
    fn try_as_secondary(&self, node: NodeIdx, peer_memory: i64) -> Result<NodeDelta<N>, FailMode> {
        let Allocator { cluster, layout, options, .. } = *self.allocator;
        if !options.ignore_soft_errors {
            layout.check_secondary_together(cluster, self.instance, node)?;
        }
        let old: &Load = layout.load(node);
        let mut load = *old;
        let peer_memory = peer_memory + self.demand.failover_memory_mib;
        load.add_secondary(cluster.capacity(node), self.demand, peer_memory, false, false)?;
        Ok(self.estimator.node_delta(cluster, node, old, &load))
    }

    /// The effect of making `node` the primary node, and the change in the exclusion penalty.
    fn try_as_primary(&self, node: NodeIdx) -> Result<(NodeDelta<N>, i64), FailMode> {
        let Allocator { cluster, layout, options, .. } = *self.allocator;
        cluster.check_policy(self.instance, node)?;
        layout.check_devices(cluster, self.instance, node)?;
        let old = layout.load(node);
        let mut load = *old;
        let n_conflicts = layout.node_instances[node.index()].n_conflicts(self.demand, 0);
        let force = options.ignore_soft_errors;
        if !force {
            layout.check_together(cluster, self.instance, node)?;
        }
        load.add_primary(cluster.capacity(node), self.demand, n_conflicts, 0, force)?;
        let delta = self.estimator.node_delta(cluster, node, old, &load);
        let exclusion_delta =
            self.estimator.balance().exclusion_delta(cluster, None, node, self.demand);
        Ok((delta, exclusion_delta))
    }

    /// Adds the feasible pairs with this primary node to `candidates` and counts the other pairs in
    /// `failures`.
    fn collect_pairs(
        &self,
        primary: NodeIdx,
        peer_memory: &PeerMemoryColumn,
        candidates: &mut Vec<(f64, Placement)>,
        failures: &mut FailCounts,
    ) {
        let cluster = self.allocator.cluster;
        let group = cluster.capacity(primary).group;
        let is_partner = |node: NodeIdx| node != primary && cluster.capacity(node).group == group;
        let (delta, exclusion_delta) = match self.try_as_primary(primary) {
            Ok(result) => result,
            Err(reason) => {
                let n = self.secondaries.iter().filter(|&&node| is_partner(node)).count();
                failures.add(reason, n);
                return;
            }
        };
        let guest_score = self.estimator.guest_score_after(&delta);
        for (&node, precomputed) in self.secondaries.iter().zip(&self.as_secondary) {
            if !is_partner(node) {
                continue;
            }
            let recomputed;
            let result = match peer_memory.get(node) {
                0 => precomputed,
                peer_memory => {
                    recomputed = self.try_as_secondary(node, peer_memory);
                    &recomputed
                }
            };
            match result {
                Ok(secondary_delta) => {
                    let placement = Placement { primary, secondary: Some(node) };
                    let penalty = if self.demand.is_forthcoming {
                        0
                    } else {
                        cluster.misplacement(self.demand, placement)
                    };
                    let score = self.estimator.score_of_pair(
                        &delta,
                        guest_score,
                        secondary_delta,
                        penalty + exclusion_delta,
                    );
                    candidates.push((score, placement));
                }
                Err(reason) => failures.add(*reason, 1),
            }
        }
    }

    fn choose(
        &self,
        candidates: &[(f64, Placement)],
        is_acceptable: impl FnMut(&Change) -> bool,
    ) -> Attempts<f64> {
        let Allocator { cluster, layout, options, .. } = *self.allocator;
        let score_exactly = |placement| {
            let force = options.ignore_soft_errors;
            let change = layout.admit(cluster, self.instance, placement, force);
            let change = change.expect("the placement was feasible when it was estimated");
            let metric = self.statistics.score_after(cluster, layout, &change);
            Solution { change, metric }
        };
        choose_best(candidates, score_exactly, is_acceptable)
    }
}
