//! A layout whose score follows each change, with the moves that led there.

use super::cost::{Cost, move_between};
use crate::balance::{BalanceOptions, Step};
use crate::cluster::{Change, Cluster, Layout, Move, Place};
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::{Balance, Running};

/// The least that a move has to gain: what is less may be rounding.
pub(super) const GAIN_MIN: f64 = 1e-7;

/// Where instances are, and how they came there.
#[derive(Clone, Debug)]
pub(super) struct State<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) layout: Layout,
    pub(super) running: Running,
    pub(super) steps: Vec<Step>,
    /// What the steps cost.
    pub(super) cost_gib: f64,
}

impl<'a> State<'a> {
    pub(super) fn new(cluster: &'a Cluster, layout: &Layout, nodes: &[NodeIdx]) -> Self {
        let running = Running::new(Balance::new(cluster, layout, nodes));
        Self { cluster, layout: layout.clone(), running, steps: Vec::new(), cost_gib: 0.0 }
    }

    pub(super) fn score(&self) -> f64 {
        self.running.outlook().present()
    }

    /// Makes a change that is no step.
    pub(super) fn make(&mut self, change: &Change) {
        self.running.follow(self.cluster, &self.layout, change);
        self.layout.make(self.cluster, change);
    }

    /// Makes a move.
    pub(super) fn step(&mut self, how: Move, change: &Change) {
        let instance = change.instance;
        let from = self.layout.place(change.instance);
        self.make(change);
        self.cost_gib += Cost::of(self.cluster.demand(instance), how).weight_gib();
        self.steps.push(Step { instance, how, from, to: change.place, score: self.score() });
    }

    /// Whether an instance that is only planned would come to run beside one with the same
    /// exclusion tag. Ganeti lets it, as long as it does not get worse; who then makes it has a
    /// conflict.
    pub(super) fn collides(&self, instance: InstanceIdx, to: Place) -> bool {
        let demand = self.cluster.demand(instance);
        let from = self.layout.place(instance).primary;
        let to = to.primary;
        demand.is_forthcoming
            && from != to
            && self.layout.residents[to.at()].n_conflicts(demand, 0) > 0
    }

    /// Brings an instance to a place if one move does it that is allowed, possible, and lowers the
    /// score.
    pub(super) fn bring(
        &mut self,
        instance: InstanceIdx,
        to: Place,
        options: &BalanceOptions,
    ) -> bool {
        let from = self.layout.place(instance);
        let Some(how) = move_between(from, to) else { return false };
        if self.collides(instance, to) || !options.allows(self.cluster, from, how) {
            return false;
        }
        let force = options.ignore_soft_errors;
        let Ok(change) = self.layout.attempt(self.cluster, instance, how, force) else {
            return false;
        };
        let outlook = self.running.outlook();
        let score = outlook.score_after(self.cluster, &self.layout, &change);
        let gains = score <= outlook.present() - GAIN_MIN;
        if gains {
            self.step(how, &change);
        }
        gains
    }
}
