//! Scripted scenarios for safety checks that random simulation rarely exercises. Each must pass
//! with its check and fail without it.

use gantry_tests::sim::GUARD_SCENARIOS;

// covers: S6
#[test]
fn scenarios_pass_with_their_guards_and_fail_without_them() {
    for story in GUARD_SCENARIOS {
        assert!(!story.finds_violation(None), "{}", story.violation);
        assert!(
            story.finds_violation(Some(story.guard)),
            "passes without its guard: {}",
            story.violation
        );
    }
}
