//! Reordering and simplifying the moves of a plan.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BinaryHeap};

use super::cost::{Cost, move_between};
use super::state::{GAIN_MIN, State};
use crate::balance::{BalanceOptions, Step};
use crate::cluster::{Change, Layout};
use crate::index::InstanceIdx;

/// The maximum number of passes over the moves that could not be undone yet.
const ROUNDS_MAX: usize = 16;

/// The gain of a move divided by its cost, with a total order.
#[derive(Clone, Copy, PartialEq)]
struct Worth(f64);

impl Eq for Worth {}

impl Ord for Worth {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.total_cmp(&other.0)
    }
}

impl PartialOrd for Worth {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Orders moves by undoing them from the final layout. The move with the lowest gain per cost is
/// undone first, so it is executed last.
struct Peeler<'a> {
    start: &'a Layout,
    state: State<'a>,
    options: &'a BalanceOptions,
}

impl Peeler<'_> {
    /// Returns the gain per cost of an instance's move, and the change that undoes the move.
    fn without(&self, instance: InstanceIdx) -> (Worth, Change) {
        let State { cluster, layout, running, .. } = &self.state;
        let origin = self.start.place(instance);
        let placement = layout.place(instance);
        let undo = layout.displaced(cluster, instance, origin);
        let estimator = running.outlook();
        let gain = estimator.score_after(cluster, layout, &undo) - estimator.present();
        let cost = move_between(origin, placement)
            .map(|action| Cost::of(cluster.demand(instance), action));
        (Worth(gain / (cost.unwrap_or_default().weight_gib() + 1.0)), undo)
    }

    /// Undoes a move if it is feasible as the last of the remaining moves.
    fn peel(&mut self, instance: InstanceIdx, undo: &Change) -> bool {
        let cluster = self.state.cluster;
        let placement = self.state.layout.place(instance);
        self.state.make(undo);
        let layout = &self.state.layout;
        let origin = layout.place(instance);
        let force = self.options.ignore_soft_errors;
        let is_possible = move_between(origin, placement).is_some_and(|action| {
            self.options.allows(cluster, origin, action)
                && layout.attempt(cluster, instance, action, force).is_ok()
        });
        if !is_possible {
            let redo = layout.displaced(cluster, instance, placement);
            self.state.make(&redo);
        }
        is_possible
    }

    /// Returns the instances in reverse move order, or `None` if some move could not be undone.
    fn run(&mut self, moved: Vec<InstanceIdx>) -> Option<Vec<InstanceIdx>> {
        let mut undone = Vec::with_capacity(moved.len());
        let mut rest = moved;
        for _ in 0..ROUNDS_MAX {
            let n_before = undone.len();
            let mut heap: BinaryHeap<Reverse<(Worth, InstanceIdx)>> = rest
                .drain(..)
                .map(|instance| Reverse((self.without(instance).0, instance)))
                .collect();
            // The gain of a move depends on the other moves, so recompute it when it is popped.
            while let Some(Reverse((_, instance))) = heap.pop() {
                let (gain_per_cost, undo) = self.without(instance);
                let is_next = heap.peek().is_none_or(|Reverse((next, _))| gain_per_cost <= *next);
                let has_gain = gain_per_cost.0 >= GAIN_MIN;
                if has_gain && !is_next {
                    heap.push(Reverse((gain_per_cost, instance)));
                } else if has_gain && self.peel(instance, &undo) {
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
pub(super) fn ordered<'a>(
    start: &State<'a>,
    goal: &State<'a>,
    options: &BalanceOptions,
) -> Option<State<'a>> {
    let mut moved: Vec<InstanceIdx> = goal.steps.iter().map(|step| step.instance).collect();
    moved.sort_unstable();
    moved.dedup();
    moved.retain(|&instance| start.layout.place(instance) != goal.layout.place(instance));
    let n_moved = moved.len();
    let mut reorderer = Peeler { start: &start.layout, state: goal.clone(), options };
    let undone = reorderer.run(moved)?;
    let mut state = start.clone();
    for instance in undone.into_iter().rev() {
        state.bring(instance, goal.layout.place(instance), options);
    }
    (state.steps.len() == n_moved).then_some(state)
}

/// The maximum number of moves replayed to remove detours. It keeps this pass short.
const REPLAYED_MAX: usize = 100_000;

/// Replaces several moves of the same instance by one direct move, where that is possible.
pub(super) fn direct<'a>(
    start: &State<'a>,
    plan: State<'a>,
    options: &BalanceOptions,
) -> State<'a> {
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
            if n_replayed > REPLAYED_MAX {
                return best;
            }
            n_replayed += best.steps.len();
            if let Some(better) = without_detour(start, &best, instance, index, options) {
                best = better;
                break;
            }
        }
    }
    best
}

/// Replays the plan with a single move for `instance`, at step `index`.
fn without_detour<'a>(
    start: &State<'a>,
    plan: &State<'a>,
    instance: InstanceIdx,
    index: usize,
    options: &BalanceOptions,
) -> Option<State<'a>> {
    let mut state = start.clone();
    for (position, step) in plan.steps.iter().enumerate() {
        let to = if step.instance != instance {
            step.to
        } else if position == index {
            plan.layout.place(instance)
        } else {
            continue;
        };
        // An instance that ends up on its original nodes needs no move.
        let is_there = state.layout.place(step.instance) == to;
        if !is_there && !state.bring(step.instance, to, options) {
            return None;
        }
    }
    (state.cost_gib <= plan.cost_gib).then_some(state)
}
