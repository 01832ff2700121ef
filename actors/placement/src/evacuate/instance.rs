//! Evacuation of a single instance.

use super::{EvacuateError, EvacuateMode, FailedMove, Moves};
use crate::cluster::{Change, Cluster, Layout, Move};
use crate::description::{Constraints, Mirroring};
use crate::failure::FailMode;
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::{Balance, Finalists, Moments, ScoreEstimator};

/// Finds the target that gives `members` the lowest score. On a tie, the last target wins.
///
/// # Errors
/// [`EvacuateError::NoNode`], with the reason for each target.
pub(crate) fn relocate(
    cluster: &Cluster,
    layout: &Layout,
    instance: InstanceIdx,
    members: &[NodeIdx],
    targets: &[NodeIdx],
    make_move: fn(NodeIdx) -> Move,
    force: bool,
) -> Result<(Move, Change), EvacuateError> {
    let mut balance = Balance::new(cluster, layout, members);
    let moments = Moments::new(&balance);
    let estimator = ScoreEstimator::new(&balance, &moments);
    let mut finalists = Finalists::new(f64::INFINITY);
    let mut rejected = Vec::new();
    // By the score alone, a forced move could break an affinity rule although it does not have to.
    let follows_rules = |node: NodeIdx| {
        layout.try_move(cluster, instance, make_move(node), force).is_ok_and(|change| {
            let primary = change.placement.primary;
            layout.check_together(cluster, instance, primary).is_ok()
                && !layout.breaks_apart_rule(cluster, instance, primary)
        })
    };
    let Constraints { apart, together, .. } = &cluster.description.instance(instance).constraints;
    let can_follow_rules =
        (together.is_some() || !apart.is_empty()) && targets.iter().copied().any(follows_rules);
    for &node in targets.iter().filter(|&&node| !can_follow_rules || follows_rules(node)) {
        match layout.try_move(cluster, instance, make_move(node), force) {
            Ok(change) => {
                let score = estimator.score_after(cluster, layout, &change);
                finalists.offer(score, || (make_move(node), change));
            }
            Err(reason) => rejected.push((node, reason)),
        }
    }
    let mut best: Option<(f64, Move, Change)> = None;
    for (action, change) in finalists.into_candidates() {
        let score = balance.score_after(cluster, layout, &change);
        if best.as_ref().is_none_or(|(lowest, ..)| score <= *lowest) {
            best = Some((score, action, change));
        }
    }
    best.map(|(_, action, change)| (action, change))
        .ok_or_else(|| no_node_error(cluster, &rejected))
}

/// Finds the best new primary node among `targets`. Unlike [`evacuate`](super::evacuate), it also
/// places an instance whose disks have to be copied. A mirrored instance swaps its nodes, so its
/// only target is its secondary node. `force` ignores the soft limits.
///
/// # Errors
/// [`EvacuateError::NoNode`], with the reason for each target.
pub fn find_new_primary(
    cluster: &Cluster,
    layout: &Layout,
    instance: InstanceIdx,
    targets: &[NodeIdx],
    force: bool,
) -> Result<Change, EvacuateError> {
    let group_of = |node: NodeIdx| cluster.capacity(node).group;
    let mut groups: Vec<_> = targets.iter().map(|&node| group_of(node)).collect();
    groups.dedup();
    let members: Vec<NodeIdx> =
        cluster.nodes().filter(|&node| groups.contains(&group_of(node))).collect();
    let is_mirrored = layout.placement(instance).secondary.is_some();
    let make_move = if is_mirrored { |_| Move::Failover } else { Move::FailoverToAny };
    relocate(cluster, layout, instance, &members, targets, make_move, force)
        .map(|(_, change)| change)
}

fn no_node_error(cluster: &Cluster, rejected: &[(NodeIdx, FailMode)]) -> EvacuateError {
    let name = |node: NodeIdx| cluster.description.node(node).name.clone();
    let failures = rejected.iter().map(|&(node, reason)| (name(node), reason)).collect();
    EvacuateError::NoNode { failures }
}

/// Finds the moves that take an instance off the nodes that `mode` selects. With
/// [`EvacuateMode::All`], the targets may be in another group.
pub(super) fn evacuate_instance(
    cluster: &Cluster,
    layout: &Layout,
    instance: InstanceIdx,
    mode: EvacuateMode,
    members: &[NodeIdx],
    targets: &[NodeIdx],
    force: bool,
) -> Result<Moves, EvacuateError> {
    let template = cluster.description.instance(instance).template;
    let single_move = |make_move| {
        relocate(cluster, layout, instance, members, targets, make_move, force)
            .map(|best| vec![best])
    };
    match (template.mirroring(), mode) {
        (Mirroring::None, _) => Err(EvacuateError::NotMirrored(template)),
        (Mirroring::External, EvacuateMode::Secondary) => Err(EvacuateError::NoSecondary(template)),
        (Mirroring::External, _) => single_move(Move::FailoverToAny),
        (Mirroring::Internal, EvacuateMode::Primary) => {
            let change = layout.try_move(cluster, instance, Move::Failover, force);
            change.map(|change| vec![(Move::Failover, change)]).map_err(EvacuateError::Failover)
        }
        (Mirroring::Internal, EvacuateMode::Secondary) => single_move(Move::ReplaceSecondary),
        (Mirroring::Internal, EvacuateMode::All) => {
            let relocation = PairRelocation { cluster, instance, force };
            relocation.find_moves(layout, members, targets)
        }
    }
}

/// Finds a new primary and a new secondary node for a DRBD instance.
struct PairRelocation<'a> {
    cluster: &'a Cluster,
    instance: InstanceIdx,
    force: bool,
}

impl PairRelocation<'_> {
    fn apply_move(
        &self,
        layout: &mut Layout,
        moves: &mut Moves,
        action: Move,
        attempt: &'static str,
    ) -> Result<(), FailedMove> {
        let change = layout.try_move(self.cluster, self.instance, action, self.force);
        let change = change.map_err(|reason| FailedMove { attempt, reason })?;
        layout.apply(self.cluster, &change);
        moves.push((action, change));
        Ok(())
    }

    /// Makes `node` the primary node. These moves are the same for every new secondary.
    fn move_primary(&self, layout: &Layout, node: NodeIdx) -> Result<(Layout, Moves), FailedMove> {
        let mut layout = layout.clone();
        let mut moves = Moves::new();
        if self.cluster.capacity(layout.placement(self.instance).primary).is_offline {
            self.apply_move(
                &mut layout,
                &mut moves,
                Move::Failover,
                "Failing over to the secondary",
            )?;
        }
        let replace = Move::ReplaceSecondary(node);
        self.apply_move(&mut layout, &mut moves, replace, "Changing secondary to new primary")?;
        self.apply_move(&mut layout, &mut moves, Move::Failover, "Failing over to new primary")?;
        Ok((layout, moves))
    }

    fn find_moves(
        &self,
        layout: &Layout,
        members: &[NodeIdx],
        targets: &[NodeIdx],
    ) -> Result<Moves, EvacuateError> {
        let Self { cluster, instance, force } = *self;
        let mut last = None;
        let mut finalists = Finalists::new(f64::INFINITY);
        for &primary in targets {
            let mut others = targets.iter().copied().filter(|&node| node != primary).peekable();
            if others.peek().is_none() {
                continue;
            }
            let (layout, _) = match self.move_primary(layout, primary) {
                Ok(state) => state,
                Err(failed) => {
                    last = Some(failed);
                    continue;
                }
            };
            let balance = Balance::new(cluster, &layout, members);
            let moments = Moments::new(&balance);
            let estimator = ScoreEstimator::new(&balance, &moments);
            for secondary in others {
                let action = Move::ReplaceSecondary(secondary);
                match layout.try_move(cluster, instance, action, force) {
                    Ok(change) => {
                        let score = estimator.score_after(cluster, &layout, &change);
                        finalists.offer(score, || (primary, secondary));
                    }
                    Err(reason) => {
                        let attempt = "Changing secondary to final secondary";
                        last = Some(FailedMove { attempt, reason });
                    }
                }
            }
        }
        let mut best: Option<(f64, Moves)> = None;
        for (primary, secondary) in finalists.into_candidates() {
            let (mut layout, mut moves) = self.move_primary(layout, primary)?;
            let action = Move::ReplaceSecondary(secondary);
            self.apply_move(
                &mut layout,
                &mut moves,
                action,
                "Changing secondary to final secondary",
            )?;
            let score = Balance::new(cluster, &layout, members).score();
            if best.as_ref().is_none_or(|(lowest, _)| score <= *lowest) {
                best = Some((score, moves));
            }
        }
        let best = best.map(|(_, moves)| moves);
        best.ok_or(EvacuateError::NoPair { last })
    }
}
