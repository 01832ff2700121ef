//! Enumeration of an instance's moves, with an estimated score for each.
//!
//! Shared work is done once: the source node is the same for all targets, and two kinds of moves
//! affect a target in the same way. The feasibility rules duplicate those of [`Layout::try_move`],
//! which is authoritative.

use super::BalanceOptions;
use super::mirrored::MirroredMoves;
use crate::cluster::{Cluster, Demand, Layout, Load, Move, Placement};
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::{
    DISTINCT_LANES_PER_HALF, Finalists, Footprint, HalfDelta, LANES_PER_HALF, NodeRef,
    ScoreEstimator,
};

/// An instance and one of its moves.
pub(crate) type Candidate = (InstanceIdx, Move);

/// Receives the moves that a search finds.
pub(crate) trait MoveSink {
    /// Receives a move, its estimated score, and the resulting placement.
    fn offer(&mut self, score: f64, candidate: Candidate, placement: Placement);
}

impl MoveSink for Finalists<Candidate> {
    #[inline]
    fn offer(&mut self, score: f64, candidate: Candidate, _: Placement) {
        self.offer(score, || candidate);
    }
}

/// The state that the searches for all instances share during one balancing step.
#[derive(Clone, Copy)]
pub(crate) struct MoveSearch<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) layout: &'a Layout,
    pub(crate) estimator: &'a ScoreEstimator<'a>,
    /// Online nodes of the group.
    pub(crate) targets: &'a [NodeIdx],
    pub(crate) options: &'a BalanceOptions,
}

impl<'a> MoveSearch<'a> {
    /// Offers all moves of an instance.
    pub(crate) fn offer_all(&'a self, instance: InstanceIdx, sink: &mut impl MoveSink) {
        if self.estimator.balance().needs_only_first_lanes() {
            self.offer_moves::<DISTINCT_LANES_PER_HALF>(instance, sink);
        } else {
            self.offer_moves::<LANES_PER_HALF>(instance, sink);
        }
    }

    fn offer_moves<const N: usize>(&'a self, instance: InstanceIdx, sink: &mut impl MoveSink) {
        let guest = MovingInstance::<N>::new(self, instance);
        match guest.old.secondary {
            Some(secondary) if guest.demand.has_secondary => {
                guest.offer_mirrored(secondary, sink);
            }
            _ if self.options.instance_moves => guest.offer_shared(sink),
            _ => {}
        }
    }

    /// Pairs a node with its capacity.
    #[inline]
    pub(super) fn node_ref(&self, node: NodeIdx) -> NodeRef<'a> {
        NodeRef { idx: node, capacity: self.cluster.capacity(node) }
    }
}

/// An instance whose moves are being enumerated. `N` is the number of lanes in use in each half of
/// the score.
pub(super) struct MovingInstance<'a, const N: usize> {
    pub(super) search: &'a MoveSearch<'a>,
    pub(super) instance: InstanceIdx,
    pub(super) demand: &'a Demand,
    pub(super) footprint: Footprint,
    pub(super) old: Placement,
    /// The location penalty of the current placement.
    misplacement: i64,
    /// Whether soft limits are ignored because of the options. `force_primary` and
    /// `force_secondary` are also set if the primary or the secondary node is offline.
    pub(super) force: bool,
    pub(super) force_primary: bool,
    pub(super) force_secondary: bool,
    /// The load of the primary node without the instance.
    pub(super) primary_load_after: Load,
    /// The change in the guest half of the score when the guest leaves the primary node.
    pub(super) removal_delta: HalfDelta<N>,
}

impl<'a, const N: usize> MovingInstance<'a, N> {
    fn new(search: &'a MoveSearch<'a>, instance: InstanceIdx) -> Self {
        let MoveSearch { cluster, layout, estimator, options, .. } = *search;
        let demand = cluster.demand(instance);
        let old = layout.placement(instance);
        let is_offline = |node: NodeIdx| cluster.capacity(node).is_offline;
        let force = options.ignore_soft_errors;
        let node = old.primary;
        let capacity = cluster.capacity(node);
        let mut primary_load_after = *layout.load(node);
        let n_conflicts = layout.node_instances[node.index()].n_conflicts(demand, 1);
        primary_load_after.remove_primary(capacity, demand, n_conflicts, 0);
        let footprint = Footprint::new(demand);
        Self {
            search,
            instance,
            demand,
            old,
            misplacement: misplacement(cluster, demand, old),
            force,
            force_primary: force || is_offline(node),
            force_secondary: force || old.secondary.is_some_and(is_offline),
            primary_load_after,
            removal_delta: footprint.guest_delta(estimator, NodeRef { idx: node, capacity }, false),
            footprint,
        }
    }

    /// The change in penalties if `node` had this load.
    pub(super) fn penalty_delta(&self, node: NodeIdx, load: &Load) -> i64 {
        let MoveSearch { cluster, layout, estimator, .. } = self.search;
        estimator.penalty_delta(cluster.capacity(node), node, layout.load(node), load)
    }

    #[inline]
    pub(super) fn n_conflicts(&self, node: NodeIdx) -> i64 {
        let n_own = u32::from(node == self.old.primary);
        self.search.layout.node_instances[node.index()].n_conflicts(self.demand, n_own)
    }

    /// Checks whether the instance fits on a node that it does not use yet. If so, returns the
    /// change in penalties.
    #[inline]
    pub(super) fn check_new_primary(&self, node: NodeIdx, force: bool) -> Option<i64> {
        let MoveSearch { cluster, layout, .. } = self.search;
        let capacity = cluster.capacity(node);
        let load = layout.load(node);
        let demand = self.demand;
        let n_conflicts = self.n_conflicts(node);
        layout.check_devices(cluster, self.instance, node).ok()?;
        load.check_primary(capacity, demand, n_conflicts, force).ok()?;
        Some(load.penalty_delta_with(capacity, demand, n_conflicts))
    }

    /// The change in the penalties for failure domains, which do not depend on node loads.
    #[inline]
    fn location_penalty_delta(&self, placement: Placement) -> i64 {
        let MoveSearch { cluster, estimator, .. } = self.search;
        let penalty = misplacement(cluster, self.demand, placement) - self.misplacement;
        if self.demand.exclusion_tags.is_empty() {
            return penalty;
        }
        let from = Some(self.old.primary);
        penalty + estimator.balance().exclusion_delta(cluster, from, placement.primary, self.demand)
    }

    /// Offers a move. `disks` and `guest_score` are the two halves of its score.
    #[inline]
    pub(super) fn offer(
        &self,
        sink: &mut impl MoveSink,
        action: Move,
        placement: Placement,
        disks: &HalfDelta<N>,
        penalty: i64,
        guest_score: f64,
    ) {
        let penalty = penalty + self.location_penalty_delta(placement);
        let score = self.search.estimator.disk_score(disks, penalty) + guest_score;
        sink.offer(score, (self.instance, action), placement);
    }

    /// The guest half of the score if the guest ran on `node`.
    #[inline]
    pub(super) fn guest_score_on(&self, node: NodeIdx) -> f64 {
        let estimator = self.search.estimator;
        let addition = self.footprint.guest_delta(estimator, self.search.node_ref(node), true);
        estimator.guest_score(&self.removal_delta.plus(&addition))
    }

    fn offer_shared(&self, sink: &mut impl MoveSink) {
        let MoveSearch { cluster, estimator, targets, .. } = *self.search;
        let old = self.old.primary;
        let source_penalty = self.penalty_delta(old, &self.primary_load_after);
        let removal: HalfDelta<N> =
            self.footprint.disk_delta(estimator, self.search.node_ref(old), false);
        for &node in targets.iter().filter(|&&node| node != old) {
            if !cluster.can_migrate(old, node) {
                continue;
            }
            let Some(penalty) = self.check_new_primary(node, self.force_primary) else { continue };
            let addition = self.footprint.disk_delta(estimator, self.search.node_ref(node), true);
            let placement = Placement { primary: node, ..self.old };
            let disks = removal.plus(&addition);
            let penalty = source_penalty + penalty;
            self.offer(
                sink,
                Move::FailoverToAny(node),
                placement,
                &disks,
                penalty,
                self.guest_score_on(node),
            );
        }
    }

    fn offer_mirrored(&self, secondary: NodeIdx, sink: &mut impl MoveSink) {
        let MoveSearch { cluster, targets, options, .. } = *self.search;
        let old = self.old.primary;
        let moves = MirroredMoves::new(self, secondary);
        if options.instance_moves && !cluster.capacity(secondary).is_offline {
            moves.offer_failover(sink);
        }
        if !options.disk_moves {
            return;
        }
        for &node in targets.iter().filter(|&&node| node != old && node != secondary) {
            moves.offer(node, sink);
        }
    }
}

fn misplacement(cluster: &Cluster, demand: &Demand, placement: Placement) -> i64 {
    if cluster.capacity(placement.primary).is_offline || demand.is_forthcoming {
        0
    } else {
        cluster.misplacement(demand, placement)
    }
}
