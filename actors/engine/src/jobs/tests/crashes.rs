//! Crashes the leader before and after every effect, and checks that no work is lost or repeated.

use super::driver::{Crash, Driver, Outcome};
use super::script::{OpScript, add, create, mark, write};
use super::world::Way;

struct Story {
    name: &'static str,
    ops: Vec<OpScript>,
    fails: &'static [&'static str],
    goes: &'static [(&'static str, &'static [Way])],
}

/// Jobs whose outcome does not depend on when the leader crashes.
fn stories() -> Vec<Story> {
    let scenario = |name, ops| Story { name, ops, fails: &[], goes: &[] };
    vec![
        scenario("success", vec![OpScript::every_kind()]),
        scenario("refused by the check", vec![OpScript::refused("no")]),
        scenario("refused by the log", vec![OpScript::new([create(0), add(1), mark(1, 99)])]),
        scenario(
            "refused with what goes before it",
            vec![OpScript::new([add(1), mark(1, 1), mark(1, 99), create(0)])],
        ),
        scenario("nothing to do", vec![OpScript::new([]), OpScript::new([])]),
        scenario(
            "several opcodes",
            vec![OpScript::new([create(0), add(1)]), OpScript::new([mark(1, 1), write(0)])],
        ),
        Story {
            fails: &["1.0.6"],
            ..scenario("the last step fails", vec![OpScript::every_kind(), OpScript::new([])])
        },
        Story {
            fails: &["1.0.6", "1.0.1u"],
            ..scenario("an undo fails too", vec![OpScript::every_kind()])
        },
        Story {
            fails: &["1.1.1"],
            ..scenario(
                "the second opcode fails",
                vec![OpScript::new([create(0)]), OpScript::new([create(1), write(1)])],
            )
        },
        Story {
            goes: &[("1.0.0", &[Way::LostAfter, Way::LostBefore])],
            ..scenario("answers are lost", vec![OpScript::new([create(0), write(0)])])
        },
    ]
}

fn play(scenario: &Story, crashes: &[(usize, Crash)]) -> (Outcome, usize) {
    let mut driver = Driver::new(scenario.ops.clone());
    for step in scenario.fails {
        driver.world.fails(step);
    }
    for (step, faults) in scenario.goes {
        driver.world.goes(step, faults);
    }
    driver.crashes = crashes.iter().copied().collect();
    driver.run();
    driver.check_ended();
    assert_eq!(driver.n_abandoned, 0, "{}", scenario.name);
    (driver.outcome(), driver.n_effects)
}

#[test]
fn a_crash_before_or_after_any_effect_changes_nothing() {
    for scenario in stories() {
        let (expected, n_effects) = play(&scenario, &[]);
        for index in 0..n_effects {
            for crash in [Crash::Before, Crash::After] {
                let (outcome, _) = play(&scenario, &[(index, crash)]);
                assert_eq!(outcome, expected, "{}: {crash:?} effect {index}", scenario.name);
            }
        }
    }
}

#[test]
fn a_second_crash_during_recovery_changes_nothing() {
    for scenario in stories() {
        let (expected, n_effects) = play(&scenario, &[]);
        for first in 0..n_effects {
            for gap in 1..6 {
                let crashes = [(first, Crash::After), (first + gap, Crash::After)];
                let (outcome, _) = play(&scenario, &crashes);
                assert_eq!(outcome, expected, "{}: after {first} and {gap} on", scenario.name);
            }
        }
    }
}

#[test]
fn repeated_crashes_change_nothing() {
    for scenario in stories() {
        let (expected, n_effects) = play(&scenario, &[]);
        // Leave enough effects between crashes for the job to make progress.
        let crashes: Vec<_> = (0..n_effects).map(|index| (index * 9, Crash::After)).collect();
        assert_eq!(play(&scenario, &crashes).0, expected, "{}", scenario.name);
    }
}
