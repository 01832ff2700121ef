//! The Gantry daemon as a library, and the local operations that set up a node.
//!
//! This crate manages the state directory ([`StateDir`]), creates a cluster ([`init`]), joins one
//! ([`join`]), assembles a node ([`Assembly`]) and runs it ([`RunningNode`]). The `gantry` binary
//! calls it through `LocalMachine`; embedders use the same API. It makes no cluster-level
//! decisions.

mod acme;
mod assembly;
pub mod backends;
mod certificates;
mod error;
mod failpoints;
pub mod host_shutdown;
mod init;
mod inspector;
mod join;
pub mod local_access;
mod log_monitor;
mod log_parts;
pub mod logging;
mod membership;
mod metrics;
mod notifications;
mod providers;
mod raft_transport;
pub mod recovery;
mod renewal;
mod restarts;
mod role_change;
mod router;
mod running;
pub mod service;
mod signer;
mod slot;
mod state_dir;

pub use assembly::{Assembly, CandidateParts, NodeParts, RaftMember};
pub use error::DaemonError;
pub use gantry_model::HAS_TEST_FEATURES;
pub use init::{InitOptions, init, init_with};
pub use join::join;
pub use local_access::LocalGroups;
pub use log_parts::LogParts;
pub use providers::{ProviderContext, ProviderSet};
pub use restarts::run_with_restarts;
pub use running::{NodeExit, NodeOptions, RunningNode};
pub use signer::Keyring;
pub use state_dir::{NodeFile, StateDir, StateDirError};
