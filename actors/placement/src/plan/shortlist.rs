//! Preselection of the most promising target nodes for an instance.
//!
//! A node's effect on the score is estimated to first order, which takes a tenth of the time needed
//! to evaluate the moves to that node.

use super::cost::Cost;
use crate::cluster::{Cluster, Demand, Layout, Move, fraction};
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::{ALL, Estimate, Footprint, Outlook, PLAIN};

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
        let mut at = CHOSEN - 1;
        while at > 0 && rise < self.0[at - 1].0 {
            self.0[at] = self.0[at - 1];
            at -= 1;
        }
        self.0[at] = (rise, node);
    }
}

impl Look<'_> {
    /// Fills `shortlist` from `targets`. Returns whether any move might be worth its cost.
    pub(super) fn choose(&self, targets: &[NodeIdx], chosen: &mut Vec<NodeIdx>) -> bool {
        chosen.clear();
        if self.is_particular() {
            chosen.extend_from_slice(targets);
            return true;
        }
        if self.outlook.balance().is_plain() {
            self.estimate::<PLAIN>(targets, chosen)
        } else {
            self.estimate::<ALL>(targets, chosen)
        }
    }

    fn estimate<const N: usize>(&self, targets: &[NodeIdx], chosen: &mut Vec<NodeIdx>) -> bool {
        let place = self.layout.place(self.instance);
        let footprint = Footprint::new(self.demand);
        let kept_mib = fraction(self.demand.kept_memory_mib);
        let estimate = |node: NodeIdx, comes| {
            let at = (node, self.cluster.capacity(node));
            footprint.estimate::<N>(self.outlook, at, kept_mib, comes)
        };
        let comes = |node| estimate(node, true);
        let leaves = |node| estimate(node, false);
        let mut copies = Lowest::new();
        let mut both = Lowest::new();
        for &node in targets {
            if node != place.primary && place.secondary != Some(node) {
                let Estimate { copy, guest } = comes(node);
                copies.offer(copy, node);
                both.offer(copy + guest, node);
            }
        }
        let copy = copies.0[0].0;
        let both_there = both.0[0].0;
        let left = leaves(place.primary);
        let is_worth = match place.secondary {
            Some(secondary) => {
                let gone = leaves(secondary);
                let promoted = comes(secondary);
                let changes_roles = left.guest + promoted.guest;
                self.is_worth(changes_roles, Move::Failover)
                    || self.is_worth(copy + gone.copy, Move::ReplaceSecondary(secondary))
                    || self.is_worth(
                        copy + left.copy + changes_roles,
                        Move::FailoverAndReplace(secondary),
                    )
                    || self.is_worth(
                        both_there + left.guest + gone.copy,
                        Move::ReplaceAndFailover(secondary),
                    )
                    || self.is_worth(
                        both_there + left.guest + left.copy,
                        Move::ReplacePrimary(secondary),
                    )
            }
            None => {
                let rise = both_there + left.copy + left.guest;
                self.is_worth(rise, Move::FailoverToAny(place.primary))
            }
        };
        for &(_, node) in copies.0.iter().chain(&both.0).filter(|(rise, _)| rise.is_finite()) {
            if !chosen.contains(&node) {
                chosen.push(node);
            }
        }
        is_worth
    }

    /// Whether a move with this estimated change in the score might be worth its cost.
    fn is_worth(&self, rise: f64, how: Move) -> bool {
        -rise * SLACK > self.cost_weight * Cost::of(self.demand, how).weight_gib()
    }

    /// Whether a move might reduce penalties, which the estimates do not cover.
    fn is_particular(&self) -> bool {
        let is_troubled = |node: NodeIdx| {
            let capacity = self.cluster.capacity(node);
            let fails = capacity.is_offline || self.layout.load(node).fails_n1;
            fails || !capacity.locations.is_empty()
        };
        !self.demand.exclusion_tags.is_empty()
            || !self.demand.desired_locations.is_empty()
            || self.layout.place(self.instance).nodes().any(is_troubled)
    }
}
