//! What a node keeps in memory about work that outlasts one call.
//!
//! [`NodeEnv`](crate::env::NodeEnv) holds these tables, so they know neither it nor the handlers
//! that use them.

pub(crate) mod arrivals;
pub(crate) mod backups;
pub(crate) mod cross_cluster;
pub(crate) mod departures;
pub(crate) mod downloads;
pub(crate) mod grants;
pub(crate) mod loans;
pub(crate) mod metadata;
pub(crate) mod offers;
pub(crate) mod replicas;
pub(crate) mod stops;
