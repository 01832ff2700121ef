//! The testkit: whole clusters in one process, in virtual time, decided by a seed.
//!
//! [`SimCluster`] owns the machines, their disks, the network and the worlds of guests and disks.
//! Nodes are wired by the daemon's own [`gantry_daemon::Assembly`]; only what lies outside of a
//! node is simulated. [`invariants`] says what must hold of them. Deliberately absent: workloads
//! and expectations (the tests'), certificates (roles are believed on the simulated network), and
//! any real socket, thread or clock. Use it inside [`gantry_runtime::simulate`].

mod client;
mod cluster;
mod configuration;
pub mod invariants;
mod judgement;
mod links;
mod monitor;
pub mod ops;
mod remedies;
#[path = "../sim/mod.rs"]
pub mod sim;
mod trouble;

pub use client::{JobEnd, SimClient};
pub use cluster::SimCluster;
pub use gantry_sim::{
    CrashPlan, CrashSchedule, MachineNumber, Management, OOB_PROGRAM, SimAuthority,
};
pub use links::guests_write;
