//! The daemon's Prometheus metrics endpoint.
//!
//! Metrics are collected for each request, on a blocking pool. There is no authentication: anyone
//! who can reach the address can read them.

mod lock_waits;
mod page;
mod server;

use std::sync::Arc;

use gantry_master::LockWaits;
use gantry_runtime::System;
use gantry_store::Store;
pub(crate) use server::MetricsServer;

use crate::slot::Slot;

/// The sources that metrics are collected from.
#[derive(Clone)]
pub(crate) struct Sources {
    pub(crate) system: System,
    pub(crate) store: Slot<Store>,
    pub(crate) lock_waits: Arc<LockWaits>,
    pub(crate) node_name: String,
    pub(crate) cluster_name: String,
}
