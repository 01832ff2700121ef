//! Preselection of the most promising target nodes for an instance.
//!
//! A node's effect on the score is estimated to first order, which takes a tenth of the time needed
//! to evaluate the moves to that node.

use super::cost::Cost;
use crate::cluster::{Cluster, Demand, Layout, Move, fraction};
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::{ALL, Estimate, Footprint, NodeRef, Outlook, PLAIN};

/// The number of nodes shortlisted for the disks alone, and again for the disks and the guest.
const CHOSEN: usize = 3;

/// The factor by which a move's real gain may exceed the estimate.
const SLACK: f64 = 1.5;

/// Shortlists target nodes for one instance.
pub(super) struct Look<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) layout: &'a Layout,
    pub(super) outlook: &'a Outlook<'a>,
    pub(super) instance: InstanceIdx,
    pub(super) demand: &'a Demand,
    /// The required score gain per GiB.
    pub(super) cost_weight: f64,
}

/// The nodes with the lowest estimates, in ascending order.
struct Lowest([(f64, NodeIdx); CHOSEN]);

impl Lowest {
    fn new() -> Self {
        Self([(f64::INFINITY, NodeIdx(u32::MAX)); CHOSEN])
    }

    #[inline]
    fn offer(&mut self, rise: f64, node: NodeIdx) {
        if rise >= self.0[CHOSEN - 1].0 {
            return;
        }
        let mut index = CHOSEN - 1;
        while index > 0 && rise < self.0[index - 1].0 {
            self.0[index] = self.0[index - 1];
            index -= 1;
        }
        self.0[index] = (rise, node);
    }
}

impl Look<'_> {
    /// Fills `shortlist` from `targets`. Returns whether any move might be worth its cost.
    pub(super) fn choose(&self, targets: &[NodeIdx], shortlist: &mut Vec<NodeIdx>) -> bool {
        shortlist.clear();
        if self.is_particular() {
            shortlist.extend_from_slice(targets);
            return true;
        }
        if self.outlook.balance().is_plain() {
            self.estimate::<PLAIN>(targets, shortlist)
        } else {
            self.estimate::<ALL>(targets, shortlist)
        }
    }

    fn estimate<const N: usize>(&self, targets: &[NodeIdx], shortlist: &mut Vec<NodeIdx>) -> bool {
        let placement = self.layout.place(self.instance);
        let footprint = Footprint::new(self.demand);
        let failover_mib = fraction(self.demand.kept_memory_mib);
        let estimate = |node: NodeIdx, is_added| {
            let node = NodeRef { idx: node, capacity: self.cluster.capacity(node) };
            footprint.estimate::<N>(self.outlook, node, failover_mib, is_added)
        };
        let addition = |node| estimate(node, true);
        let removal = |node| estimate(node, false);
        let mut for_disks = Lowest::new();
        let mut for_both = Lowest::new();
        for &node in targets {
            if node != placement.primary && placement.secondary != Some(node) {
                let Estimate { copy: disks, guest } = addition(node);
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
                self.is_worth(swap, Move::Failover)
                    || self.is_worth(
                        best_disks + off_secondary.copy,
                        Move::ReplaceSecondary(secondary),
                    )
                    || self.is_worth(
                        best_disks + off_primary.copy + swap,
                        Move::FailoverAndReplace(secondary),
                    )
                    || self.is_worth(
                        best_both + off_primary.guest + off_secondary.copy,
                        Move::ReplaceAndFailover(secondary),
                    )
                    || self.is_worth(
                        best_both + off_primary.guest + off_primary.copy,
                        Move::ReplacePrimary(secondary),
                    )
            }
            None => {
                let rise = best_both + off_primary.copy + off_primary.guest;
                self.is_worth(rise, Move::FailoverToAny(placement.primary))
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
    fn is_worth(&self, rise: f64, action: Move) -> bool {
        -rise * SLACK > self.cost_weight * Cost::of(self.demand, action).weight_gib()
    }

    /// Whether a move might reduce penalties, which the estimates do not cover.
    fn is_particular(&self) -> bool {
        let may_be_penalized = |node: NodeIdx| {
            let capacity = self.cluster.capacity(node);
            let fails = capacity.is_offline || self.layout.load(node).fails_n1;
            fails || !capacity.locations.is_empty()
        };
        !self.demand.exclusion_tags.is_empty()
            || !self.demand.desired_locations.is_empty()
            || self.layout.place(self.instance).nodes().any(may_be_penalized)
    }
}
