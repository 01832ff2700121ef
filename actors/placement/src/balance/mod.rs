//! Balancing: the search for moves that lower the score of a node group.

mod candidates;
mod mirrored;
mod secondary;
mod steepest;
#[cfg(test)]
mod tests;

pub(crate) use candidates::{Candidate, MoveSearch, MoveSink};
pub use steepest::{SteepestDescent, Step};

use crate::cluster::{Cluster, Move, Placement};
use crate::index::{InstanceIdx, NodeIdx};

/// The allowed moves and the stop criteria. The defaults are those of hbal(1).
#[derive(Clone, Debug, PartialEq)]
pub struct BalanceOptions {
    /// Whether disks may be copied.
    pub disk_moves: bool,
    /// Whether instances may change their primary node.
    pub instance_moves: bool,
    /// Whether the moves that also copy disks may migrate guests only off offline nodes.
    pub restricted_migration: bool,
    /// Whether to ignore soft limits, such as policy ratios and exclusion tags.
    pub ignore_soft_errors: bool,
    /// Whether only instances with an offline node are moved.
    pub evacuate_only: bool,
    /// The minimum gain per move once the score is at or below `gain_min_applies_below`.
    pub gain_min: f64,
    /// The score at or below which `gain_min` applies.
    pub gain_min_applies_below: f64,
    /// Balancing stops when the score is within this distance of the optimum.
    pub optimum_tolerance: f64,
    /// The maximum number of moves.
    pub n_moves_max: Option<usize>,
}

impl BalanceOptions {
    /// Whether `evacuate_only` allows an instance with this placement to move. One that is kept
    /// with others never moves alone.
    pub(crate) fn may_move(
        &self,
        cluster: &Cluster,
        instance: InstanceIdx,
        placement: Placement,
    ) -> bool {
        let n_nodes = if cluster.demand(instance).has_secondary { 2 } else { 1 };
        let is_offline = |node: NodeIdx| cluster.capacity(node).is_offline;
        !cluster.demand(instance).is_kept_together
            && (!self.evacuate_only || placement.nodes().take(n_nodes).any(is_offline))
    }

    /// Whether the options allow this move from the placement `from`.
    pub(crate) fn allows(&self, cluster: &Cluster, from: Placement, action: Move) -> bool {
        let is_offline = |node: NodeIdx| cluster.capacity(node).is_offline;
        let may_leave_primary =
            self.instance_moves && (!self.restricted_migration || is_offline(from.primary));
        let can_use_secondary = !from.secondary.is_some_and(is_offline);
        match action {
            Move::Failover => self.instance_moves && can_use_secondary,
            Move::FailoverToAny(_) => self.instance_moves,
            Move::ReplaceSecondary(_) => self.disk_moves,
            Move::ReplaceAndFailover(_) | Move::ReplaceBoth(..) => {
                self.disk_moves && may_leave_primary
            }
            Move::FailoverAndReplace(_) => {
                self.disk_moves && may_leave_primary && can_use_secondary
            }
            Move::ReplacePrimary(_) => {
                self.disk_moves
                    && may_leave_primary
                    && can_use_secondary
                    && !self.restricted_migration
            }
        }
    }

    /// The score that a move must beat to be worthwhile.
    pub(crate) fn score_to_beat(&self, score: f64) -> f64 {
        if score > self.gain_min_applies_below { score } else { score - self.gain_min }
    }
}

impl Default for BalanceOptions {
    fn default() -> Self {
        Self {
            disk_moves: true,
            instance_moves: true,
            restricted_migration: false,
            ignore_soft_errors: false,
            evacuate_only: false,
            gain_min: 1e-2,
            gain_min_applies_below: 1e-1,
            optimum_tolerance: 1e-9,
            n_moves_max: None,
        }
    }
}
