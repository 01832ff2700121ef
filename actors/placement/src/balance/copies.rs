//! Enumeration of the moves of a DRBD instance.

use super::candidates::{Guest, Offers, Search};
use super::keeper::Keeper;
use crate::cluster::{Move, Place};
use crate::index::NodeIdx;
use crate::score::Part;

/// The terms that all moves of a DRBD instance share. An `Option` field is `None` if the node
/// cannot take that role.
pub(super) struct Copies<'a, const N: usize> {
    guest: &'a Guest<'a, N>,
    secondary: NodeIdx,
    /// The effect of removing the replica from the primary node and from the secondary node.
    left: (Part<N>, Part<N>),
    /// The change in the secondary node's reserved memory if it becomes the primary node.
    relieved: Part<N>,
    /// The penalty change if the guest stays and the secondary node is replaced.
    stays: Option<i64>,
    /// The penalty change and the guest half of the score if the secondary becomes the primary.
    promoted: Option<(i64, f64)>,
    /// The penalty change on the primary and on the secondary node if the instance leaves it.
    n_left_faults: (i64, i64),
    /// The old primary node in the role of the secondary.
    demoted: Option<Keeper>,
    /// The secondary node back in its role after it has temporarily been the primary.
    returned: Option<Keeper>,
    /// The guest half of the score if no guest moves.
    of_guests: f64,
    leaves_primary: bool,
    passes_secondary: bool,
    may_use_both: bool,
}

impl<'a, const N: usize> Copies<'a, N> {
    pub(super) fn new(guest: &'a Guest<'a, N>, secondary: NodeIdx) -> Self {
        let Search { cluster, layout, outlook: estimator, options, .. } = *guest.search;
        let old = guest.old.primary;
        let demand = guest.demand;
        let primary_ref = guest.search.at(old);
        let secondary_ref = guest.search.at(secondary);
        let is_offline = primary_ref.capacity.is_offline;
        let may_leave_primary =
            options.instance_moves && (!options.restricted_migration || is_offline);
        let use_secondary = options.instance_moves && !secondary_ref.capacity.is_offline;

        let mut primary_load = guest.left;
        let can_stay = primary_load
            .add_primary(primary_ref.capacity, demand, guest.n_conflicts(old), 0, true)
            .is_ok();
        let secondary_load = layout.without_secondary(cluster, guest.instance, secondary);
        let mut interim_load = secondary_load;
        let n_conflicts = guest.n_conflicts(secondary);
        let is_promoted = cluster.can_migrate(old, secondary)
            && interim_load
                .add_primary(secondary_ref.capacity, demand, n_conflicts, 0, guest.force_primary)
                .is_ok();
        let removal_penalties =
            (guest.new_faults(old, &guest.left), guest.new_faults(secondary, &secondary_load));
        let promoted = is_promoted.then(|| {
            let penalty = guest.new_faults(secondary, &interim_load) + removal_penalties.0;
            (penalty, guest.score_on(secondary))
        });
        interim_load.remove_primary(secondary_ref.capacity, demand, n_conflicts, 0);
        let as_secondary = |node, load, force| Keeper::again(guest, node, load, false, force);
        let removal = |node| guest.footprint.copy(estimator, node, false);
        Self {
            guest,
            secondary,
            left: (
                removal(primary_ref),
                removal(secondary_ref).with_reserved(
                    estimator,
                    secondary_ref,
                    secondary_load.reserved_memory_mib,
                ),
            ),
            relieved: Part::NONE.with_reserved(
                estimator,
                secondary_ref,
                secondary_load.reserved_memory_mib,
            ),
            stays: can_stay.then(|| guest.new_faults(old, &primary_load) + removal_penalties.1),
            demoted: as_secondary(old, &guest.left, guest.force_secondary),
            returned: promoted
                .and_then(|_| as_secondary(secondary, &interim_load, guest.force_primary)),
            promoted,
            n_left_faults: removal_penalties,
            of_guests: estimator.with_guests(&Part::<N>::NONE),
            leaves_primary: may_leave_primary,
            passes_secondary: may_leave_primary && use_secondary && !options.restricted_migration,
            may_use_both: may_leave_primary && use_secondary,
        }
    }

    /// Offers the failover, which swaps the roles of the two nodes.
    pub(super) fn offer_failover(&self, sink: &mut impl Offers) {
        let Self { guest, secondary, .. } = *self;
        let Search { cluster, layout, outlook: estimator, .. } = *guest.search;
        let Some((penalty, guest_score)) = self.promoted else { return };
        let old = guest.old.primary;
        let is_offline = cluster.capacity(old).is_offline;
        let candidate = Keeper::again(guest, old, &guest.left, is_offline, guest.force_primary);
        let peer_memory = layout.kept(old, secondary);
        let Some(reservation) = candidate.and_then(|candidate| candidate.keep(peer_memory)) else {
            return;
        };
        let disks =
            self.relieved.with_reserved(estimator, guest.search.at(old), reservation.reserved_mib);
        let placement = Place { primary: secondary, secondary: Some(old) };
        // `promoted` assumes that the instance leaves the old primary node, but here it stays.
        let penalty = penalty - self.n_left_faults.0 + reservation.n_faults;
        guest.offer(sink, Move::Failover, placement, &disks, penalty, guest_score);
    }

    /// Offers all moves that copy the disks to `node`, which the instance does not use yet.
    #[inline]
    pub(super) fn offer(&self, node: NodeIdx, sink: &mut impl Offers) {
        let Self { guest, secondary, .. } = *self;
        let Search { layout, outlook: estimator, .. } = *guest.search;
        let old = guest.old.primary;
        let load = layout.load(node);
        let node_ref = guest.search.at(node);
        let addition = guest.footprint.copy(estimator, node_ref, true);
        let as_secondary = |force| Keeper::new(guest, node_ref.capacity, load, force);
        let for_replace = as_secondary(guest.force_secondary);
        if let (Some(penalty), Some(candidate)) = (self.stays, &for_replace)
            && let Some(reservation) = candidate.keep(layout.kept(node, old))
        {
            let disks = addition.plus(&self.left.1).with_reserved(
                estimator,
                node_ref,
                reservation.reserved_mib,
            );
            let placement = Place { primary: old, secondary: Some(node) };
            let penalty = penalty + reservation.n_faults;
            guest.offer(
                sink,
                Move::ReplaceSecondary(node),
                placement,
                &disks,
                penalty,
                self.of_guests,
            );
        }
        if !self.leaves_primary {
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
            && let Some(reservation) = candidate.keep(layout.kept(node, secondary))
        {
            let disks = addition.plus(&self.left.0).plus(&self.relieved);
            let disks = disks.with_reserved(estimator, node_ref, reservation.reserved_mib);
            let placement = Place { primary: secondary, secondary: Some(node) };
            let penalty = penalty + reservation.n_faults;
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
    fn offer_as_primary(&self, node: NodeIdx, addition: &Part<N>, sink: &mut impl Offers) {
        let Self { guest, secondary, .. } = *self;
        let Search { cluster, layout, outlook: estimator, .. } = *guest.search;
        let old = guest.old.primary;
        let goes_directly = cluster.can_migrate(old, node);
        let goes_via_secondary = self.passes_secondary
            && self.returned.is_some()
            && cluster.can_migrate(secondary, node);
        if !goes_directly && !goes_via_secondary {
            return;
        }
        // Leaving an offline primary by way of the secondary may exceed the target's soft limits.
        let unforced = guest.comes(node, guest.force);
        let may_be_forced = guest.force_primary && !guest.force;
        let forced = || guest.comes(node, true).filter(|_| may_be_forced);
        let Some(penalty) = unforced.or_else(forced) else { return };
        let guest_score = guest.score_on(node);
        if unforced.is_some()
            && goes_directly
            && let Some(candidate) = &self.demoted
            && let Some(reservation) = candidate.keep(layout.kept(old, node))
        {
            let disks = addition.plus(&self.left.1);
            let disks =
                disks.with_reserved(estimator, guest.search.at(old), reservation.reserved_mib);
            let placement = Place { primary: node, secondary: Some(old) };
            let penalty = penalty + reservation.n_faults + self.n_left_faults.1;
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
            && let Some(candidate) = &self.returned
            && let Some(reservation) = candidate.keep(layout.kept(secondary, node))
        {
            let node_ref = guest.search.at(secondary);
            let disks = addition.plus(&self.left.0).with_reserved(
                estimator,
                node_ref,
                reservation.reserved_mib,
            );
            let placement = Place { primary: node, secondary: Some(secondary) };
            let penalty = penalty + reservation.n_faults + self.n_left_faults.0;
            guest.offer(sink, Move::ReplacePrimary(node), placement, &disks, penalty, guest_score);
        }
    }
}
