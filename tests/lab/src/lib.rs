//! The lab's harness: emulated Debian machines with real LVM, DRBD, Ceph, Gluster and Xen.
//!
//! A scenario is a test in `scenarios/`. It boots its own [`Machine`]s or creates a [`Sandbox`],
//! which stop when it ends, and runs commands in their [`Shell`]. A failing command fails it.
//! `cargo xtask lab NAME` builds what scenarios need, and runs those whose name begins with NAME.
//!
//! The shell scripts beside this crate build the images, and hold QEMU's command line.

#![expect(clippy::disallowed_methods, reason = "it drives real processes in real time")]

mod cluster;
mod container;
mod disk_model;
mod ganeti;
mod machine;
mod parameter_table;
mod sandbox;
pub mod sequences;
mod servers;
mod shell;
mod write_log;

pub use cluster::{POLICY, form_cluster};
pub use container::{Container, Network};
pub use disk_model::DiskModel;
pub use ganeti::{GanetiCluster, GanetiVersion};
pub use machine::{Hardware, Machine, boot};
pub use parameter_table::ParameterTable;
pub use sandbox::{LINUX, Sandbox};
pub use shell::{Output, Shell, poll, repository};
pub use write_log::{WriteLog, Writer};

/// Reads a number from an environment variable, such as `SEED`.
pub fn number_from_env(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().expect("a number"))
}
