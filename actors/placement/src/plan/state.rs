//! A partial plan: the moves so far, the resulting layout, and its incrementally updated score.

use super::cost::{Cost, move_between};
use crate::balance::{BalanceOptions, Step};
use crate::cluster::{Change, Cluster, Layout, Move, Placement};
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::{Balance, RunningScore};

/// The minimum gain of a move. Anything smaller may be a rounding error.
pub(super) const GAIN_MIN: f64 = 1e-7;

/// A layout and the moves that led to it.
#[derive(Clone, Debug)]
pub(super) struct PlanState<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) layout: Layout,
    pub(super) running: RunningScore,
    pub(super) steps: Vec<Step>,
    /// The total cost of the steps, as computed by [`Cost::weight_gib`].
    pub(super) cost_gib: f64,
}

impl<'a> PlanState<'a> {
    pub(super) fn new(cluster: &'a Cluster, layout: &Layout, nodes: &[NodeIdx]) -> Self {
        let running = RunningScore::new(Balance::new(cluster, layout, nodes));
        Self { cluster, layout: layout.clone(), running, steps: Vec::new(), cost_gib: 0.0 }
    }

    pub(super) fn score(&self) -> f64 {
        self.running.estimator().current_score()
    }

    /// Applies a change without recording a step.
    pub(super) fn apply(&mut self, change: &Change) {
        self.running.apply(self.cluster, &self.layout, change);
        self.layout.apply(self.cluster, change);
    }

    /// Applies a move and records it as a step.
    pub(super) fn add_step(&mut self, action: Move, change: &Change) {
        let instance = change.instance;
        let from = self.layout.placement(change.instance);
        self.apply(change);
        self.cost_gib += Cost::for_move(self.cluster.demand(instance), action).weight_gib();
        self.steps.push(Step { instance, action, from, to: change.placement, score: self.score() });
    }

    /// Whether a forthcoming instance would move next to an instance with the same exclusion tag.
    /// Ganeti allows this as long as the score does not get worse, but creating the instance then
    /// causes a conflict.
    pub(super) fn has_tag_conflict(&self, instance: InstanceIdx, to: Placement) -> bool {
        let demand = self.cluster.demand(instance);
        let from = self.layout.placement(instance).primary;
        let to = to.primary;
        demand.is_forthcoming
            && from != to
            && self.layout.node_instances[to.index()].n_conflicts(demand, 0) > 0
    }

    /// Moves an instance to the placement `to` if a single move that is allowed and feasible gets
    /// it there and lowers the score. Returns whether it moved.
    pub(super) fn try_move_to(
        &mut self,
        instance: InstanceIdx,
        to: Placement,
        options: &BalanceOptions,
    ) -> bool {
        let from = self.layout.placement(instance);
        let Some(action) = move_between(from, to) else { return false };
        if self.has_tag_conflict(instance, to) || !options.allows(self.cluster, from, action) {
            return false;
        }
        let force = options.ignore_soft_errors;
        let Ok(change) = self.layout.try_move(self.cluster, instance, action, force) else {
            return false;
        };
        let estimator = self.running.estimator();
        let score = estimator.score_after(self.cluster, &self.layout, &change);
        let gains = score <= estimator.current_score() - GAIN_MIN;
        if gains {
            self.add_step(action, &change);
        }
        gains
    }
}
