//! Integration with openraft. Its types never leave this crate.
//!
//! This module provides an async runtime with a seeded RNG, the log and the state machine on top of
//! [`crate::disk`], and the network on top of [`crate::RaftTransport`].

mod commit_notices;
pub(crate) mod context;
pub(crate) mod convert;
pub(crate) mod divergence;
pub(crate) mod election_backoff;
pub(crate) mod generation;
mod heartbeats;
pub(crate) mod inbound;
pub(crate) mod log_store;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod proposals;
pub(crate) mod request_error;
pub(crate) mod runtime;
pub(crate) mod state_machine;
pub(crate) mod stopper;
pub(crate) mod types;
mod watch;
mod writer;
