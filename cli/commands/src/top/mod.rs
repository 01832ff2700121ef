//! Top-level commands without a noun, which concern this machine or the whole cluster.

pub(crate) mod complete;
pub(crate) mod completion;
pub(crate) mod daemon;
pub(crate) mod demo;
pub(crate) mod doctor;
pub(crate) mod history;
pub(crate) mod install;
pub(crate) mod join;
pub(crate) mod monitor;
pub(crate) mod simulate;
pub(crate) mod status;
pub(crate) mod uninstall;
