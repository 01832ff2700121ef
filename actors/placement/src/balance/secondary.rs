//! Memory reservation on a candidate secondary node.

use super::candidates::MovingInstance;
use crate::cluster::{Capacity, Load};
use crate::index::NodeIdx;

/// A possible secondary node. It has passed the checks that do not depend on the primary node.
#[derive(Clone, Copy, Debug)]
pub(super) struct SecondaryCandidate {
    unallocated_mib: i64,
    reserved_mib: i64,
    /// The memory to reserve for the instance, or `i64::MIN` if the instance is forthcoming.
    own_mib: i64,
    /// Whether the node is allowed to fail N+1 afterwards.
    may_fail_n1: bool,
    /// The additional penalty if the node fails N+1: its instances, including this one.
    n_instances: i64,
    /// The penalty change if the node does not fail N+1.
    penalty: i64,
}

/// A node's reserved memory with the new replica, and the penalty change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reservation {
    pub(super) reserved_mib: i64,
    pub(super) penalty: i64,
}

impl SecondaryCandidate {
    /// Checks a node that the instance does not use yet.
    #[inline]
    pub(super) fn new<const N: usize>(
        guest: &MovingInstance<'_, N>,
        capacity: &Capacity,
        load: &Load,
        force: bool,
    ) -> Option<Self> {
        let n_instances = load.n_primaries + load.n_secondaries;
        let is_penalized = load.fails_n1 && !guest.demand.is_forthcoming;
        let penalty = if is_penalized { -n_instances } else { 0 };
        Self::build(guest, capacity, load, false, force, penalty)
    }

    /// Checks one of the instance's current nodes. `load` must not include the instance.
    pub(super) fn for_own_node<const N: usize>(
        guest: &MovingInstance<'_, N>,
        node: NodeIdx,
        load: &Load,
        has_disks: bool,
        force: bool,
    ) -> Option<Self> {
        let capacity = guest.search.cluster.capacity(node);
        let mut with_replica = *load;
        with_replica.add_secondary_unchecked(capacity, guest.demand, 0);
        with_replica.fails_n1 &= guest.demand.is_forthcoming;
        let penalty = guest.penalty_delta(node, &with_replica);
        Self::build(guest, capacity, load, has_disks, force, penalty)
    }

    #[inline]
    fn build<const N: usize>(
        guest: &MovingInstance<'_, N>,
        capacity: &Capacity,
        load: &Load,
        has_disks: bool,
        force: bool,
        penalty: i64,
    ) -> Option<Self> {
        let demand = guest.demand;
        let own_mib = demand.failover_memory_mib;
        load.check_secondary(capacity, demand, own_mib, has_disks, force).ok()?;
        let is_real = !demand.is_forthcoming;
        let is_scored = is_real && !capacity.is_offline;
        Some(Self {
            unallocated_mib: load.unallocated_memory_mib(capacity),
            reserved_mib: load.reserved_memory_mib,
            own_mib: if is_real { own_mib } else { i64::MIN },
            may_fail_n1: force || load.fails_n1 || !is_real,
            n_instances: if is_scored { load.n_primaries + load.n_secondaries + 1 } else { 0 },
            penalty,
        })
    }

    /// Computes the reservation, given the `peer_memory_mib` that the node already reserves for the
    /// primary node. Returns `None` if the node would fail N+1 and is not allowed to.
    #[inline]
    pub(super) fn reserve(&self, peer_memory_mib: i64) -> Option<Reservation> {
        let reserved_mib = self.reserved_mib.max(peer_memory_mib.saturating_add(self.own_mib));
        let fails = self.unallocated_mib <= reserved_mib;
        let penalty = self.penalty + if fails { self.n_instances } else { 0 };
        (!fails || self.may_fail_n1).then_some(Reservation { reserved_mib, penalty })
    }
}
