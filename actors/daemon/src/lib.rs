//! The wiring: a node as a library, and what the command line does to the machine it runs on.
//!
//! It owns: the state directory ([`StateDir`]), making a cluster ([`init`]) and joining one
//! ([`join`]), the wiring of a node ([`Assembly`]) and a running one ([`RunningNode`]), the demo.
//! The binary calls it through [`LocalMachine`]; an embedder uses the parts. Deliberately absent:
//! any decision of the cluster.

mod assembly;
pub mod backends;
mod certificates;
mod error;
mod failpoints;
pub mod host_shutdown;
mod init;
mod join;
pub mod local_access;
mod log_end;
mod log_parts;
pub mod logging;
mod membership;
mod metrics;
mod raft_transport;
pub mod recovery;
mod renewal;
mod router;
mod running;
pub mod service;
mod signer;
mod state_dir;

pub use assembly::{Assembly, CandidateParts, NodeParts};
pub use error::DaemonError;
pub use gantry_model::FOR_TESTS;
pub use init::{InitOptions, init};
pub use join::join;
pub use local_access::LocalGroups;
pub use log_parts::LogParts;
pub use running::{Ending, NodeOptions, RunningNode};
pub use signer::Keyring;
pub use state_dir::{NodeFile, StateDir, StateDirError};
