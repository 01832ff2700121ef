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
        let Search { cluster, layout, outlook, options, .. } = *guest.search;
        let old = guest.old.primary;
        let demand = guest.demand;
        let here = guest.search.at(old);
        let there = guest.search.at(secondary);
        let is_offline = here.1.is_offline;
        let leaves_primary =
            options.instance_moves && (!options.restricted_migration || is_offline);
        let use_secondary = options.instance_moves && !there.1.is_offline;

        let mut stays = guest.left;
        let can_stay = stays.add_primary(here.1, demand, (guest.n_conflicts(old), 0), true).is_ok();
        let left = layout.without_secondary(cluster, guest.instance, secondary);
        let mut between = left;
        let against = (guest.n_conflicts(secondary), 0);
        let is_promoted = cluster.can_migrate(old, secondary)
            && between.add_primary(there.1, demand, against, guest.force_primary).is_ok();
        let n_left_faults =
            (guest.new_faults(old, &guest.left), guest.new_faults(secondary, &left));
        let promoted = is_promoted.then(|| {
            let n_faults = guest.new_faults(secondary, &between) + n_left_faults.0;
            (n_faults, guest.score_on(secondary))
        });
        between.remove_primary(there.1, demand, against.0, 0);
        let keeper = |node, load, force| Keeper::again(guest, node, load, (false, force));
        let leaves = |at| guest.footprint.copy(outlook, at, false);
        Self {
            guest,
            secondary,
            left: (
                leaves(here),
                leaves(there).with_reserved(outlook, there, left.reserved_memory_mib),
            ),
            relieved: Part::NONE.with_reserved(outlook, there, left.reserved_memory_mib),
            stays: can_stay.then(|| guest.new_faults(old, &stays) + n_left_faults.1),
            demoted: keeper(old, &guest.left, guest.force_secondary),
            returned: promoted.and_then(|_| keeper(secondary, &between, guest.force_primary)),
            promoted,
            n_left_faults,
            of_guests: outlook.with_guests(&Part::<N>::NONE),
            leaves_primary,
            passes_secondary: leaves_primary && use_secondary && !options.restricted_migration,
            may_use_both: leaves_primary && use_secondary,
        }
    }

    /// Offers the failover, which swaps the roles of the two nodes.
    pub(super) fn offer_failover(&self, offers: &mut impl Offers) {
        let Self { guest, secondary, .. } = *self;
        let Search { cluster, layout, outlook, .. } = *guest.search;
        let Some((n_faults, of_guests)) = self.promoted else { return };
        let old = guest.old.primary;
        let flags = (cluster.capacity(old).is_offline, guest.force_primary);
        let keeper = Keeper::again(guest, old, &guest.left, flags);
        let kept = layout.kept(old, secondary);
        let Some(kept) = keeper.and_then(|keeper| keeper.keep(kept)) else { return };
        let copies = self.relieved.with_reserved(outlook, guest.search.at(old), kept.reserved_mib);
        let place = Place { primary: secondary, secondary: Some(old) };
        // The old node does not lose the instance, as was counted.
        let n_faults = n_faults - self.n_left_faults.0 + kept.n_faults;
        guest.offer(offers, (Move::Failover, place), (&copies, n_faults), of_guests);
    }

    /// Offers all moves that copy the disks to `node`, which the instance does not use yet.
    #[inline]
    pub(super) fn offer(&self, node: NodeIdx, offers: &mut impl Offers) {
        let Self { guest, secondary, .. } = *self;
        let Search { layout, outlook, .. } = *guest.search;
        let old = guest.old.primary;
        let load = layout.load(node);
        let at = guest.search.at(node);
        let comes = guest.footprint.copy(outlook, at, true);
        let keeper = |force| Keeper::new(guest, at.1, load, force);
        let usual = keeper(guest.force_secondary);
        if let (Some(n_faults), Some(keeper)) = (self.stays, &usual)
            && let Some(kept) = keeper.keep(layout.kept(node, old))
        {
            let copies = comes.plus(&self.left.1).with_reserved(outlook, at, kept.reserved_mib);
            let place = Place { primary: old, secondary: Some(node) };
            let copies = (&copies, n_faults + kept.n_faults);
            guest.offer(offers, (Move::ReplaceSecondary(node), place), copies, self.of_guests);
        }
        if !self.leaves_primary {
            return;
        }
        self.offer_as_primary(node, &comes, offers);
        let other = if guest.force_primary == guest.force_secondary {
            usual
        } else {
            keeper(guest.force_primary)
        };
        if self.may_use_both
            && let (Some((n_faults, of_guests)), Some(keeper)) = (self.promoted, other)
            && let Some(kept) = keeper.keep(layout.kept(node, secondary))
        {
            let copies = comes.plus(&self.left.0).plus(&self.relieved);
            let copies = copies.with_reserved(outlook, at, kept.reserved_mib);
            let place = Place { primary: secondary, secondary: Some(node) };
            let copies = (&copies, n_faults + kept.n_faults);
            guest.offer(offers, (Move::FailoverAndReplace(node), place), copies, of_guests);
        }
    }

    /// Offers the moves that make `node` the primary node.
    #[inline]
    fn offer_as_primary(&self, node: NodeIdx, comes: &Part<N>, offers: &mut impl Offers) {
        let Self { guest, secondary, .. } = *self;
        let Search { cluster, layout, outlook, .. } = *guest.search;
        let old = guest.old.primary;
        let goes_directly = cluster.can_migrate(old, node);
        let passes = self.passes_secondary
            && self.returned.is_some()
            && cluster.can_migrate(secondary, node);
        if !goes_directly && !passes {
            return;
        }
        // Leaving an offline primary by way of the secondary may exceed the target's soft limits.
        let wished = guest.comes(node, guest.force);
        let may_be_forced = guest.force_primary && !guest.force;
        let forced = || guest.comes(node, true).filter(|_| may_be_forced);
        let Some(n_faults) = wished.or_else(forced) else { return };
        let of_guests = guest.score_on(node);
        if wished.is_some()
            && goes_directly
            && let Some(keeper) = &self.demoted
            && let Some(kept) = keeper.keep(layout.kept(old, node))
        {
            let copies = comes.plus(&self.left.1);
            let copies = copies.with_reserved(outlook, guest.search.at(old), kept.reserved_mib);
            let place = Place { primary: node, secondary: Some(old) };
            let copies = (&copies, n_faults + kept.n_faults + self.n_left_faults.1);
            guest.offer(offers, (Move::ReplaceAndFailover(node), place), copies, of_guests);
        }
        if passes
            && let Some(keeper) = &self.returned
            && let Some(kept) = keeper.keep(layout.kept(secondary, node))
        {
            let at = guest.search.at(secondary);
            let copies = comes.plus(&self.left.0).with_reserved(outlook, at, kept.reserved_mib);
            let place = Place { primary: node, secondary: Some(secondary) };
            let copies = (&copies, n_faults + kept.n_faults + self.n_left_faults.0);
            guest.offer(offers, (Move::ReplacePrimary(node), place), copies, of_guests);
        }
    }
}
