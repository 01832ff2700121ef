//! `gantry apply` and `gantry export`.

pub(crate) mod apply;
pub(crate) mod export;
mod file;
mod plan;
