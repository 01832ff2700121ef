//! Scripted scenarios for safety checks that random simulation rarely exercises. Each must pass
//! with its check and fail without it.

use gantry_tests::sim::STORIES;

// covers: S6
#[test]
fn stories_end_well_and_badly_without_their_guards() {
    for story in STORIES {
        assert!(!story.goes_wrong(None), "{}", story.wrong);
        assert!(story.goes_wrong(Some(story.guard)), "without it, not: {}", story.wrong);
    }
}
