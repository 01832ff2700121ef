//! Seeds that once found a bug. The `simulate` program runs them first.
//!
//! A seed reproduces its run only as long as the code draws the same random numbers and behaves the
//! same. Where possible, each bug therefore also has a test of its own.

use gantry_model::fault_injection::Guard;

/// The regression seeds, each with the bug that it found.
pub const REGRESSIONS: &[(u64, &str)] = &[
    (2, "a migration went on although the old replica of a disk stayed open"),
    (9, "a failover went on although the old replica of a disk stayed open"),
    (47, "a guest was accepted onto a replica that its node did not share any more"),
    (36, "a node whose disk was full when it first made its log never started again"),
    (11_193, "a replica of a disk was used alone while the other one was still shared"),
    (10_354, "a start had the epoch of a guest that was lost while it moved"),
    (4, "a reboot left the old guest of a migration on the other node"),
    (20, "a job that nobody was told of never ended after a clock had jumped"),
];

/// For each guard, a seed that causes a violation when the guard is disabled. If a seed stops doing
/// so, `simulate --prove` searches for another one, which takes minutes; put that seed here.
pub const GUARD_SEEDS: &[(Guard, u64)] =
    &[(Guard::Quorum, 0), (Guard::Fsync, 1), (Guard::LockRelease, 2)];
