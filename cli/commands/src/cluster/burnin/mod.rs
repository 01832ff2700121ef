//! `gantry cluster burnin`, `burnin` (C250, S243, S244)

mod args;
mod course;
mod phases;

pub(crate) use args::Args;
pub(crate) use course::run;
