//! The fixture of the end-to-end tests: a test directory, programs, and a cluster of daemons.

mod cluster;
mod machines;
mod place;
mod program;
mod waiting;

use std::io::Write as _;
use std::path::Path;

pub(crate) use cluster::{Cluster, LaunchOptions, path_str};
pub(crate) use machines::Machines;
pub(crate) use place::TestDir;
pub(crate) use program::{GANTRY, Output, Program};
pub(crate) use waiting::{TIMEOUT, eventually, now_us};

/// The path of QEMU on Debian.
const QEMU: &str = "/usr/bin/qemu-system-x86_64";

/// Fails the test at once if QEMU is missing.
pub(crate) fn require_qemu() {
    assert!(Path::new(QEMU).exists(), "install the Debian package qemu-system-x86");
}

/// Whether the test runs as root.
pub(crate) fn is_root() -> bool {
    nix::unistd::geteuid().is_root()
}

/// Prints a line to stderr. Bypasses output capture, so that it also shows in a successful run.
pub(crate) fn print_uncaptured(text: &str) {
    // If stderr is closed, the error cannot be reported anywhere.
    drop(writeln!(std::io::stderr(), "{text}"));
}
