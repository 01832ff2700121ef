//! Scripted scenarios for safety checks that random simulation rarely exercises. Each must pass
//! with its check and fail without it.

use gantry_tests::sim::STORIES;

// covers: S6
#[test]
fn scenarios_pass_with_their_guards_and_fail_without_them() {
    for story in STORIES {
        assert!(!story.goes_wrong(None), "{}", story.wrong);
        assert!(story.goes_wrong(Some(story.guard)), "passes without its guard: {}", story.wrong);
    }
}
