//! Steepest descent, as in `hbal`: each step makes the move with the lowest resulting score.

use super::BalanceOptions;
use super::candidates::{Candidate, Search};
use crate::cluster::{Change, Cluster, Layout, Move, Place};
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::{Balance, Finalists, Moments, Outlook, n1_optimum};

/// One move of a balancing solution.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Step {
    /// The instance that moves.
    pub instance: InstanceIdx,
    /// The kind of move and its target nodes.
    pub how: Move,
    /// The placement before the move.
    pub from: Place,
    /// The placement after the move.
    pub to: Place,
    /// The score after the move.
    pub score: f64,
}

/// Balances a node group one move at a time.
#[derive(Debug)]
pub struct Steepest<'a> {
    cluster: &'a Cluster,
    /// The layout after the moves so far.
    pub layout: Layout,
    /// The balance after the moves so far.
    pub balance: Balance,
    options: &'a BalanceOptions,
    targets: Vec<NodeIdx>,
    movable: Vec<InstanceIdx>,
    score: f64,
    enough: f64,
    n_moves: usize,
}

impl<'a> Steepest<'a> {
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
            is_in_scope[node.at()] = true;
        }
        let may_move = |&instance: &InstanceIdx| {
            cluster.demand(instance).is_movable && is_in_scope[layout.place(instance).primary.at()]
        };
        Self {
            cluster,
            score: balance.score(),
            balance,
            options,
            targets: nodes.iter().copied().filter(|&node| !is_offline(node)).collect(),
            movable: cluster.instances().filter(may_move).collect(),
            enough: n1_optimum(cluster, &layout, nodes) + options.excess_min,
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
        let is_over = self.options.n_moves_max.is_some_and(|max| self.n_moves >= max);
        // A NaN score also ends the search, because no move can improve it.
        if is_over || self.score.partial_cmp(&self.enough) != Some(std::cmp::Ordering::Greater) {
            return None;
        }
        let (action, change, score) = self.best()?;
        let is_worthwhile =
            self.score > self.options.gain_min_below || self.score - score >= self.options.gain_min;
        if !is_worthwhile {
            return None;
        }
        let instance = change.instance;
        let from = self.layout.place(change.instance);
        self.balance.follow(self.cluster, &self.layout, &change);
        self.layout.make(self.cluster, &change);
        self.score = score;
        self.n_moves += 1;
        Some(Step { instance, how: action, from, to: change.place, score })
    }

    fn best(&mut self) -> Option<(Move, Change, f64)> {
        let finalists = self.finalists();
        let mut best = None;
        let mut lowest = self.score;
        let force = self.options.ignore_soft_errors;
        for (instance, action) in finalists.into_candidates() {
            let Ok(change) = self.layout.attempt(self.cluster, instance, action, force) else {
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

    fn finalists(&self) -> Finalists<Candidate> {
        let moments = Moments::of(&self.balance);
        let search = Search {
            cluster: self.cluster,
            layout: &self.layout,
            outlook: &Outlook::new(&self.balance, &moments),
            targets: &self.targets,
            options: self.options,
        };
        let may_move =
            |instance| self.options.wants(self.cluster, instance, self.layout.place(instance));
        let mut finalists = Finalists::new(self.score);
        for &instance in self.movable.iter().filter(|&&instance| may_move(instance)) {
            search.offer_all(instance, &mut finalists);
        }
        finalists
    }
}
