//! Runs random sequences of what operators do, and compares the cluster with a model.
//!
//! A step is a seed. It chooses an action and its objects among those that exist, so a
//! sequence stays valid when steps are left out, and a failure can be shrunk to a few commands.
//! The guests are idle. The test writes to their disks instead, while they are stopped.

mod actions;
mod audit;
mod checks;
mod model;
mod node_actions;
mod opcodes;
mod run;
mod shells;
mod shrink;
mod site;
mod undo;

use std::fmt::Write as _;

pub use self::opcodes::is_known_opcode;
use self::run::Run;
pub use self::shells::Shells;
pub use self::site::{Access, Outcome, Problem, Site, needs_gantrys_dialect};
use crate::number_from_env;

/// Runs the sequences that `SEED`, `ROUNDS` and `STEPS` describe, each on a new site. By default
/// that is one sequence of `n_steps` steps from `seed`. `SHRINK` limits the runs that shrink a
/// failure.
///
/// # Panics
/// If the cluster differs from the model. The message lists the commands that lead there.
pub fn check_sequences<S: Site>(new_site: impl Fn() -> S, seed: u64, n_steps: u64) {
    let first = number_from_env("SEED", seed);
    for seed in first..first + number_from_env("ROUNDS", 1) {
        println!("== sequence with seed {seed}");
        let mut rng = fastrand::Rng::with_seed(seed);
        let steps: Vec<u64> = (0..number_from_env("STEPS", n_steps)).map(|_| rng.u64(..)).collect();
        let run = |steps: &[u64]| Run::check(&mut new_site(), steps);
        let Err(failure) = run(&steps) else { continue };
        let failure = shrink::shrink(&steps, failure, number_from_env("SHRINK", 0), run);
        let mut text = format!("the sequence with SEED={seed} has failed:\n");
        for command in &failure.commands {
            writeln!(text, "    {command}").expect("a string takes it");
        }
        panic!("{text}{}\nSHRINK=50 looks for a shorter sequence.", failure.problem);
    }
}

/// A sequence after which the cluster differed from the model.
#[derive(Debug)]
struct Failure {
    /// How many of the steps were begun.
    n_steps: usize,
    commands: Vec<String>,
    problem: String,
}
