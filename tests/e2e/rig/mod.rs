//! What the tests stand on: a place, programs in it, and a cluster made of them.

mod cluster;
mod machines;
mod place;
mod program;
mod waiting;

use std::io::Write as _;
use std::path::Path;

pub(crate) use cluster::{Cluster, Launch, path};
pub(crate) use machines::Machines;
pub(crate) use place::Place;
pub(crate) use program::{Finished, GANTRY, Program};
pub(crate) use waiting::{PATIENCE, eventually, now_us};

/// Where Debian has it.
const QEMU: &str = "/usr/bin/qemu-system-x86_64";

/// Fails the test at once if QEMU is missing.
pub(crate) fn require_qemu() {
    assert!(Path::new(QEMU).exists(), "install the Debian package qemu-system-x86");
}

/// Whether we may do what only root may.
pub(crate) fn is_root() -> bool {
    nix::unistd::geteuid().is_root()
}

/// Past the capture of output, which would keep it from those who look at a run that succeeds.
pub(crate) fn say(text: &str) {
    // Without standard error there is nobody to tell.
    drop(writeln!(std::io::stderr(), "{text}"));
}
