//! `gantry cluster qualify`: tests a real cluster with small Linux guests that verify their data.
//!
//! `site` reads what the cluster has, and `plan` decides from that what to test. `image` builds the
//! guests from this machine's kernel and busybox. `trials` takes them through the plan, talking to
//! them on their consoles. `cleanup` removes whatever has the run's name, even after a kill.
//!
//! The report is built from numbers and enums, so it cannot contain a name or an address. Texts
//! that may have them only go to standard error.

#![warn(missing_docs)]

mod args;
mod cleanup;
mod command;
mod guest;
mod image;
mod outcome;
mod plan;
mod report;
mod run_id;
mod session;
mod site;
mod trials;

pub use args::Args;
pub use command::run;
