//! Limits what a QEMU process can do on its node.

pub(crate) mod fd_passing;
pub(crate) mod run_as;
pub(crate) mod scope;
