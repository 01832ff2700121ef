//! Randomized local search for better placements, one instance at a time.

use super::SearchObserver;
use super::cost::Cost;
use super::shortlist::Shortlister;
use super::state::{GAIN_MIN, PlanState};
use crate::balance::{BalanceOptions, Candidate, MoveSearch, MoveSink, Step};
use crate::cluster::{Change, Demand, Move, Placement};
use crate::index::{InstanceIdx, NodeIdx};

/// The maximum number of target nodes sampled per visit. More targets find better moves but leave
/// time for fewer visits.
const TARGETS_MAX: usize = 16;

/// The number of visits between two polls of the observer.
const VISITS_PER_STOP_CHECK: usize = 256;

/// The largest fraction of a plan that a rebuild drops.
const DROPPED_FRACTION_MAX: f64 = 0.6;

/// Tracks the best move of one instance, by score plus weighted cost.
struct BestMove<'a> {
    state: &'a PlanState<'a>,
    demand: &'a Demand,
    cost_weight: f64,
    value: f64,
    candidate: Option<Candidate>,
}

impl MoveSink for BestMove<'_> {
    #[inline]
    fn offer(&mut self, score: f64, candidate: Candidate, placement: Placement) {
        if score >= self.value || self.state.has_tag_conflict(candidate.0, placement) {
            return;
        }
        let value =
            score + self.cost_weight * Cost::for_move(self.demand, candidate.1).weight_gib();
        if value < self.value {
            self.value = value;
            self.candidate = Some(candidate);
        }
    }
}

/// Visits the instances in random order and tries a sample of nodes for each.
pub(super) struct Searcher<'a> {
    pub(super) state: PlanState<'a>,
    options: &'a BalanceOptions,
    targets: Vec<NodeIdx>,
    shortlist: Vec<NodeIdx>,
    order: Vec<InstanceIdx>,
    pub(super) rng: fastrand::Rng,
    /// The number of instance visits so far.
    pub(super) n_visits: usize,
}

impl<'a> Searcher<'a> {
    pub(super) fn new(
        state: PlanState<'a>,
        nodes: &[NodeIdx],
        movable: &[InstanceIdx],
        options: &'a BalanceOptions,
    ) -> Self {
        let is_online = |node: &NodeIdx| !state.cluster.capacity(*node).is_offline;
        Self {
            options,
            targets: nodes.iter().copied().filter(is_online).collect(),
            shortlist: Vec::new(),
            order: movable.to_vec(),
            rng: fastrand::Rng::with_seed(0),
            n_visits: 0,
            state,
        }
    }

    /// Builds a plan: replays a random part of `steps`, then searches for further moves with each
    /// of the `cost_weights` in turn.
    pub(super) fn rebuild(
        &mut self,
        start: &PlanState<'a>,
        steps: &[Step],
        cost_weights: &[f64],
        target_score: f64,
        observer: &dyn SearchObserver,
    ) {
        // Count at least one visit, so that the search ends even without movable instances.
        self.n_visits += 1;
        self.state.clone_from(start);
        let drop_rate = DROPPED_FRACTION_MAX * self.rng.f64();
        // Drop either random moves or all moves that involve certain nodes. If some of a node's
        // moves remained, they would keep other instances from moving there.
        let by_node = self.rng.bool();
        let salt = self.rng.u64(..);
        let is_cleared =
            |node: NodeIdx| fastrand::Rng::with_seed(salt ^ u64::from(node.0)).f64() < drop_rate;
        for step in steps {
            let is_dropped = if by_node {
                is_cleared(step.from.primary) || is_cleared(step.to.primary)
            } else {
                self.rng.f64() < drop_rate
            };
            if !is_dropped {
                self.state.try_move_to(step.instance, step.to, self.options);
            }
        }
        for &cost_weight in cost_weights {
            self.descend(cost_weight, target_score, observer);
        }
    }

    /// Visits each instance once and makes the moves that gain at least `cost_weight` per GiB.
    /// Stops early when `target_score` is reached.
    fn descend(&mut self, cost_weight: f64, target_score: f64, observer: &dyn SearchObserver) {
        self.rng.shuffle(&mut self.order);
        let n_steps_max = self.options.n_moves_max.unwrap_or(usize::MAX);
        for index in 0..self.order.len() {
            let should_poll = index.is_multiple_of(VISITS_PER_STOP_CHECK);
            let is_finished =
                self.state.steps.len() >= n_steps_max || self.state.score() <= target_score;
            if is_finished || (should_poll && observer.should_stop()) {
                return;
            }
            self.n_visits += 1;
            if let Some((action, change)) = self.find_move(self.order[index], cost_weight) {
                self.state.add_step(action, &change);
            }
        }
    }

    fn find_move(&mut self, instance: InstanceIdx, cost_weight: f64) -> Option<(Move, Change)> {
        let PlanState { cluster, layout, running, .. } = &self.state;
        if !self.options.may_move(cluster, instance, layout.placement(instance)) {
            return None;
        }
        let n_targets = self.targets.len().min(TARGETS_MAX);
        if n_targets < self.targets.len() {
            for index in 0..n_targets {
                let other = self.rng.usize(index..self.targets.len());
                self.targets.swap(index, other);
            }
        }
        let estimator = running.estimator();
        let demand = cluster.demand(instance);
        let shortlister =
            Shortlister { cluster, layout, estimator: &estimator, instance, demand, cost_weight };
        if !shortlister.choose(&self.targets[..n_targets], &mut self.shortlist) {
            return None;
        }
        let search = MoveSearch {
            cluster,
            layout,
            estimator: &estimator,
            targets: &self.shortlist,
            options: self.options,
        };
        let value = self.options.score_to_beat(estimator.current_score()) - GAIN_MIN;
        let mut best = BestMove { state: &self.state, demand, cost_weight, value, candidate: None };
        search.offer_all(instance, &mut best);
        let (_, action) = best.candidate?;
        let force = self.options.ignore_soft_errors;
        Some((action, layout.try_move(cluster, instance, action, force).ok()?))
    }
}
