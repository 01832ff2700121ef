//! What the daemon measures, for Prometheus, on an address of this machine.
//!
//! Nothing is collected ahead: each question looks at what there is, on a blocking pool. There
//! is no authentication: anyone who reaches the address gets an answer.

mod lock_waits;
mod page;
mod server;

use std::sync::Arc;

use gantry_master::LockWaits;
use gantry_runtime::System;
use gantry_store::Store;
pub(crate) use server::MetricsServer;

/// What is looked at.
#[derive(Clone)]
pub(crate) struct Sources {
    pub(crate) system: System,
    pub(crate) store: Option<Store>,
    pub(crate) lock_waits: Arc<LockWaits>,
    pub(crate) node_name: String,
    pub(crate) cluster_name: String,
}
