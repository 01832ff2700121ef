//! Works on the nodes of a running cluster, a few at a time: `maintain` and `upgrade`.
//!
//! The progress is in tags of the nodes and instances, and each node remembers the commands that it
//! has started. So the same command continues after any interruption, from any master candidate,
//! and the command line never reaches the cluster's log.

mod checks;
mod driver;
mod guests;
mod members;
mod rounds;
mod steps;

pub(super) use driver::{Guests, Work, abort, roll};
pub(super) use steps::Step;
