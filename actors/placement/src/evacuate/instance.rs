//! Evacuation of a single instance.

use super::{EvacuateError, EvacuateMode, FailedMove, Moves};
use crate::cluster::{Change, Cluster, Layout, Move};
use crate::description::Mirroring;
use crate::failure::FailMode;
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::{Balance, Finalists, Moments, Outlook};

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
    how: fn(NodeIdx) -> Move,
    force: bool,
) -> Result<(Move, Change), EvacuateError> {
    let mut balance = Balance::new(cluster, layout, members);
    let moments = Moments::of(&balance);
    let outlook = Outlook::new(&balance, &moments);
    let mut finalists = Finalists::new(f64::INFINITY);
    let mut refused = Vec::new();
    for &node in targets {
        match layout.attempt(cluster, instance, how(node), force) {
            Ok(change) => {
                let score = outlook.score_after(cluster, layout, &change);
                finalists.offer(score, || (how(node), change));
            }
            Err(reason) => refused.push((node, reason)),
        }
    }
    let mut best: Option<(f64, Move, Change)> = None;
    for (how, change) in finalists.into_candidates() {
        let score = balance.score_after(cluster, layout, &change);
        if best.as_ref().is_none_or(|(lowest, ..)| score <= *lowest) {
            best = Some((score, how, change));
        }
    }
    best.map(|(_, how, change)| (how, change)).ok_or_else(|| no_node(cluster, &refused))
}

fn no_node(cluster: &Cluster, refused: &[(NodeIdx, FailMode)]) -> EvacuateError {
    let name = |node: NodeIdx| cluster.description.node(node).name.clone();
    let refusals = refused.iter().map(|&(node, reason)| (name(node), reason)).collect();
    EvacuateError::NoNode { refusals }
}

/// Finds the moves that take an instance off the nodes that `mode` selects. With
/// [`EvacuateMode::All`], the targets may be in another group.
pub(super) fn leave(
    cluster: &Cluster,
    layout: &Layout,
    instance: InstanceIdx,
    mode: EvacuateMode,
    members: &[NodeIdx],
    targets: &[NodeIdx],
    force: bool,
) -> Result<Moves, EvacuateError> {
    let template = cluster.description.instance(instance).template;
    let one = |how| {
        relocate(cluster, layout, instance, members, targets, how, force).map(|found| vec![found])
    };
    match (template.mirroring(), mode) {
        (Mirroring::None, _) => Err(EvacuateError::NotMirrored(template)),
        (Mirroring::External, EvacuateMode::Secondary) => Err(EvacuateError::NoSecondary(template)),
        (Mirroring::External, _) => one(Move::FailoverToAny),
        (Mirroring::Internal, EvacuateMode::Primary) => {
            let change = layout.attempt(cluster, instance, Move::Failover, force);
            change.map(|change| vec![(Move::Failover, change)]).map_err(EvacuateError::Failover)
        }
        (Mirroring::Internal, EvacuateMode::Secondary) => one(Move::ReplaceSecondary),
        (Mirroring::Internal, EvacuateMode::All) => {
            let both = Both { cluster, instance, force };
            both.leave(layout, members, targets)
        }
    }
}

/// Finds a new primary and a new secondary node for a DRBD instance.
struct Both<'a> {
    cluster: &'a Cluster,
    instance: InstanceIdx,
    force: bool,
}

impl Both<'_> {
    fn next(
        &self,
        (layout, moves): &mut (Layout, Moves),
        how: Move,
        attempt: &'static str,
    ) -> Result<(), FailedMove> {
        let change = layout.attempt(self.cluster, self.instance, how, self.force);
        let change = change.map_err(|reason| FailedMove { attempt, reason })?;
        layout.make(self.cluster, &change);
        moves.push((how, change));
        Ok(())
    }

    /// Makes `node` the primary node. These moves are the same for every new secondary.
    fn to_primary(&self, layout: &Layout, node: NodeIdx) -> Result<(Layout, Moves), FailedMove> {
        let mut state = (layout.clone(), Moves::new());
        if self.cluster.capacity(layout.place(self.instance).primary).is_offline {
            self.next(&mut state, Move::Failover, "Failing over to the secondary")?;
        }
        let copy = Move::ReplaceSecondary(node);
        self.next(&mut state, copy, "Changing secondary to new primary")?;
        self.next(&mut state, Move::Failover, "Failing over to new primary")?;
        Ok(state)
    }

    fn leave(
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
            let (layout, _) = match self.to_primary(layout, primary) {
                Ok(state) => state,
                Err(failed) => {
                    last = Some(failed);
                    continue;
                }
            };
            let balance = Balance::new(cluster, &layout, members);
            let moments = Moments::of(&balance);
            let outlook = Outlook::new(&balance, &moments);
            for secondary in others {
                let how = Move::ReplaceSecondary(secondary);
                match layout.attempt(cluster, instance, how, force) {
                    Ok(change) => {
                        let score = outlook.score_after(cluster, &layout, &change);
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
            let mut state = self.to_primary(layout, primary)?;
            let how = Move::ReplaceSecondary(secondary);
            self.next(&mut state, how, "Changing secondary to final secondary")?;
            let score = Balance::new(cluster, &state.0, members).score();
            if best.as_ref().is_none_or(|(lowest, _)| score <= *lowest) {
                best = Some((score, state.1));
            }
        }
        let best = best.map(|(_, moves)| moves);
        best.ok_or(EvacuateError::NoPair { last })
    }
}
