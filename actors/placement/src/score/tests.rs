//! Compares incremental scores with recomputed scores on random clusters.

use fastrand::Rng;

use super::{Balance, RunningScore, score_lower_bound};
use crate::cluster::{Cluster, Layout, Load, N1Rules, PrepareOptions};
use crate::test_clusters::{TestCluster, random_cluster, random_move};

/// Makes many random moves, including bad ones, and calls `check` after each.
fn random_walk(seed: u64, mut check: impl FnMut(&TestCluster, &RunningScore)) -> TestCluster {
    let mut sample = random_cluster(seed);
    let mut rng = Rng::with_seed(seed);
    let mut running =
        RunningScore::new(Balance::new(&sample.cluster, &sample.layout, &sample.nodes));
    for _ in 0..300 {
        let Some((instance, action)) = random_move(&mut rng, &sample) else { continue };
        let force = rng.u32(0..4) == 0;
        let Ok(change) = sample.layout.try_move(&sample.cluster, instance, action, force) else {
            continue;
        };
        running.apply(&sample.cluster, &sample.layout, &change);
        sample.layout.apply(&sample.cluster, &change);
        check(&sample, &running);
    }
    sample
}

#[test]
fn the_running_score_equals_the_recomputed_score_after_any_moves() {
    let mut n_moves = 0;
    for seed in 0..40 {
        random_walk(seed, |sample, running| {
            let from_scratch = Balance::new(&sample.cluster, &sample.layout, &sample.nodes).score();
            let running = running.estimator().current_score();
            assert!((from_scratch - running).abs() < 1e-9, "{from_scratch} {running}, seed {seed}");
            n_moves += 1;
        });
    }
    assert!(n_moves > 2000, "only {n_moves} moves were possible");
}

#[test]
fn the_predicted_score_of_a_change_equals_its_actual_score() {
    for seed in 0..20 {
        let mut sample = random_cluster(seed);
        let mut rng = Rng::with_seed(seed);
        for _ in 0..100 {
            let Some((instance, action)) = random_move(&mut rng, &sample) else { continue };
            let Ok(change) = sample.layout.try_move(&sample.cluster, instance, action, false)
            else {
                continue;
            };
            let mut balance = Balance::new(&sample.cluster, &sample.layout, &sample.nodes);
            let predicted = balance.score_after(&sample.cluster, &sample.layout, &change);
            sample.layout.apply(&sample.cluster, &change);
            let actual = Balance::new(&sample.cluster, &sample.layout, &sample.nodes).score();
            assert!(
                (predicted - actual).abs() < 1e-9,
                "{predicted} {actual}, seed {seed}, {action:?}"
            );
        }
    }
}

#[test]
fn no_moves_lead_below_the_lower_bound() {
    for seed in 0..40 {
        let TestCluster { cluster, layout, nodes } = random_cluster(seed);
        let bound = score_lower_bound(&cluster, &layout, &nodes);
        random_walk(seed, |_, running| {
            let score = running.estimator().current_score();
            assert!(score >= bound - 1e-9, "{score} is below {bound}, seed {seed}");
        });
    }
}

#[test]
fn a_layout_survives_a_round_trip_through_its_description() {
    for seed in 0..20 {
        let sample = random_walk(seed, |_, _| {});
        let description = sample.cluster.describe(&sample.layout, None);
        let cluster = Cluster::new(description, &PrepareOptions::default()).expect("all known");
        let reloaded = Layout::from_description(&cluster, N1Rules::default());
        for &node in &sample.nodes {
            let moved = *sample.layout.load(node);
            // As in Ganeti, a saved description keeps the free memory that the nodes originally
            // reported, so the fields derived from it are not compared.
            let Load { fails_n1, planned_free_memory_mib, .. } = *reloaded.load(node);
            let moved = Load { fails_n1, planned_free_memory_mib, ..moved };
            assert_eq!(moved, *reloaded.load(node), "seed {seed}, {node:?}");
        }
    }
}
