//! Integration with openraft. Its types never leave this crate.
//!
//! This module provides an async runtime with a seeded RNG, the log and the state machine on top of
//! [`crate::disk`], and the network on top of [`crate::RaftTransport`].

pub(crate) mod comparison;
pub(crate) mod context;
pub(crate) mod convert;
pub(crate) mod inbound;
pub(crate) mod lineage;
pub(crate) mod log_store;
pub(crate) mod machine;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod refusal;
pub(crate) mod runtime;
pub(crate) mod stopper;
mod ticks;
pub(crate) mod types;
mod watch;
mod writer;
