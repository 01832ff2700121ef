//! Scripted scenarios for safety checks that random simulation rarely exercises. Each must pass
//! with its check and fail without it.

use gantry_tests::sim::GUARD_SCENARIOS;

// covers: S6
#[test]
fn scenarios_pass_with_their_guards_and_fail_without_them() {
    for scenario in GUARD_SCENARIOS {
        assert!(!scenario.finds_violation(None), "{}", scenario.violation);
        assert!(
            scenario.finds_violation(Some(scenario.guard)),
            "passes without its guard: {}",
            scenario.violation
        );
    }
}
