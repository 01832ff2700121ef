//! The cost of moving an instance.

use crate::balance::Step;
use crate::cluster::{Cluster, Demand, Move, Placement, to_f64};

/// The amount of data that moves send over the network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// The size of the copied disks.
    pub copied_mib: i64,
    /// The memory of the migrated guests.
    pub migrated_mib: i64,
}

/// The cost of migrating a GiB of memory relative to copying a GiB of disk. A migration slows the
/// guest down and pauses it at the end.
const MIGRATION_WEIGHT: f64 = 2.0;

impl Cost {
    /// The cost of one move.
    #[must_use]
    pub fn for_move(demand: &Demand, action: Move) -> Self {
        let (n_copies, n_migrations) = match action {
            Move::Failover | Move::FailoverToAny(_) => (0, 1),
            Move::ReplaceSecondary(_) => (1, 0),
            Move::ReplaceAndFailover(_) | Move::FailoverAndReplace(_) => (1, 1),
            Move::ReplacePrimary(_) => (1, 2),
            Move::ReplaceBoth(..) => (2, 1),
        };
        let memory = if demand.uses_memory { demand.memory_mib } else { 0 };
        Self { copied_mib: n_copies * demand.disk_mib, migrated_mib: n_migrations * memory }
    }

    /// The total cost of `steps`.
    #[must_use]
    pub fn for_steps(cluster: &Cluster, steps: &[Step]) -> Self {
        let costs =
            steps.iter().map(|step| Self::for_move(cluster.demand(step.instance), step.action));
        costs.fold(Self::default(), |sum, cost| Self {
            copied_mib: sum.copied_mib + cost.copied_mib,
            migrated_mib: sum.migrated_mib + cost.migrated_mib,
        })
    }

    /// The cost as a single number, in GiB of disk copying.
    #[must_use]
    pub fn weight_gib(self) -> f64 {
        let migrated = MIGRATION_WEIGHT * to_f64(self.migrated_mib);
        (to_f64(self.copied_mib) + migrated) / 1024.0
    }
}

/// The single move that leads from one placement to another, or `None` if they are equal.
pub(super) fn move_between(from: Placement, to: Placement) -> Option<Move> {
    let (Some(old_secondary), Some(new_secondary)) = (from.secondary, to.secondary) else {
        return (from.primary != to.primary).then_some(Move::FailoverToAny(to.primary));
    };
    if from == to {
        return None;
    }
    let action = if to.primary == old_secondary && new_secondary == from.primary {
        Move::Failover
    } else if to.primary == from.primary {
        Move::ReplaceSecondary(new_secondary)
    } else if new_secondary == from.primary {
        Move::ReplaceAndFailover(to.primary)
    } else if new_secondary == old_secondary {
        Move::ReplacePrimary(to.primary)
    } else if to.primary == old_secondary {
        Move::FailoverAndReplace(new_secondary)
    } else {
        Move::ReplaceBoth(to.primary, new_secondary)
    };
    Some(action)
}
