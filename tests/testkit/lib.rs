//! The testkit, which runs whole clusters in one process, in virtual time, determined by a seed.
//!
//! [`SimCluster`] owns the machines, their disks, the network, and the fake hypervisor and storage.
//! Nodes are built by the daemon's own [`gantry_daemon::Assembly`]; only what lies outside a node
//! is simulated. [`invariants`] checks the cluster. There are no real sockets, threads or clocks,
//! and no certificates: the simulated network trusts each peer's role. Use the testkit inside
//! [`gantry_runtime::simulate`].

mod checks;
mod client;
mod cluster;
mod configuration;
mod faults;
mod fencing;
mod guest_writes;
pub mod invariants;
mod monitor;
pub mod ops;
mod repair;
#[path = "../sim/mod.rs"]
pub mod sim;

pub use client::{JobEnd, SimClient};
pub use cluster::SimCluster;
pub use gantry_sim::{
    CrashPlan, CrashSchedule, MachineNumber, OOB_PROGRAM, OobManagement, SimAuthority, SimFiles,
};
pub use guest_writes::simulate_guest_writes;
