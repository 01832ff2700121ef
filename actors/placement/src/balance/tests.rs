//! Compares the fast move search with `Layout::attempt` on random clusters.

use std::collections::BTreeMap;

use super::{BalanceOptions, Candidate, Offers, Search};
use crate::cluster::{Move, Place};
use crate::dice::{Made, made};
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::{Balance, Moments, Outlook};

/// Every offered move, with its estimated score and resulting placement.
#[derive(Default)]
struct Heard(BTreeMap<String, (f64, Candidate, Place)>);

impl Offers for Heard {
    fn offer(&mut self, score: f64, candidate: Candidate, place: Place) {
        let before = self.0.insert(format!("{candidate:?}"), (score, candidate, place));
        assert!(before.is_none(), "{candidate:?} was offered twice");
    }
}

fn offered(made: &Made, options: &BalanceOptions, instance: InstanceIdx) -> Heard {
    let balance = Balance::new(&made.cluster, &made.layout, &made.nodes);
    let moments = Moments::of(&balance);
    let is_online = |node: &NodeIdx| !made.cluster.capacity(*node).is_offline;
    let targets: Vec<NodeIdx> = made.nodes.iter().copied().filter(is_online).collect();
    let search = Search {
        cluster: &made.cluster,
        layout: &made.layout,
        outlook: &Outlook::new(&balance, &moments),
        targets: &targets,
        options,
    };
    let mut heard = Heard::default();
    search.offer_all(instance, &mut heard);
    heard
}

fn all_moves(made: &Made, instance: InstanceIdx) -> Vec<Move> {
    let place = made.layout.place(instance);
    let is_target = |node: &NodeIdx| {
        !made.cluster.capacity(*node).is_offline && place.nodes().all(|n| n != *node)
    };
    let targets = || made.nodes.iter().copied().filter(is_target);
    if place.secondary.is_none() {
        return targets().map(Move::FailoverToAny).collect();
    }
    let with_copy = targets().flat_map(|node| {
        [
            Move::ReplacePrimary(node),
            Move::ReplaceSecondary(node),
            Move::ReplaceAndFailover(node),
            Move::FailoverAndReplace(node),
        ]
    });
    std::iter::once(Move::Failover).chain(with_copy).collect()
}

#[track_caller]
fn assert_same(made: &Made, options: &BalanceOptions, instance: InstanceIdx, seed: u64) -> usize {
    let mut offered = offered(made, options, instance).0;
    let mut balance = Balance::new(&made.cluster, &made.layout, &made.nodes);
    let from = made.layout.place(instance);
    for how in all_moves(made, instance) {
        let change = made.layout.attempt(&made.cluster, instance, how, options.ignore_soft_errors);
        let is_allowed = options.allows(&made.cluster, from, how);
        let heard = offered.remove(&format!("{:?}", (instance, how)));
        let about = format!("seed {seed}, {how:?} from {from:?}, {options:?}");
        match (change, heard) {
            (Ok(change), Some((score, _, place))) if is_allowed => {
                assert_eq!(place, change.place, "{about}");
                let exact = balance.score_after(&made.cluster, &made.layout, &change);
                assert!((exact - score).abs() < 1e-6, "{exact}, not {score}: {about}");
            }
            (Ok(_), None) => assert!(!is_allowed, "not offered: {about}"),
            (Err(why), Some(_)) => panic!("offered in spite of {why:?}: {about}"),
            (Ok(_), Some(_)) => panic!("offered, but not allowed: {about}"),
            (Err(_), None) => {}
        }
    }
    assert!(offered.is_empty(), "there are no such moves: {:?}, seed {seed}", offered.keys());
    1
}

#[test]
fn exactly_the_possible_moves_are_offered_with_their_scores() {
    let all = BalanceOptions::default();
    let choices = [
        all.clone(),
        BalanceOptions { ignore_soft_errors: true, ..all.clone() },
        BalanceOptions { restricted_migration: true, ..all.clone() },
        BalanceOptions { disk_moves: false, ..all.clone() },
        BalanceOptions { instance_moves: false, ..all },
    ];
    let mut n_looked_at = 0;
    for seed in 0..60 {
        let made = made(seed);
        let options = &choices[seed as usize % choices.len()];
        for instance in made.cluster.instances() {
            if made.cluster.demand(instance).is_movable {
                n_looked_at += assert_same(&made, options, instance, seed);
            }
        }
    }
    assert!(n_looked_at > 500, "{n_looked_at} instances show little");
}
