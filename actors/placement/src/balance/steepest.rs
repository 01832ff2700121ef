//! Steepest descent: always the move after which the score is lowest, as `hbal` does.

use super::BalanceOptions;
use super::candidates::{Candidate, Search};
use crate::cluster::{Change, Cluster, Layout, Move, Place};
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::{Balance, Finalists, Moments, Outlook, n1_optimum};

/// A move that was made.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Step {
    /// Who moves.
    pub instance: InstanceIdx,
    /// How.
    pub how: Move,
    /// Where it was.
    pub from: Place,
    /// Where it is then.
    pub to: Place,
    /// The score then.
    pub score: f64,
}

/// A group that is being balanced.
#[derive(Debug)]
pub struct Steepest<'a> {
    cluster: &'a Cluster,
    /// Where the instances are after the moves so far.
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
    /// Begins with these nodes and the instances on them.
    #[must_use]
    pub fn new(
        cluster: &'a Cluster,
        layout: Layout,
        nodes: &[NodeIdx],
        options: &'a BalanceOptions,
    ) -> Self {
        let balance = Balance::new(cluster, &layout, nodes);
        let is_offline = |node: NodeIdx| cluster.capacity(node).is_offline;
        let mut is_here = vec![false; layout.loads.len()];
        nodes.iter().for_each(|node| is_here[node.at()] = true);
        let may_move = |&instance: &InstanceIdx| {
            cluster.demand(instance).is_movable && is_here[layout.place(instance).primary.at()]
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

    /// The present score.
    #[must_use]
    pub fn score(&self) -> f64 {
        self.score
    }

    /// Makes the best move; nothing if none is worth it.
    pub fn step(&mut self) -> Option<Step> {
        let is_over = self.options.n_moves_max.is_some_and(|max| self.n_moves >= max);
        // A score that is no number is not above anything, and no move makes it one.
        if is_over || self.score.partial_cmp(&self.enough) != Some(std::cmp::Ordering::Greater) {
            return None;
        }
        let (how, change, score) = self.best()?;
        let is_worth =
            self.score > self.options.gain_min_below || self.score - score >= self.options.gain_min;
        if !is_worth {
            return None;
        }
        let instance = change.instance;
        let from = self.layout.place(change.instance);
        self.balance.follow(self.cluster, &self.layout, &change);
        self.layout.make(self.cluster, &change);
        self.score = score;
        self.n_moves += 1;
        Some(Step { instance, how, from, to: change.place, score })
    }

    fn best(&mut self) -> Option<(Move, Change, f64)> {
        let finalists = self.finalists();
        let mut best = None;
        let mut lowest = self.score;
        let force = self.options.ignore_soft_errors;
        for (instance, how) in finalists.into_candidates() {
            let Ok(change) = self.layout.attempt(self.cluster, instance, how, force) else {
                debug_assert!(false, "a move that was found possible is not: {how:?}");
                continue;
            };
            let score = self.balance.score_after(self.cluster, &self.layout, &change);
            if score < lowest {
                lowest = score;
                best = Some((how, change, score));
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
        let wanted =
            |instance| self.options.wants(self.cluster, instance, self.layout.place(instance));
        let mut finalists = Finalists::new(self.score);
        for &instance in self.movable.iter().filter(|&&instance| wanted(instance)) {
            search.offer_all(instance, &mut finalists);
        }
        finalists
    }
}
