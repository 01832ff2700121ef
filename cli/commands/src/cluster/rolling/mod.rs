//! Rolling operations for `maintain` and `upgrade`, which work on a few nodes at a time.
//!
//! Tags on nodes and instances record the progress, and each node remembers the commands that it
//! has started. Repeating the command on any master candidate therefore resumes after any
//! interruption, and the shell command never reaches the Raft log.

mod checks;
mod driver;
mod guests;
mod progress;
mod rounds;
mod steps;

pub(super) use driver::{GuestPolicy, RollingTask, abort, run_rolling};
pub(super) use steps::Step;
