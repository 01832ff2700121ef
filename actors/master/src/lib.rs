//! The leader's side: cluster, lock and job actors, and the logical units.
//!
//! It owns who drives the pure machines of `engine` while this node is the master. Started by the
//! daemon when the store says that this node leads, stopped when it does not. Deliberately absent:
//! hypervisors, storage, files and processes; whatever happens on a node is asked of its actors.

mod cluster;
mod context;
mod down_nodes;
pub mod job;
mod keys;
mod lock_waits;
mod locks;
mod reconcilers;
mod requests;
mod term;
pub mod witness;

pub use context::{CertificateSigner, MasterConfig, SignError};
pub use lock_waits::{LockWaits, LockWaitsSeen};
pub use term::{Master, StartError};
