//! Crashes the leader before and after every effect, and checks that no work is lost or repeated.

use super::driver::{Crash, Driver, Outcome};
use super::fake_nodes::NetworkFault;
use super::script::{OpScript, add, create, mark, write};

struct Scenario {
    name: &'static str,
    ops: Vec<OpScript>,
    failing_steps: &'static [&'static str],
    network_faults: &'static [(&'static str, &'static [NetworkFault])],
}

/// Jobs whose outcome does not depend on when the leader crashes.
fn scenarios() -> Vec<Scenario> {
    let scenario = |name, ops| Scenario { name, ops, failing_steps: &[], network_faults: &[] };
    vec![
        scenario("success", vec![OpScript::every_kind()]),
        scenario("refused by the check", vec![OpScript::failing_check("no")]),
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
        Scenario {
            failing_steps: &["1.0.6"],
            ..scenario("the last step fails", vec![OpScript::every_kind(), OpScript::new([])])
        },
        Scenario {
            failing_steps: &["1.0.6", "1.0.1u"],
            ..scenario("an undo fails too", vec![OpScript::every_kind()])
        },
        Scenario {
            failing_steps: &["1.1.1"],
            ..scenario(
                "the second opcode fails",
                vec![OpScript::new([create(0)]), OpScript::new([create(1), write(1)])],
            )
        },
        Scenario {
            network_faults: &[("1.0.0", &[NetworkFault::ReplyLost, NetworkFault::RequestLost])],
            ..scenario("answers are lost", vec![OpScript::new([create(0), write(0)])])
        },
    ]
}

fn run_scenario(scenario: &Scenario, crashes: &[(usize, Crash)]) -> (Outcome, usize) {
    let mut driver = Driver::new(scenario.ops.clone());
    for step in scenario.failing_steps {
        driver.nodes.fail_step(step);
    }
    for (step, faults) in scenario.network_faults {
        driver.nodes.inject_faults(step, faults);
    }
    driver.crashes = crashes.iter().copied().collect();
    driver.run();
    driver.check_ended();
    assert_eq!(driver.n_abandoned, 0, "{}", scenario.name);
    (driver.outcome(), driver.n_effects)
}

#[test]
fn a_crash_before_or_after_any_effect_changes_nothing() {
    for scenario in scenarios() {
        let (expected, n_effects) = run_scenario(&scenario, &[]);
        for index in 0..n_effects {
            for crash in [Crash::Before, Crash::After] {
                let (outcome, _) = run_scenario(&scenario, &[(index, crash)]);
                assert_eq!(outcome, expected, "{}: {crash:?} effect {index}", scenario.name);
            }
        }
    }
}

#[test]
fn a_second_crash_during_recovery_changes_nothing() {
    for scenario in scenarios() {
        let (expected, n_effects) = run_scenario(&scenario, &[]);
        for first in 0..n_effects {
            for gap in 1..6 {
                let crashes = [(first, Crash::After), (first + gap, Crash::After)];
                let (outcome, _) = run_scenario(&scenario, &crashes);
                assert_eq!(outcome, expected, "{}: after {first} and {gap} on", scenario.name);
            }
        }
    }
}

#[test]
fn repeated_crashes_change_nothing() {
    for scenario in scenarios() {
        let (expected, n_effects) = run_scenario(&scenario, &[]);
        // Leave enough effects between crashes for the job to make progress.
        let crashes: Vec<_> = (0..n_effects).map(|index| (index * 9, Crash::After)).collect();
        assert_eq!(run_scenario(&scenario, &crashes).0, expected, "{}", scenario.name);
    }
}
