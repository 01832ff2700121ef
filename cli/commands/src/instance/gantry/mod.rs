//! The commands on instances that have options of their own in `gantry`'s dialect.
//!
//! Each translates these options and calls the command that `gnt-instance` has too.

pub(crate) mod create;
pub(crate) mod delete;
mod hardware;
pub(crate) mod list;
pub(crate) mod migrate;
pub(crate) mod set;
pub(crate) mod show;
pub(crate) mod show_snapshot;
pub(crate) mod stop;
