//! What it costs to bring an instance from one place to another.

use crate::balance::Step;
use crate::cluster::{Cluster, Demand, Move, Place, fraction};

/// What has to go over the network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// Disks that are copied.
    pub copied_mib: i64,
    /// Memory of guests that migrate.
    pub migrated_mib: i64,
}

/// How much a GiB of memory counts beside one of disks: its guest is slower while it is copied, and
/// stands still at the end.
const MIGRATION_WEIGHT: f64 = 2.0;

impl Cost {
    /// What one move costs.
    #[must_use]
    pub fn of(demand: &Demand, how: Move) -> Self {
        let (n_copies, n_migrations) = match how {
            Move::Failover | Move::FailoverToAny(_) => (0, 1),
            Move::ReplaceSecondary(_) => (1, 0),
            Move::ReplaceAndFailover(_) | Move::FailoverAndReplace(_) => (1, 1),
            Move::ReplacePrimary(_) => (1, 2),
            Move::ReplaceBoth(..) => (2, 1),
        };
        let memory = if demand.uses_memory { demand.memory_mib } else { 0 };
        Self { copied_mib: n_copies * demand.disk_mib, migrated_mib: n_migrations * memory }
    }

    /// What some moves cost together.
    #[must_use]
    pub fn of_all(cluster: &Cluster, steps: &[Step]) -> Self {
        let costs = steps.iter().map(|step| Self::of(cluster.demand(step.instance), step.how));
        costs.fold(Self::default(), |sum, cost| Self {
            copied_mib: sum.copied_mib + cost.copied_mib,
            migrated_mib: sum.migrated_mib + cost.migrated_mib,
        })
    }

    /// Both as one number: GiB of disks that would be as bad.
    #[must_use]
    pub fn weight_gib(self) -> f64 {
        let migrated = MIGRATION_WEIGHT * fraction(self.migrated_mib);
        (fraction(self.copied_mib) + migrated) / 1024.0
    }
}

/// The one move from a place to another; nothing if they are the same.
pub(super) fn move_between(from: Place, to: Place) -> Option<Move> {
    let (Some(old), Some(new)) = (from.secondary, to.secondary) else {
        return (from.primary != to.primary).then_some(Move::FailoverToAny(to.primary));
    };
    let left = from.primary;
    let taken = to.primary;
    match () {
        () if from == to => None,
        () if taken == old && new == left => Some(Move::Failover),
        () if taken == left => Some(Move::ReplaceSecondary(new)),
        () if new == left => Some(Move::ReplaceAndFailover(taken)),
        () if new == old => Some(Move::ReplacePrimary(taken)),
        () if taken == old => Some(Move::FailoverAndReplace(new)),
        () => Some(Move::ReplaceBoth(taken, new)),
    }
}
