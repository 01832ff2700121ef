//! Reordering and simplifying the moves of a plan.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BinaryHeap};

use super::cost::{Cost, move_between};
use super::state::{GAIN_MIN, PlanState};
use crate::balance::{BalanceOptions, Step};
use crate::cluster::{Change, Layout};
use crate::index::InstanceIdx;

/// The maximum number of passes over the moves that could not be undone yet.
const ROUNDS_MAX: usize = 16;

/// The gain of a move divided by its cost, with a total order.
#[derive(Clone, Copy, PartialEq)]
struct GainPerCost(f64);

impl Eq for GainPerCost {}

impl Ord for GainPerCost {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.total_cmp(&other.0)
    }
}

impl PartialOrd for GainPerCost {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Orders moves by undoing them from the final layout. The move with the lowest gain per cost is
/// undone first, so it is executed last.
struct Reorderer<'a> {
    start: &'a Layout,
    state: PlanState<'a>,
    options: &'a BalanceOptions,
}

impl Reorderer<'_> {
    /// Returns the gain per cost of an instance's move, and the change that undoes the move.
    fn rate_undo(&self, instance: InstanceIdx) -> (GainPerCost, Change) {
        let PlanState { cluster, layout, running, .. } = &self.state;
        let origin = self.start.placement(instance);
        let placement = layout.placement(instance);
        let undo = layout.forced_change(cluster, instance, origin);
        let estimator = running.estimator();
        let gain = estimator.score_after(cluster, layout, &undo) - estimator.current_score();
        let cost = move_between(origin, placement)
            .map(|action| Cost::for_move(cluster.demand(instance), action));
        (GainPerCost(gain / (cost.unwrap_or_default().weight_gib() + 1.0)), undo)
    }

    /// Undoes a move if it is feasible as the last of the remaining moves.
    fn try_undo(&mut self, instance: InstanceIdx, undo: &Change) -> bool {
        let cluster = self.state.cluster;
        let placement = self.state.layout.placement(instance);
        self.state.apply(undo);
        let layout = &self.state.layout;
        let origin = layout.placement(instance);
        let force = self.options.ignore_soft_errors;
        let is_possible = move_between(origin, placement).is_some_and(|action| {
            self.options.allows(cluster, origin, action)
                && layout.try_move(cluster, instance, action, force).is_ok()
        });
        if !is_possible {
            let redo = layout.forced_change(cluster, instance, placement);
            self.state.apply(&redo);
        }
        is_possible
    }

    /// Returns the instances in reverse move order, or `None` if some move could not be undone.
    fn run(&mut self, moved: Vec<InstanceIdx>) -> Option<Vec<InstanceIdx>> {
        let mut undone = Vec::with_capacity(moved.len());
        let mut rest = moved;
        for _ in 0..ROUNDS_MAX {
            let n_before = undone.len();
            let mut heap: BinaryHeap<Reverse<(GainPerCost, InstanceIdx)>> = rest
                .drain(..)
                .map(|instance| Reverse((self.rate_undo(instance).0, instance)))
                .collect();
            // The gain of a move depends on the other moves, so recompute it when it is popped.
            while let Some(Reverse((_, instance))) = heap.pop() {
                let (gain_per_cost, undo) = self.rate_undo(instance);
                let is_next = heap.peek().is_none_or(|Reverse((next, _))| gain_per_cost <= *next);
                let has_gain = gain_per_cost.0 >= GAIN_MIN;
                if has_gain && !is_next {
                    heap.push(Reverse((gain_per_cost, instance)));
                } else if has_gain && self.try_undo(instance, &undo) {
                    undone.push(instance);
                } else {
                    rest.push(instance);
                }
            }
            if rest.is_empty() {
                return Some(undone);
            }
            if undone.len() == n_before {
                break;
            }
        }
        None
    }
}

/// Reaches `goal` with one move per instance, ordered by descending gain per cost. Returns `None`
/// if no order is found in which every move is feasible and lowers the score.
pub(super) fn order_by_gain<'a>(
    start: &PlanState<'a>,
    goal: &PlanState<'a>,
    options: &BalanceOptions,
) -> Option<PlanState<'a>> {
    let mut moved: Vec<InstanceIdx> = goal.steps.iter().map(|step| step.instance).collect();
    moved.sort_unstable();
    moved.dedup();
    moved.retain(|&instance| start.layout.placement(instance) != goal.layout.placement(instance));
    let n_moved = moved.len();
    let mut reorderer = Reorderer { start: &start.layout, state: goal.clone(), options };
    let undone = reorderer.run(moved)?;
    let mut state = start.clone();
    for instance in undone.into_iter().rev() {
        state.try_move_to(instance, goal.layout.placement(instance), options);
    }
    (state.steps.len() == n_moved).then_some(state)
}

/// The maximum number of moves replayed to remove detours. It keeps this pass short.
const REPLAYED_MOVES_MAX: usize = 100_000;

/// Replaces several moves of the same instance by one direct move, where that is possible.
pub(super) fn remove_detours<'a>(
    start: &PlanState<'a>,
    plan: PlanState<'a>,
    options: &BalanceOptions,
) -> PlanState<'a> {
    let mut n_moves: BTreeMap<InstanceIdx, usize> = BTreeMap::new();
    for step in &plan.steps {
        *n_moves.entry(step.instance).or_default() += 1;
    }
    let detoured = n_moves.iter().filter(|(_, n)| **n > 1).map(|(instance, _)| *instance);
    let mut best = plan;
    let mut n_replayed = 0;
    for instance in detoured {
        let is_own = |step: &Step| step.instance == instance;
        let first = best.steps.iter().position(is_own);
        let last = best.steps.iter().rposition(is_own);
        for index in first.into_iter().chain(last) {
            if n_replayed > REPLAYED_MOVES_MAX {
                return best;
            }
            n_replayed += best.steps.len();
            if let Some(better) = replay_without_detour(start, &best, instance, index, options) {
                best = better;
                break;
            }
        }
    }
    best
}

/// Replays the plan with a single move for `instance`, at step `index`.
fn replay_without_detour<'a>(
    start: &PlanState<'a>,
    plan: &PlanState<'a>,
    instance: InstanceIdx,
    index: usize,
    options: &BalanceOptions,
) -> Option<PlanState<'a>> {
    let mut state = start.clone();
    for (position, step) in plan.steps.iter().enumerate() {
        let to = if step.instance != instance {
            step.to
        } else if position == index {
            plan.layout.placement(instance)
        } else {
            continue;
        };
        // An instance that ends up on its original nodes needs no move.
        let is_there = state.layout.placement(step.instance) == to;
        if !is_there && !state.try_move_to(step.instance, to, options) {
            return None;
        }
    }
    (state.cost_gib <= plan.cost_gib).then_some(state)
}
