//! Runs the operator's programs on this node: hooks, restricted commands and shell commands.

pub(crate) mod hooks;
mod restricted;
pub(crate) mod shell;
