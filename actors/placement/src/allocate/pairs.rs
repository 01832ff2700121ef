//! Allocation of instances that need two nodes.

use super::Allocator;
use super::attempts::{Attempts, FailCounts, Found, choose};
use crate::cluster::{Change, Column, Demand, Load, Place};
use crate::failure::FailMode;
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::{ALL, Balance, Moments, Outlook, PLAIN, Shift, Statistics};

/// The data that is computed once per instance, before the node pairs are tried.
struct Search<'a, const N: usize> {
    allocator: &'a Allocator<'a>,
    instance: InstanceIdx,
    demand: &'a Demand,
    outlook: Outlook<'a>,
    statistics: Statistics<'a>,
    secondaries: &'a [NodeIdx],
    /// The effect of making each of `secondaries` the secondary node, assuming that it reserves no
    /// memory for the primary node yet.
    as_secondary: Vec<Result<Shift<N>, FailMode>>,
}

impl Allocator<'_> {
    pub(super) fn pairs(
        &self,
        balance: &Balance,
        instance: InstanceIdx,
        primaries: &[NodeIdx],
        secondaries: &[NodeIdx],
    ) -> Attempts<f64> {
        if balance.is_plain() {
            self.pairs_by::<PLAIN>(balance, instance, primaries, secondaries)
        } else {
            self.pairs_by::<ALL>(balance, instance, primaries, secondaries)
        }
    }

    fn pairs_by<const N: usize>(
        &self,
        balance: &Balance,
        instance: InstanceIdx,
        primaries: &[NodeIdx],
        secondaries: &[NodeIdx],
    ) -> Attempts<f64> {
        let moments = Moments::of(balance);
        let mut search = Search::<N> {
            allocator: self,
            instance,
            demand: self.cluster.demand(instance),
            outlook: Outlook::new(balance, &moments),
            statistics: Statistics::new(balance),
            secondaries,
            as_secondary: Vec::new(),
        };
        search.as_secondary =
            secondaries.iter().map(|&node| search.as_secondary(node, 0)).collect();
        let mut peer_memory = Column::new(self.layout.loads.len());
        let mut redundancy = self.redundancy();
        let mut attempts = Attempts::default();
        let mut candidates = Vec::new();
        for &primary in primaries {
            peer_memory.fill_kept_for(self.cluster, self.layout, primary);
            search.with_primary(primary, &peer_memory, &mut candidates, &mut attempts.failures);
            // Ganeti counts the N+1 failures separately for each primary node.
            if let Some(redundancy) = &mut redundancy {
                attempts.join(search.choose(&candidates, |change| redundancy.holds_after(change)));
                candidates.clear();
            }
        }
        attempts.join(search.choose(&candidates, |_| true));
        attempts
    }
}

impl<const N: usize> Search<'_, N> {
    fn as_secondary(&self, node: NodeIdx, peer_memory: i64) -> Result<Shift<N>, FailMode> {
        let Allocator { cluster, layout, .. } = *self.allocator;
        let old: &Load = layout.load(node);
        let mut load = *old;
        let peer_memory = peer_memory + self.demand.kept_memory_mib;
        load.add_secondary(cluster.capacity(node), self.demand, peer_memory, false, false)?;
        Ok(self.outlook.shift(cluster, node, old, &load))
    }

    /// The effect of making `node` the primary node, and the change in the exclusion penalty.
    fn as_primary(&self, node: NodeIdx) -> Result<(Shift<N>, i64), FailMode> {
        let Allocator { cluster, layout, options, .. } = *self.allocator;
        cluster.check_policy(self.instance, node)?;
        let old = layout.load(node);
        let mut load = *old;
        let n_conflicts = layout.residents[node.at()].n_conflicts(self.demand, 0);
        let force = options.ignore_soft_errors;
        load.add_primary(cluster.capacity(node), self.demand, n_conflicts, 0, force)?;
        let delta = self.outlook.shift(cluster, node, old, &load);
        let exclusion_delta = self.outlook.balance().new_pairs(cluster, None, node, self.demand);
        Ok((delta, exclusion_delta))
    }

    /// Adds the feasible pairs with this primary node to `candidates` and counts the other pairs in
    /// `failures`.
    fn with_primary(
        &self,
        primary: NodeIdx,
        peer_memory: &Column,
        candidates: &mut Vec<(f64, Place)>,
        failures: &mut FailCounts,
    ) {
        let cluster = self.allocator.cluster;
        let group = cluster.capacity(primary).group;
        let is_partner = |node: NodeIdx| node != primary && cluster.capacity(node).group == group;
        let (delta, exclusion_delta) = match self.as_primary(primary) {
            Ok(result) => result,
            Err(reason) => {
                let n = self.secondaries.iter().filter(|&&node| is_partner(node)).count();
                failures.add(reason, n);
                return;
            }
        };
        let guest_score = self.outlook.guests(&delta);
        for (&node, precomputed) in self.secondaries.iter().zip(&self.as_secondary) {
            if !is_partner(node) {
                continue;
            }
            let recomputed;
            let result = match peer_memory.of(node) {
                0 => precomputed,
                peer_memory => {
                    recomputed = self.as_secondary(node, peer_memory);
                    &recomputed
                }
            };
            match result {
                Ok(secondary_delta) => {
                    let placement = Place { primary, secondary: Some(node) };
                    let penalty = if self.demand.is_forthcoming {
                        0
                    } else {
                        cluster.misplacement(self.demand, placement)
                    };
                    let score = self.outlook.score_of_pair(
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
        candidates: &[(f64, Place)],
        is_acceptable: impl FnMut(&Change) -> bool,
    ) -> Attempts<f64> {
        let Allocator { cluster, layout, options, .. } = *self.allocator;
        let score_exactly = |placement| {
            let force = options.ignore_soft_errors;
            let change = layout.admit(cluster, self.instance, placement, force);
            let change = change.expect("the placement was feasible when it was estimated");
            let metric = self.statistics.score_after(cluster, layout, &change);
            Found { change, metric }
        };
        choose(candidates, score_exactly, is_acceptable)
    }
}
