//! `gantry`'s dialect: its names, options and help, derived from the commands that it shares with
//! the `gnt-*` programs.
//!
//! A new shared command appears here without any registration. [`commands`] lists the few that
//! have options of their own, [`words`] the other spellings that are understood, and [`help`] what
//! the short help shows.

mod commands;
mod help;
mod leaves;
mod parse;
mod words;

pub(crate) use commands::GantryOnlyCommand;
pub use help::build_gantry_command;
pub(crate) use parse::{parse, respell};
