//! The first moves of a plan, which repair broken affinity rules even if the score gets worse.

use std::cmp::{Ordering, Reverse};

use super::cost::move_between;
use super::state::PlanState;
use crate::balance::BalanceOptions;
use crate::cluster::{Change, Move, Placement};
use crate::index::{InstanceIdx, NodeIdx};

/// Gathers each rule's instances on one of `nodes`, if all of them can get there. The node that has
/// most of them is tried first.
pub(super) fn gather(state: &mut PlanState<'_>, nodes: &[NodeIdx], options: &BalanceOptions) {
    let cluster = state.cluster;
    for members in cluster.kept_together() {
        let host_of = |member: &InstanceIdx| state.layout.placement(*member).primary;
        let is_wanted = !options.evacuate_only
            || members.iter().any(|member| cluster.capacity(host_of(member)).is_offline);
        if !is_wanted
            || !state.layout.is_split(cluster, members)
            || !members.iter().all(|member| nodes.contains(&host_of(member)))
        {
            continue;
        }
        let mut targets = nodes.to_vec();
        targets.retain(|node| !cluster.capacity(*node).is_offline);
        targets.sort_by_cached_key(|&node| {
            let n_present = members.iter().filter(|member| host_of(member) == node).count();
            let free_mib = state.layout.load(node).available_memory_mib(cluster.capacity(node));
            Reverse((n_present, free_mib))
        });
        if let Some(gathered) =
            targets.into_iter().find_map(|node| gather_on(state, members, node, options))
        {
            *state = gathered;
        }
    }
}

fn gather_on<'a>(
    start: &PlanState<'a>,
    members: &[InstanceIdx],
    node: NodeIdx,
    options: &BalanceOptions,
) -> Option<PlanState<'a>> {
    let mut state = start.clone();
    for &instance in members.iter().filter(|&&one| start.layout.placement(one).primary != node) {
        let (action, change) = find_move(&state, instance, node, options)?;
        state.add_step(action, &change);
    }
    Some(state)
}

/// Moves each instance that shares its node against a rule to the best node that allows it.
pub(super) fn separate(state: &mut PlanState<'_>, nodes: &[NodeIdx], options: &BalanceOptions) {
    let cluster = state.cluster;
    for instance in cluster.instances() {
        let from = state.layout.placement(instance);
        if !state.layout.breaks_apart_rule(cluster, instance, from.primary)
            || !nodes.contains(&from.primary)
            || !options.may_move(cluster, instance, from)
        {
            continue;
        }
        let estimator = state.running.estimator();
        let score = |change: &Change| estimator.score_after(cluster, &state.layout, change);
        let is_target = |node: &&NodeIdx| {
            !cluster.capacity(**node).is_offline
                && !state.layout.breaks_apart_rule(cluster, instance, **node)
        };
        let targets = nodes.iter().filter(is_target);
        let moves = targets.filter_map(|&node| find_move(state, instance, node, options));
        // A failover to the secondary node copies nothing.
        let rank = |(action, change): &(Move, Change)| (*action != Move::Failover, score(change));
        let best = moves.min_by(|a, b| rank(a).partial_cmp(&rank(b)).unwrap_or(Ordering::Equal));
        if let Some((action, change)) = best {
            state.add_step(action, &change);
        }
    }
}

/// The move that makes `node` the instance's primary node, if it is allowed and feasible.
fn find_move(
    state: &PlanState<'_>,
    instance: InstanceIdx,
    node: NodeIdx,
    options: &BalanceOptions,
) -> Option<(Move, Change)> {
    let cluster = state.cluster;
    let from = state.layout.placement(instance);
    let to = Placement { primary: node, secondary: from.secondary.map(|_| from.primary) };
    let action = move_between(from, to)?;
    let is_allowed = cluster.demand(instance).is_movable
        && options.allows(cluster, from, action)
        && options.n_moves_max.is_none_or(|n_max| state.steps.len() < n_max);
    let change = state.layout.try_move(cluster, instance, action, options.ignore_soft_errors);
    Some((action, change.ok().filter(|_| is_allowed)?))
}
