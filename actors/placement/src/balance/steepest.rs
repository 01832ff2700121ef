//! Steepest descent, as in `hbal`: each step makes the move with the lowest resulting score.

use super::BalanceOptions;
use super::candidates::{Candidate, MoveSearch};
use crate::cluster::{Change, Cluster, Layout, Move, Placement};
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::{Balance, Finalists, Moments, ScoreEstimator, unavoidable_n1_score};

/// One move of a balancing solution.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Step {
    /// The instance that moves.
    pub instance: InstanceIdx,
    /// The kind of move and its target nodes.
    pub action: Move,
    /// The placement before the move.
    pub from: Placement,
    /// The placement after the move.
    pub to: Placement,
    /// The score after the move.
    pub score: f64,
}

/// Balances a node group one move at a time.
#[derive(Debug)]
pub struct SteepestDescent<'a> {
    cluster: &'a Cluster,
    /// The layout after the moves so far.
    pub layout: Layout,
    /// The balance after the moves so far.
    pub balance: Balance,
    options: &'a BalanceOptions,
    targets: Vec<NodeIdx>,
    movable: Vec<InstanceIdx>,
    score: f64,
    target_score: f64,
    n_moves: usize,
}

impl<'a> SteepestDescent<'a> {
    /// Prepares to balance `nodes` and the instances whose primary node is among them.
    #[must_use]
    pub fn new(
        cluster: &'a Cluster,
        layout: Layout,
        nodes: &[NodeIdx],
        options: &'a BalanceOptions,
    ) -> Self {
        let balance = Balance::new(cluster, &layout, nodes);
        let is_offline = |node: NodeIdx| cluster.capacity(node).is_offline;
        let mut is_in_scope = vec![false; layout.loads.len()];
        for node in nodes {
            is_in_scope[node.index()] = true;
        }
        let may_move = |&instance: &InstanceIdx| {
            cluster.demand(instance).is_movable
                && is_in_scope[layout.placement(instance).primary.index()]
        };
        Self {
            cluster,
            score: balance.score(),
            balance,
            options,
            targets: nodes.iter().copied().filter(|&node| !is_offline(node)).collect(),
            movable: cluster.instances().filter(may_move).collect(),
            target_score: unavoidable_n1_score(cluster, &layout, nodes) + options.optimum_tolerance,
            layout,
            n_moves: 0,
        }
    }

    /// The current score.
    #[must_use]
    pub fn score(&self) -> f64 {
        self.score
    }

    /// Makes the best move. Returns `None` if no move is worthwhile or the move limit is reached.
    pub fn step(&mut self) -> Option<Step> {
        let is_finished = self.options.n_moves_max.is_some_and(|max| self.n_moves >= max);
        // A NaN score also ends the search, because no move can improve it.
        if is_finished
            || self.score.partial_cmp(&self.target_score) != Some(std::cmp::Ordering::Greater)
        {
            return None;
        }
        let (action, change, score) = self.find_best_move()?;
        let is_worthwhile = self.score > self.options.gain_min_applies_below
            || self.score - score >= self.options.gain_min;
        if !is_worthwhile {
            return None;
        }
        let instance = change.instance;
        let from = self.layout.placement(change.instance);
        self.balance.apply(self.cluster, &self.layout, &change);
        self.layout.apply(self.cluster, &change);
        self.score = score;
        self.n_moves += 1;
        Some(Step { instance, action, from, to: change.placement, score })
    }

    fn find_best_move(&mut self) -> Option<(Move, Change, f64)> {
        let finalists = self.collect_finalists();
        let mut best = None;
        let mut lowest = self.score;
        let force = self.options.ignore_soft_errors;
        for (instance, action) in finalists.into_candidates() {
            let Ok(change) = self.layout.try_move(self.cluster, instance, action, force) else {
                debug_assert!(false, "the search offered an infeasible move: {action:?}");
                continue;
            };
            let score = self.balance.score_after(self.cluster, &self.layout, &change);
            if score < lowest {
                lowest = score;
                best = Some((action, change, score));
            }
        }
        best
    }

    /// Estimates the score of every move, and keeps the moves that are so close to the best that
    /// only their exact scores can decide.
    fn collect_finalists(&self) -> Finalists<Candidate> {
        let moments = Moments::new(&self.balance);
        let search = MoveSearch {
            cluster: self.cluster,
            layout: &self.layout,
            estimator: &ScoreEstimator::new(&self.balance, &moments),
            targets: &self.targets,
            options: self.options,
        };
        let may_move = |instance| {
            self.options.may_move(self.cluster, instance, self.layout.placement(instance))
        };
        let mut finalists = Finalists::new(self.score);
        for &instance in self.movable.iter().filter(|&&instance| may_move(instance)) {
            search.offer_all(instance, &mut finalists);
        }
        finalists
    }
}
