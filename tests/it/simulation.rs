//! Runs the simulation as an ordinary test, with two short seeds.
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
