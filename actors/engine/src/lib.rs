//! The master's deterministic state machines: plain structs with `step(event) -> effects`.
//!
//! - [`locking`] decides which job holds which lock.
//! - [`state`] applies Raft log entries to the cluster state.
//! - [`automation`] decides which jobs the master submits itself.
//! - [`jobs`] decides what a job does next.
//! - [`query`] computes the rows of queries.
//! - [`guests`] derives the specs of guests, and decides whether they can migrate.
//! - [`memory`] computes how much memory a node has left.
//!
//! The master's actors and the tests drive them. The crate uses no clocks, files, sockets, async
//! code, threads or hash maps, so the same events in the same order always produce the same state.

pub mod automation;
pub mod guests;
pub mod jobs;
pub mod locking;
mod observed;
pub mod query;
pub mod state;

pub use state::nodes::memory;
