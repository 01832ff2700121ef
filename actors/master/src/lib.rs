//! The master role: the cluster, lock, job and workflow actors, and the reconcilers.
//!
//! These actors drive the pure state machines of `engine`. The daemon starts them when this node
//! becomes the Raft leader and stops them when it loses leadership. They never touch hypervisors,
//! storage, files or processes; they send such work to the node's actors.

mod acme;
mod cluster;
mod context;
mod down_nodes;
mod fan_out;
pub mod job;
mod keys;
mod leases;
mod lock_waits;
mod locks;
mod notifications;
mod reconcilers;
mod requests;
mod task_outcomes;
mod term;
pub mod witness;
mod workflows;

pub use acme::{AcmeClient, AcmeOrder, Challenges};
pub use context::{CertificateSigner, MasterConfig, SignError};
pub use lock_waits::{LockWaits, LockWaitsSnapshot};
pub use notifications::{Delivery, NotificationSender};
pub use term::{Master, StartError};
