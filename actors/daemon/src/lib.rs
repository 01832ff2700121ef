//! The wiring: a node as a library, and what the command line does to the machine it runs on.
//!
//! It owns: the state directory ([`StateDir`]), making a cluster ([`init`]) and joining one
//! ([`join`]), the wiring of a node ([`Assembly`]) and a running one ([`RunningNode`]), the demo.
//! The binary calls it through [`LocalMachine`]; an embedder uses the parts. Deliberately absent:
//! any decision of the cluster.

mod assembly;
mod backends;
mod bridges;
mod certificates;
mod cluster_address;
mod command_log;
mod crash;
mod demo;
mod doctor;
mod error;
mod extract;
mod forecast;
mod gateway;
mod host_shutdown;
mod init;
mod join;
mod local_access;
mod log_end;
mod log_parts;
mod logging;
mod machine;
mod membership;
mod metrics;
mod own_address;
mod raft_carrier;
mod recovery;
mod renewal;
mod router;
mod running;
mod service;
mod signer;
pub mod simulated;
mod state_dir;
mod tools;

pub use assembly::{Assembly, CandidateParts, NodeParts};
pub use demo::{DemoOptions, Say, demo};
pub use error::DaemonError;
pub use gantry_model::FOR_TESTS;
pub use init::{InitOptions, init};
pub use join::join;
pub use local_access::LocalGroups;
pub use log_parts::LogParts;
pub use machine::LocalMachine;
pub use running::{Ending, NodeOptions, RunningNode};
pub use signer::Keyring;
pub use state_dir::{NodeFile, StateDir, StateDirError};
