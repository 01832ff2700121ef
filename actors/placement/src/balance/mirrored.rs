//! Enumeration of the moves of a DRBD instance.

use super::candidates::{MoveSearch, MoveSink, MovingInstance};
use super::secondary::SecondaryCandidate;
use crate::cluster::{Move, Placement};
use crate::index::NodeIdx;
use crate::score::HalfDelta;

/// The terms that all moves of a DRBD instance share. An `Option` field is `None` if the node
/// cannot take that role.
pub(super) struct MirroredMoves<'a, const N: usize> {
    guest: &'a MovingInstance<'a, N>,
    secondary: NodeIdx,
    /// The effect of removing the replica from the primary node and from the secondary node.
    replica_removal: (HalfDelta<N>, HalfDelta<N>),
    /// The change in the secondary node's reserved memory if it becomes the primary node.
    reserve_release: HalfDelta<N>,
    /// The penalty change if the guest stays and the secondary node is replaced.
    primary_stays: Option<i64>,
    /// The penalty change and the guest half of the score if the secondary becomes the primary.
    promoted: Option<(i64, f64)>,
    /// The penalty change on the primary and on the secondary node if the instance leaves it.
    removal_penalties: (i64, i64),
    /// The old primary node in the role of the secondary.
    demoted: Option<SecondaryCandidate>,
    /// The secondary node back in its role after it has temporarily been the primary.
    restored_secondary: Option<SecondaryCandidate>,
    /// The guest half of the score if no guest moves.
    guest_score: f64,
    may_leave_primary: bool,
    may_pass_secondary: bool,
    may_use_both: bool,
}

impl<'a, const N: usize> MirroredMoves<'a, N> {
    pub(super) fn new(guest: &'a MovingInstance<'a, N>, secondary: NodeIdx) -> Self {
        let MoveSearch { cluster, layout, estimator, options, .. } = *guest.search;
        let old = guest.old.primary;
        let demand = guest.demand;
        let primary_ref = guest.search.node_ref(old);
        let secondary_ref = guest.search.node_ref(secondary);
        let is_offline = primary_ref.capacity.is_offline;
        let may_leave_primary =
            options.instance_moves && (!options.restricted_migration || is_offline);
        let use_secondary = options.instance_moves && !secondary_ref.capacity.is_offline;

        let mut primary_load = guest.primary_load_after;
        let can_stay = primary_load
            .add_primary(primary_ref.capacity, demand, guest.n_conflicts(old), 0, true)
            .is_ok();
        let secondary_load = layout.secondary_load_without(cluster, guest.instance, secondary);
        let mut interim_load = secondary_load;
        let n_conflicts = guest.n_conflicts(secondary);
        let is_promoted = cluster.can_migrate(old, secondary)
            && layout.check_devices(cluster, guest.instance, secondary).is_ok()
            && interim_load
                .add_primary(secondary_ref.capacity, demand, n_conflicts, 0, guest.force_primary)
                .is_ok();
        let removal_penalties = (
            guest.penalty_delta(old, &guest.primary_load_after),
            guest.penalty_delta(secondary, &secondary_load),
        );
        let promoted = is_promoted.then(|| {
            let penalty = guest.penalty_delta(secondary, &interim_load) + removal_penalties.0;
            (penalty, guest.guest_score_on(secondary))
        });
        interim_load.remove_primary(secondary_ref.capacity, demand, n_conflicts, 0);
        let as_secondary =
            |node, load, force| SecondaryCandidate::for_own_node(guest, node, load, false, force);
        let removal = |node| guest.footprint.disk_delta(estimator, node, false);
        Self {
            guest,
            secondary,
            replica_removal: (
                removal(primary_ref),
                removal(secondary_ref).with_reserved(
                    estimator,
                    secondary_ref,
                    secondary_load.reserved_memory_mib,
                ),
            ),
            reserve_release: HalfDelta::NONE.with_reserved(
                estimator,
                secondary_ref,
                secondary_load.reserved_memory_mib,
            ),
            primary_stays: can_stay
                .then(|| guest.penalty_delta(old, &primary_load) + removal_penalties.1),
            demoted: as_secondary(old, &guest.primary_load_after, guest.force_secondary),
            restored_secondary: promoted
                .and_then(|_| as_secondary(secondary, &interim_load, guest.force_primary)),
            promoted,
            removal_penalties,
            guest_score: estimator.guest_score(&HalfDelta::<N>::NONE),
            may_leave_primary,
            may_pass_secondary: may_leave_primary && use_secondary && !options.restricted_migration,
            may_use_both: may_leave_primary && use_secondary,
        }
    }

    /// Offers the failover, which swaps the roles of the two nodes.
    pub(super) fn offer_failover(&self, sink: &mut impl MoveSink) {
        let Self { guest, secondary, .. } = *self;
        let MoveSearch { cluster, layout, estimator, .. } = *guest.search;
        let Some((penalty, guest_score)) = self.promoted else { return };
        let old = guest.old.primary;
        let is_offline = cluster.capacity(old).is_offline;
        let candidate = SecondaryCandidate::for_own_node(
            guest,
            old,
            &guest.primary_load_after,
            is_offline,
            guest.force_primary,
        );
        let peer_memory = layout.peer_memory_mib(old, secondary);
        let Some(reservation) = candidate.and_then(|candidate| candidate.reserve(peer_memory))
        else {
            return;
        };
        let disks = self.reserve_release.with_reserved(
            estimator,
            guest.search.node_ref(old),
            reservation.reserved_mib,
        );
        let placement = Placement { primary: secondary, secondary: Some(old) };
        // `promoted` assumes that the instance leaves the old primary node, but here it stays.
        let penalty = penalty - self.removal_penalties.0 + reservation.penalty;
        guest.offer(sink, Move::Failover, placement, &disks, penalty, guest_score);
    }

    /// Offers all moves that copy the disks to `node`, which the instance does not use yet.
    #[inline]
    pub(super) fn offer(&self, node: NodeIdx, sink: &mut impl MoveSink) {
        let Self { guest, secondary, .. } = *self;
        let MoveSearch { layout, estimator, .. } = *guest.search;
        let old = guest.old.primary;
        let load = layout.load(node);
        let node_ref = guest.search.node_ref(node);
        let addition = guest.footprint.disk_delta(estimator, node_ref, true);
        let as_secondary = |force| SecondaryCandidate::new(guest, node_ref.capacity, load, force);
        let for_replace = as_secondary(guest.force_secondary);
        if let (Some(penalty), Some(candidate)) = (self.primary_stays, &for_replace)
            && let Some(reservation) = candidate.reserve(layout.peer_memory_mib(node, old))
        {
            let disks = addition.plus(&self.replica_removal.1).with_reserved(
                estimator,
                node_ref,
                reservation.reserved_mib,
            );
            let placement = Placement { primary: old, secondary: Some(node) };
            let penalty = penalty + reservation.penalty;
            guest.offer(
                sink,
                Move::ReplaceSecondary(node),
                placement,
                &disks,
                penalty,
                self.guest_score,
            );
        }
        if !self.may_leave_primary {
            return;
        }
        self.offer_as_primary(node, &addition, sink);
        let for_failover = if guest.force_primary == guest.force_secondary {
            for_replace
        } else {
            as_secondary(guest.force_primary)
        };
        if self.may_use_both
            && let (Some((penalty, guest_score)), Some(candidate)) = (self.promoted, for_failover)
            && let Some(reservation) = candidate.reserve(layout.peer_memory_mib(node, secondary))
        {
            let disks = addition.plus(&self.replica_removal.0).plus(&self.reserve_release);
            let disks = disks.with_reserved(estimator, node_ref, reservation.reserved_mib);
            let placement = Placement { primary: secondary, secondary: Some(node) };
            let penalty = penalty + reservation.penalty;
            guest.offer(
                sink,
                Move::FailoverAndReplace(node),
                placement,
                &disks,
                penalty,
                guest_score,
            );
        }
    }

    /// Offers the moves that make `node` the primary node.
    #[inline]
    fn offer_as_primary(&self, node: NodeIdx, addition: &HalfDelta<N>, sink: &mut impl MoveSink) {
        let Self { guest, secondary, .. } = *self;
        let MoveSearch { cluster, layout, estimator, .. } = *guest.search;
        let old = guest.old.primary;
        let goes_directly = cluster.can_migrate(old, node);
        let goes_via_secondary = self.may_pass_secondary
            && self.restored_secondary.is_some()
            && cluster.can_migrate(secondary, node);
        if !goes_directly && !goes_via_secondary {
            return;
        }
        // A guest that leaves an offline primary by way of the secondary may exceed the target's
        // soft limits.
        let unforced = guest.check_new_primary(node, guest.force);
        let may_be_forced = guest.force_primary && !guest.force;
        let forced = || guest.check_new_primary(node, true).filter(|_| may_be_forced);
        let Some(penalty) = unforced.or_else(forced) else { return };
        let guest_score = guest.guest_score_on(node);
        if unforced.is_some()
            && goes_directly
            && let Some(candidate) = &self.demoted
            && let Some(reservation) = candidate.reserve(layout.peer_memory_mib(old, node))
        {
            let disks = addition.plus(&self.replica_removal.1);
            let disks = disks.with_reserved(
                estimator,
                guest.search.node_ref(old),
                reservation.reserved_mib,
            );
            let placement = Placement { primary: node, secondary: Some(old) };
            let penalty = penalty + reservation.penalty + self.removal_penalties.1;
            guest.offer(
                sink,
                Move::ReplaceAndFailover(node),
                placement,
                &disks,
                penalty,
                guest_score,
            );
        }
        if goes_via_secondary
            && let Some(candidate) = &self.restored_secondary
            && let Some(reservation) = candidate.reserve(layout.peer_memory_mib(secondary, node))
        {
            let node_ref = guest.search.node_ref(secondary);
            let disks = addition.plus(&self.replica_removal.0).with_reserved(
                estimator,
                node_ref,
                reservation.reserved_mib,
            );
            let placement = Placement { primary: node, secondary: Some(secondary) };
            let penalty = penalty + reservation.penalty + self.removal_penalties.0;
            guest.offer(sink, Move::ReplacePrimary(node), placement, &disks, penalty, guest_score);
        }
    }
}
