//! Compares incremental scores with recomputed scores on random clusters.

use fastrand::Rng;

use super::{Balance, Running, least_score};
use crate::cluster::{Cluster, Layout, Load, Preparation, Rules};
use crate::dice::{Made, any_move, made};

/// Makes many random moves, including bad ones, and calls `check` after each.
fn wander(seed: u64, mut look: impl FnMut(&Made, &Running)) -> Made {
    let mut made = made(seed);
    let mut dice = Rng::with_seed(seed);
    let mut running = Running::new(Balance::new(&made.cluster, &made.layout, &made.nodes));
    for _ in 0..300 {
        let Some((instance, how)) = any_move(&mut dice, &made) else { continue };
        let force = dice.u32(0..4) == 0;
        let Ok(change) = made.layout.attempt(&made.cluster, instance, how, force) else {
            continue;
        };
        running.follow(&made.cluster, &made.layout, &change);
        made.layout.make(&made.cluster, &change);
        look(&made, &running);
    }
    made
}

#[test]
fn the_running_score_is_that_from_scratch_after_any_moves() {
    let mut n_moves = 0;
    for seed in 0..40 {
        wander(seed, |made, running| {
            let from_scratch = Balance::new(&made.cluster, &made.layout, &made.nodes).score();
            let running = running.outlook().present();
            assert!((from_scratch - running).abs() < 1e-9, "{from_scratch} {running}, seed {seed}");
            n_moves += 1;
        });
    }
    assert!(n_moves > 2000, "only {n_moves} moves were possible");
}

#[test]
fn what_a_change_would_score_is_what_it_scores() {
    for seed in 0..20 {
        let mut made = made(seed);
        let mut dice = Rng::with_seed(seed);
        for _ in 0..100 {
            let Some((instance, how)) = any_move(&mut dice, &made) else { continue };
            let Ok(change) = made.layout.attempt(&made.cluster, instance, how, false) else {
                continue;
            };
            let mut balance = Balance::new(&made.cluster, &made.layout, &made.nodes);
            let promised = balance.score_after(&made.cluster, &made.layout, &change);
            made.layout.make(&made.cluster, &change);
            let kept = Balance::new(&made.cluster, &made.layout, &made.nodes).score();
            assert!((promised - kept).abs() < 1e-9, "{promised} {kept}, seed {seed}, {how:?}");
        }
    }
}

#[test]
fn no_moves_lead_below_the_least_score() {
    for seed in 0..40 {
        let Made { cluster, layout, nodes } = made(seed);
        let least = least_score(&cluster, &layout, &nodes);
        wander(seed, |_, running| {
            let score = running.outlook().present();
            assert!(score >= least - 1e-9, "{score} is below {least}, seed {seed}");
        });
    }
}

#[test]
fn a_layout_after_moves_is_what_a_fresh_reading_of_it_gives() {
    for seed in 0..20 {
        let made = wander(seed, |_, _| {});
        let description = made.cluster.describe(&made.layout, None);
        let cluster = Cluster::new(description, &Preparation::default()).expect("all known");
        let read = Layout::reported(&cluster, Rules::default());
        for &node in &made.nodes {
            let moved = *made.layout.load(node);
            // As in Ganeti, a saved description keeps the free memory that the nodes originally
            // reported, so the fields derived from it are not compared.
            let Load { fails_n1, planned_free_memory_mib, .. } = *read.load(node);
            let moved = Load { fails_n1, planned_free_memory_mib, ..moved };
            assert_eq!(moved, *read.load(node), "seed {seed}, {node:?}");
        }
    }
}
