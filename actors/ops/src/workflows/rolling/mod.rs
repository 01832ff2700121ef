//! Rolling maintenance and upgrades, which work on a few nodes at a time.

mod checks;
mod commands;
mod phases;
mod rounds;

pub(super) use checks::{check, preview};
pub use checks::{check_continuation, other_commands_fault};
pub(super) use phases::step;
