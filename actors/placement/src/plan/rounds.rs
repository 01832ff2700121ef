//! The main loop of the planner, which repeatedly rebuilds the best plan.

use super::cost::Cost;
use super::order::{order_by_gain, remove_detours};
use super::search::Searcher;
use super::state::PlanState;
use super::{DEFAULT_COST_WEIGHT, PlanOptions, SearchObserver};
use crate::cluster::to_f64;
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::unavoidable_n1_score;

/// The number of movable instances from which two plans are built in parallel. With fewer, it is
/// faster to build them in sequence, because each can then improve on the last.
const PARALLEL_INSTANCES_MIN: usize = 400;

/// The visits per instance in the default budget, up to [`VISIT_BUDGET`] in total.
const VISITS_PER_INSTANCE: usize = 200;

/// The additional visits per instance, which the default budget has in a cluster of any size.
const EXTRA_VISITS_PER_INSTANCE: usize = 20;

/// The cap on the visits that [`VISITS_PER_INSTANCE`] contributes. This many take a few seconds.
const VISIT_BUDGET: usize = 1_000_000;

/// The multiples of the cost weight that the early stages of a rebuild use, in order.
const COST_WEIGHT_FACTORS: [f64; 3] = [50.0, 10.0, 2.5];

/// The weight of the distance from the target score. It is high because a plan that misses the
/// target is discarded in the end, however cheap it is.
const MISSED_TARGET_WEIGHT: f64 = 30.0;

/// The fraction of the budget after which the search continues from the steepest descent plan, if
/// no other plan has reached its score.
const FALLBACK_FRACTION: f64 = 0.7;

/// Scores that differ by less than this are considered equal.
const SCORE_EPSILON: f64 = 1e-9;

/// The search for a plan.
pub(super) struct PlanSearch<'a> {
    start: &'a PlanState<'a>,
    options: &'a PlanOptions,
    searchers: Vec<Searcher<'a>>,
    best: PlanState<'a>,
    /// The steepest descent plan, if it was computed.
    steepest: Option<PlanState<'a>>,
    /// The target score. A lower score earns no further credit.
    target: f64,
    /// The required score gain per GiB.
    cost_weight: f64,
    n_visits_max: usize,
}

impl<'a> PlanSearch<'a> {
    pub(super) fn new(
        start: &'a PlanState<'a>,
        steepest: Option<PlanState<'a>>,
        nodes: &[NodeIdx],
        movable: &[InstanceIdx],
        options: &'a PlanOptions,
    ) -> Self {
        let n_searchers = if movable.len() < PARALLEL_INSTANCES_MIN { 1 } else { 2 };
        let searcher = || Searcher::new(start.clone(), nodes, movable, &options.balance);
        let optimum = unavoidable_n1_score(start.cluster, &start.layout, nodes)
            + options.balance.optimum_tolerance;
        let n_visits_max = (VISITS_PER_INSTANCE * movable.len()).min(VISIT_BUDGET)
            + EXTRA_VISITS_PER_INSTANCE * movable.len();
        let cost_weight = options.cost_weight.unwrap_or(DEFAULT_COST_WEIGHT);
        Self {
            start,
            options,
            searchers: std::iter::repeat_with(searcher).take(n_searchers).collect(),
            best: start.clone(),
            target: steepest.as_ref().map_or(optimum, |steepest| steepest.score().max(optimum)),
            steepest,
            cost_weight: cost_weight / to_f64(nodes.len().max(1) as i64),
            n_visits_max: options.n_visits_max.unwrap_or(n_visits_max),
        }
    }

    /// The value that the search minimizes.
    fn objective(&self, plan: &PlanState<'_>) -> f64 {
        let miss_weight = if self.steepest.is_some() { MISSED_TARGET_WEIGHT } else { 1.0 };
        let miss = (plan.score() - self.target).max(0.0);
        miss_weight * miss + self.cost_weight * plan.cost_gib
    }

    pub(super) fn run(mut self, observer: &dyn SearchObserver) -> PlanState<'a> {
        // With a target from steepest descent, reaching it matters more than the cost.
        let last_factor = if self.steepest.is_some() { 0.25 } else { 1.0 };
        let stages = COST_WEIGHT_FACTORS.into_iter().chain([last_factor]);
        let cost_weights: Vec<f64> = stages.map(|factor| factor * self.cost_weight).collect();
        let mut n_visits = 0;
        let mut seed = self.options.seed;
        let fallback_after = to_f64(self.n_visits_max as i64) * FALLBACK_FRACTION;
        while n_visits < self.n_visits_max && !observer.should_stop() {
            for searcher in &mut self.searchers {
                searcher.rng.seed(seed);
                seed = seed.wrapping_add(1);
            }
            self.rebuild(&cost_weights, observer);
            for index in 0..self.searchers.len() {
                let plan = &self.searchers[index].state;
                if self.objective(plan) <= self.objective(&self.best) {
                    self.best.clone_from(plan);
                }
            }
            n_visits = self.searchers.iter().map(|searcher| searcher.n_visits).sum();
            if to_f64(n_visits as i64) > fallback_after
                && let Some(steepest) = &self.steepest
                && self.best.score() > steepest.score() + SCORE_EPSILON
            {
                self.best.clone_from(steepest);
            }
            observer.report_progress(
                n_visits.min(self.n_visits_max),
                self.n_visits_max,
                self.best.score(),
            );
        }
        self.finish()
    }

    /// Lets each searcher build a plan.
    fn rebuild(&mut self, cost_weights: &[f64], observer: &dyn SearchObserver) {
        let start = self.start;
        let steps = self.best.steps.as_slice();
        let target = self.target;
        match self.searchers.as_mut_slice() {
            [searcher] => searcher.rebuild(start, steps, cost_weights, target, observer),
            several => std::thread::scope(|scope| {
                for searcher in several {
                    scope.spawn(|| searcher.rebuild(start, steps, cost_weights, target, observer));
                }
            }),
        }
    }

    /// Simplifies and reorders the best plan. The steepest descent plan takes its place if that has
    /// a lower score or copies less.
    fn finish(self) -> PlanState<'a> {
        let copied = |plan: &PlanState<'_>| Cost::for_steps(plan.cluster, &plan.steps).copied_mib;
        let is_worse = |steepest: &PlanState<'_>| {
            self.best.score() > steepest.score() + SCORE_EPSILON
                || copied(&self.best) > copied(steepest)
        };
        let best = match self.steepest {
            Some(steepest) if is_worse(&steepest) => steepest,
            _ => self.best,
        };
        let best = remove_detours(self.start, best, &self.options.balance);
        let better = order_by_gain(self.start, &best, &self.options.balance);
        better.filter(|better| better.cost_gib <= best.cost_gib).unwrap_or(best)
    }
}
