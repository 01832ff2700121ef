//! Runs the simulation as an ordinary test, with a few seeds.
//!
//! The `simulate` program runs many more, including those that once found a bug, and checks that
//! the simulation detects the faults that the guards prevent.

use gantry_tests::sim;

const SEED: u64 = 1;
const OTHER_SEED: u64 = 8;

#[test]
fn a_run_is_deterministic_and_has_no_violations() {
    let first = sim::run(SEED, None);
    assert!(first.violations.is_empty(), "{}", first.violations.join("\n"));
    assert!(first.n_checked_submissions > 0, "it did nothing");
    assert_eq!(first, sim::run(SEED, None));
    assert_ne!(first.digest, sim::run(OTHER_SEED, None).digest);
}

#[test]
fn a_standard_run_has_direct_switchovers() {
    let mut seeds = sim::standard_seeds(20);
    seeds.retain(|seed| sim::SHARED_STORAGE_SEEDS.contains(seed));
    for seed in seeds {
        let run = sim::run(seed, None);
        assert!(run.violations.is_empty(), "seed {seed}: {}", run.violations.join("\n"));
        if run.n_direct_switchovers > 0 {
            return;
        }
    }
    panic!("no signal has resumed a guest");
}
