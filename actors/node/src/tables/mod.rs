//! In-memory tables for work that outlives a single call.
//!
//! [`NodeEnv`](crate::env::NodeEnv) holds these tables, so they must not depend on it or on the
//! handlers that use them.

pub(crate) mod replicas;
