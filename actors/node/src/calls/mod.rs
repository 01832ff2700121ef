//! The node calls: what each one does, and how its outcome is determined after a crash.
//!
//! Only the node's actors use this module. A new call in the model's table does not compile until
//! it implements [`CallHandler`].
//!
//! Fencing and journaling are the same for every call, and live in `flow`. Handlers do not decide
//! whether a call should be made.

mod backup;
mod deadline;
mod disk;
mod exports;
mod firewall;
mod flow;
mod images;
mod instance;
mod node;
mod os_script;
mod queue;
mod report_wait;

pub(crate) use backup::{execute_backup_call, query_repository};
pub(crate) use deadline::with_deadline_handle;
pub(crate) use disk::find_hypervisor_using;
pub(crate) use disk::grow::query_disk_capacity;
pub(crate) use disk::mirror::query_mirror_state;
pub(crate) use disk::storage::{query_providers, query_units as storage_units, query_volumes};
pub(crate) use disk::transfer::{DiskPart, send_part};
pub(crate) use exports::cross_cluster::{
    CrossClusterRequest, query_offer as query_cross_cluster_offer, serve as serve_cross_cluster,
};
pub(crate) use exports::dump::serve as serve_dump;
pub(crate) use exports::query_exports;
pub(crate) use flow::endangers_data;
use futures_util::future::BoxFuture;
use gantry_model::errors::Fault;
use gantry_model::rpc::calls::{CallOutcome, NodeCall, Recovery};
pub(crate) use images::download::download_files;
pub(crate) use images::{ImageCopy, serve as serve_image};
pub(crate) use instance::live_copy::receive_disk;
pub(crate) use instance::live_verify::{ChecksumRequest, send_checksums};
pub(crate) use instance::local_override::{
    LocalOverride, kill_guest, resolve_open_actions, run_local_override,
};
pub(crate) use node::fence_agent::query_power;
pub(crate) use node::hooks::{list_hook_scripts, run_as_master};
pub(crate) use os_script::read_definitions;
pub(crate) use queue::{
    Answer, CALLS_WAITING_MAX, CallActor, CallQueue, enqueue_call, pause_calls, resume_calls,
};
pub(crate) use report_wait::{PendingReport, ReportWaiter};

use crate::env::NodeEnv;

/// The implementation of one node call.
pub(crate) trait CallHandler {
    /// Executes the call. A failure must leave no partial change behind, or say so in its fault.
    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>>;

    /// Determines from the node's actual state how an interrupted call ended. Never guesses, and
    /// never executes the call.
    fn recover<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Recovery>;
}

pub(crate) fn handler(call: &NodeCall) -> &dyn CallHandler {
    gantry_model::call_parameters!(call)
}
