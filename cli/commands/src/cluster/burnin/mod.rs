//! `gantry cluster burnin`, also available as `burnin`.

mod args;
mod phases;
mod runner;

pub(crate) use args::Args;
pub(crate) use runner::run;
