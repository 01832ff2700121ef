//! A cluster inside your program: the only crate that an embedder depends on.
//!
//! [`EmbeddedCluster::builder`] starts real nodes in this process, and [`Client`] sends them jobs.
//! The crates whose types appear in signatures are exported as modules, and their most common items
//! in [`prelude`]. `docs/embedding.md` is the guide.
//!
//! The nodes run their actors on threads of their own, so any tokio runtime with I/O and timers
//! will do. They handle no termination signals, install no logger and never end the process.

#![warn(missing_docs)]

mod builder;
mod cluster;
mod nodes;

pub use builder::{ClusterBuilder, NODES_MAX};
pub use bytes;
pub use cluster::EmbeddedCluster;
pub use futures_util::future::BoxFuture;
pub use gantry_client as client;
pub use gantry_client::Client;
pub use gantry_daemon as daemon;
pub use gantry_daemon::{DaemonError, ProviderContext};
pub use gantry_engine as engine;
pub use gantry_host as host;
pub use gantry_hv as hv;
pub use gantry_link as link;
pub use gantry_master as master;
pub use gantry_model as model;
pub use gantry_node as node;
pub use gantry_runtime as runtime;
pub use gantry_storage as storage;
pub use gantry_store as store;
pub use gantry_tasks as tasks;
pub use gantry_wire as wire;
pub use nodes::EmbeddedNode;
pub use uuid;

/// What most programs need: the cluster, the common opcodes, events and views.
pub mod prelude {
    pub use gantry_client::views::{InstanceView, NodeView};
    pub use gantry_client::{Client, OperationError};
    pub use gantry_model::config::DiskTemplate;
    pub use gantry_model::messages::{Event, EventKind};
    pub use gantry_model::names::{InstanceName, NodeName};
    pub use gantry_model::opcodes::{
        DiskRequest, InstanceCreate, InstanceFailover, InstanceGrowDisk, InstanceMigrate,
        InstanceReboot, InstanceRemove, InstanceShutdown, InstanceStartup, NicRequest, RebootType,
    };
    pub use gantry_model::params::HypervisorKind;
    pub use gantry_model::query::InstanceStatus;
    pub use gantry_model::transitions::TransitionCause;
    pub use gantry_model::units::MiB;

    pub use crate::EmbeddedCluster;
}
