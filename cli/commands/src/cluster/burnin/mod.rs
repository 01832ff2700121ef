//! `gantry cluster burnin`, also available as `burnin`.

mod args;
mod course;
mod phases;

pub(crate) use args::Args;
pub(crate) use course::run;
