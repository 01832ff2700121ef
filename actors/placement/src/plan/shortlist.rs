//! Preselection of the most promising target nodes for an instance.
//!
//! A node's effect on the score is estimated to first order, which takes a tenth of the time needed
//! to evaluate the moves to that node.

use super::cost::Cost;
use crate::cluster::{Cluster, Demand, Layout, Move, to_f64};
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::{
    DISTINCT_LANES_PER_HALF, Estimate, Footprint, LANES_PER_HALF, NodeRef, ScoreEstimator,
};

/// The number of nodes shortlisted for the disks alone, and again for the disks and the guest.
const SHORTLIST_LEN: usize = 3;

/// The factor by which a move's real gain may exceed the estimate.
const ESTIMATE_SLACK_FACTOR: f64 = 1.5;

/// Shortlists target nodes for one instance.
pub(super) struct Shortlister<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) layout: &'a Layout,
    pub(super) estimator: &'a ScoreEstimator<'a>,
    pub(super) instance: InstanceIdx,
    pub(super) demand: &'a Demand,
    /// The required score gain per GiB.
    pub(super) cost_weight: f64,
}

/// The nodes with the lowest estimates, in ascending order.
struct LowestEstimates([(f64, NodeIdx); SHORTLIST_LEN]);

impl LowestEstimates {
    fn new() -> Self {
        Self([(f64::INFINITY, NodeIdx(u32::MAX)); SHORTLIST_LEN])
    }

    #[inline]
    fn offer(&mut self, rise: f64, node: NodeIdx) {
        if rise >= self.0[SHORTLIST_LEN - 1].0 {
            return;
        }
        let mut index = SHORTLIST_LEN - 1;
        while index > 0 && rise < self.0[index - 1].0 {
            self.0[index] = self.0[index - 1];
            index -= 1;
        }
        self.0[index] = (rise, node);
    }
}

impl Shortlister<'_> {
    /// Fills `shortlist` from `targets`. Returns whether any move might be worth its cost.
    pub(super) fn choose(&self, targets: &[NodeIdx], shortlist: &mut Vec<NodeIdx>) -> bool {
        shortlist.clear();
        if self.may_reduce_penalties() {
            shortlist.extend_from_slice(targets);
            return true;
        }
        if self.estimator.balance().needs_only_first_lanes() {
            self.estimate::<DISTINCT_LANES_PER_HALF>(targets, shortlist)
        } else {
            self.estimate::<LANES_PER_HALF>(targets, shortlist)
        }
    }

    fn estimate<const N: usize>(&self, targets: &[NodeIdx], shortlist: &mut Vec<NodeIdx>) -> bool {
        let placement = self.layout.placement(self.instance);
        let footprint = Footprint::new(self.demand);
        let failover_mib = to_f64(self.demand.failover_memory_mib);
        let estimate = |node: NodeIdx, is_added| {
            let node = NodeRef { idx: node, capacity: self.cluster.capacity(node) };
            footprint.estimate::<N>(self.estimator, node, failover_mib, is_added)
        };
        let addition = |node| estimate(node, true);
        let removal = |node| estimate(node, false);
        let mut for_disks = LowestEstimates::new();
        let mut for_both = LowestEstimates::new();
        for &node in targets {
            if node != placement.primary && placement.secondary != Some(node) {
                let Estimate { disks, guest } = addition(node);
                for_disks.offer(disks, node);
                for_both.offer(disks + guest, node);
            }
        }
        let best_disks = for_disks.0[0].0;
        let best_both = for_both.0[0].0;
        let off_primary = removal(placement.primary);
        let is_promising = match placement.secondary {
            Some(secondary) => {
                let off_secondary = removal(secondary);
                let promoted = addition(secondary);
                let swap = off_primary.guest + promoted.guest;
                self.is_worth_cost(swap, Move::Failover)
                    || self.is_worth_cost(
                        best_disks + off_secondary.disks,
                        Move::ReplaceSecondary(secondary),
                    )
                    || self.is_worth_cost(
                        best_disks + off_primary.disks + swap,
                        Move::FailoverAndReplace(secondary),
                    )
                    || self.is_worth_cost(
                        best_both + off_primary.guest + off_secondary.disks,
                        Move::ReplaceAndFailover(secondary),
                    )
                    || self.is_worth_cost(
                        best_both + off_primary.guest + off_primary.disks,
                        Move::ReplacePrimary(secondary),
                    )
            }
            None => {
                let rise = best_both + off_primary.disks + off_primary.guest;
                self.is_worth_cost(rise, Move::FailoverToAny(placement.primary))
            }
        };
        for &(_, node) in for_disks.0.iter().chain(&for_both.0).filter(|(rise, _)| rise.is_finite())
        {
            if !shortlist.contains(&node) {
                shortlist.push(node);
            }
        }
        is_promising
    }

    /// Whether a move with this estimated change in the score might be worth its cost.
    fn is_worth_cost(&self, rise: f64, action: Move) -> bool {
        -rise * ESTIMATE_SLACK_FACTOR
            > self.cost_weight * Cost::for_move(self.demand, action).weight_gib()
    }

    /// Whether a move might reduce penalties, which the estimates do not cover.
    fn may_reduce_penalties(&self) -> bool {
        let may_be_penalized = |node: NodeIdx| {
            let capacity = self.cluster.capacity(node);
            let fails = capacity.is_offline || self.layout.load(node).fails_n1;
            fails || !capacity.locations.is_empty()
        };
        !self.demand.exclusion_tags.is_empty()
            || !self.demand.desired_locations.is_empty()
            || self.layout.placement(self.instance).nodes().any(may_be_penalized)
    }
}
