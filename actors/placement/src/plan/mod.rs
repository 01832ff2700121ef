//! Cost-aware balancing: a good score with little copying.
//!
//! Steepest descent ([`SteepestDescent`]) copies many disks for its gain. This planner uses ruin
//! and recreate instead: it drops some moves of the best plan and searches for new ones, at first
//! accepting only a high gain per GiB transferred. Every move in a plan is feasible and lowers the
//! score, so execution can stop at any point. In small groups, steepest descent also runs, and its
//! score is the target that the plan must reach.

mod affinity;
mod cost;
mod order;
mod rounds;
mod schedule;
mod search;
mod shortlist;
mod state;
#[cfg(test)]
mod tests;

pub use cost::Cost;
pub use schedule::{Schedule, schedule};

use self::rounds::PlanSearch;
use self::state::PlanState;
use crate::balance::{BalanceOptions, SteepestDescent, Step};
use crate::cluster::{Cluster, Layout};
use crate::index::{InstanceIdx, NodeIdx};

/// The default for [`PlanOptions::cost_weight`].
pub const DEFAULT_COST_WEIGHT: f64 = 0.002;

/// Options for [`plan`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PlanOptions {
    /// Which moves are allowed.
    pub balance: BalanceOptions,
    /// The required score gain per GiB copied. It is divided by the number of nodes, because the
    /// gain of a move shrinks in the same way. With `None`, small groups get the cheapest plan
    /// found that is as balanced as steepest descent, and large groups use [`DEFAULT_COST_WEIGHT`].
    pub cost_weight: Option<f64>,
    /// The search budget, as the total number of instance visits. The same budget and seed give the
    /// same plan.
    pub n_visits_max: Option<usize>,
    /// The seed of the random number generator.
    pub seed: u64,
}

/// Receives the progress of the search and can stop it.
pub trait SearchObserver: Sync {
    /// Whether to stop and return the best plan so far. This is polled often.
    fn should_stop(&self) -> bool;

    /// Reports the progress and the score of the best plan so far.
    fn report_progress(&self, _n_visits: usize, _n_visits_max: usize, _score: f64) {}
}

/// An observer that ignores progress and never stops the search.
#[derive(Clone, Copy, Debug)]
pub struct NoObserver;

impl SearchObserver for NoObserver {
    fn should_stop(&self) -> bool {
        false
    }
}

/// A sequence of moves and its result.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The moves, in execution order.
    pub steps: Vec<Step>,
    /// The layout after all moves.
    pub layout: Layout,
}

/// Steepest descent runs only if instances² × nodes is at most this limit. At the limit it takes
/// about a second.
const STEEPEST_WORK_MAX: usize = 10_000_000;

/// Plans the balancing of `nodes`, which must be in index order. If the observer stops the search,
/// the best plan so far is returned. The plan first repairs what breaks an affinity rule.
pub fn plan(
    cluster: &Cluster,
    layout: &Layout,
    nodes: &[NodeIdx],
    options: &PlanOptions,
    observer: &dyn SearchObserver,
) -> Plan {
    let mut repaired = PlanState::new(cluster, layout, nodes);
    affinity::gather(&mut repaired, nodes, &options.balance);
    affinity::separate(&mut repaired, nodes, &options.balance);
    let PlanState { mut steps, layout, .. } = repaired;
    let mut options = options.clone();
    options.balance.n_moves_max = options.balance.n_moves_max.map(|n_max| n_max - steps.len());
    let balanced = lower_score(cluster, &layout, nodes, &options, observer);
    steps.extend(balanced.steps);
    Plan { steps, ..balanced }
}

fn lower_score(
    cluster: &Cluster,
    layout: &Layout,
    nodes: &[NodeIdx],
    options: &PlanOptions,
    observer: &dyn SearchObserver,
) -> Plan {
    let mut is_in_scope = vec![false; layout.loads.len()];
    for node in nodes {
        is_in_scope[node.index()] = true;
    }
    let may_move = |&instance: &InstanceIdx| {
        cluster.demand(instance).is_movable
            && is_in_scope[layout.placement(instance).primary.index()]
    };
    let movable: Vec<InstanceIdx> = cluster.instances().filter(may_move).collect();
    let start = PlanState::new(cluster, layout, nodes);
    let is_quick = movable.len().pow(2) * nodes.len() <= STEEPEST_WORK_MAX;
    let steepest = (is_quick && options.cost_weight.is_none()).then(|| {
        let mut steepest = SteepestDescent::new(cluster, layout.clone(), nodes, &options.balance);
        let next = || if observer.should_stop() { None } else { steepest.step() };
        let steps: Vec<Step> = std::iter::from_fn(next).collect();
        let cost_gib = Cost::for_steps(cluster, &steps).weight_gib();
        PlanState { steps, cost_gib, ..PlanState::new(cluster, &steepest.layout, nodes) }
    });
    let search = PlanSearch::new(&start, steepest, nodes, &movable, options);
    let PlanState { steps, layout, .. } = search.run(observer);
    Plan { steps, layout }
}
