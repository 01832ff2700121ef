//! Seeds that once found something. The program `simulate` begins with them.
//!
//! A seed is a certain run only as long as the program draws and does the same. What it found has a
//! test of its own as well where one can be written, which goes on to mean the same.

use gantry_model::fault_injection::Guard;

/// Each with what it found.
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

/// Seeds that show what a guard prevents. When the program has changed so much that one of them
/// shows it no more, `simulate --prove` looks for another one, which takes minutes: put that here.
pub const SHOWS: &[(Guard, u64)] =
    &[(Guard::Quorum, 0), (Guard::Intent, 7), (Guard::Fsync, 1), (Guard::LockRelease, 2)];
