//! The framework that all commands share: context, options, errors, jobs and output.
//!
//! This crate defines no commands. `gantry-commands` and `gantry-htools` are built on it.

pub mod command_log;
pub mod confirm;
pub mod context;
pub mod dialect;
pub mod error;
pub mod exit_code;
pub mod full_names;
pub mod history;
pub mod inherited_params;
pub mod io;
pub mod jobs;
pub mod listing;
pub mod machine;
pub mod options;
pub mod output;
pub mod parse;
pub mod program;
pub mod spelling;
pub mod suggest;
pub mod target_nodes;
pub mod terminal;
pub mod workflows;
