//! Compares the fast move search with `Layout::try_move` on random clusters.

use std::collections::BTreeMap;

use super::{BalanceOptions, Candidate, MoveSearch, MoveSink};
use crate::cluster::{Move, Placement};
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::{Balance, Moments, ScoreEstimator};
use crate::test_clusters::{TestCluster, random_cluster};

/// Every offered move, with its estimated score and resulting placement.
#[derive(Default)]
struct RecordedMoves(BTreeMap<String, (f64, Candidate, Placement)>);

impl MoveSink for RecordedMoves {
    fn offer(&mut self, score: f64, candidate: Candidate, placement: Placement) {
        let before = self.0.insert(format!("{candidate:?}"), (score, candidate, placement));
        assert!(before.is_none(), "{candidate:?} was offered twice");
    }
}

fn record_moves(
    sample: &TestCluster,
    options: &BalanceOptions,
    instance: InstanceIdx,
) -> RecordedMoves {
    let balance = Balance::new(&sample.cluster, &sample.layout, &sample.nodes);
    let moments = Moments::new(&balance);
    let is_online = |node: &NodeIdx| !sample.cluster.capacity(*node).is_offline;
    let targets: Vec<NodeIdx> = sample.nodes.iter().copied().filter(is_online).collect();
    let search = MoveSearch {
        cluster: &sample.cluster,
        layout: &sample.layout,
        estimator: &ScoreEstimator::new(&balance, &moments),
        targets: &targets,
        options,
    };
    let mut recorded = RecordedMoves::default();
    search.offer_all(instance, &mut recorded);
    recorded
}

fn all_moves(sample: &TestCluster, instance: InstanceIdx) -> Vec<Move> {
    let placement = sample.layout.placement(instance);
    let is_target = |node: &NodeIdx| {
        !sample.cluster.capacity(*node).is_offline && placement.nodes().all(|used| used != *node)
    };
    let targets = || sample.nodes.iter().copied().filter(is_target);
    if placement.secondary.is_none() {
        return targets().map(Move::FailoverToAny).collect();
    }
    let disk_moves = targets().flat_map(|node| {
        [
            Move::ReplacePrimary(node),
            Move::ReplaceSecondary(node),
            Move::ReplaceAndFailover(node),
            Move::FailoverAndReplace(node),
        ]
    });
    std::iter::once(Move::Failover).chain(disk_moves).collect()
}

#[track_caller]
fn assert_search_matches_moves(
    sample: &TestCluster,
    options: &BalanceOptions,
    instance: InstanceIdx,
    seed: u64,
) -> usize {
    let mut offered = record_moves(sample, options, instance).0;
    let mut balance = Balance::new(&sample.cluster, &sample.layout, &sample.nodes);
    let from = sample.layout.placement(instance);
    for action in all_moves(sample, instance) {
        let change =
            sample.layout.try_move(&sample.cluster, instance, action, options.ignore_soft_errors);
        let is_allowed = options.allows(&sample.cluster, from, action);
        let recorded = offered.remove(&format!("{:?}", (instance, action)));
        let context = format!("seed {seed}, {action:?} from {from:?}, {options:?}");
        match (change, recorded) {
            (Ok(change), Some((score, _, placement))) if is_allowed => {
                assert_eq!(placement, change.placement, "{context}");
                let exact = balance.score_after(&sample.cluster, &sample.layout, &change);
                assert!((exact - score).abs() < 1e-6, "{exact}, not {score}: {context}");
            }
            (Ok(_), None) => assert!(!is_allowed, "not offered: {context}"),
            (Err(reason), Some(_)) => panic!("offered in spite of {reason:?}: {context}"),
            (Ok(_), Some(_)) => panic!("offered, but not allowed: {context}"),
            (Err(_), None) => {}
        }
    }
    assert!(offered.is_empty(), "there are no such moves: {:?}, seed {seed}", offered.keys());
    1
}

#[test]
fn exactly_the_possible_moves_are_offered_with_their_scores() {
    let defaults = BalanceOptions::default();
    let choices = [
        defaults.clone(),
        BalanceOptions { ignore_soft_errors: true, ..defaults.clone() },
        BalanceOptions { restricted_migration: true, ..defaults.clone() },
        BalanceOptions { disk_moves: false, ..defaults.clone() },
        BalanceOptions { instance_moves: false, ..defaults },
    ];
    let mut n_checked = 0;
    for seed in 0..60 {
        let sample = random_cluster(seed);
        let options = &choices[seed as usize % choices.len()];
        for instance in sample.cluster.instances() {
            if sample.cluster.demand(instance).is_movable {
                n_checked += assert_search_matches_moves(&sample, options, instance, seed);
            }
        }
    }
    assert!(n_checked > 500, "only {n_checked} instances were checked");
}
