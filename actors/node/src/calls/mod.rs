//! The node calls: what each does and how its end is found out after a crash.
//!
//! Called by the actors of the node only. A new call in the model's table does not build until it
//! implements [`CallHandler`].
//!
//! Deliberately absent: fencing, journalling and the order of things, which are the same for every
//! call (`flow`), and every decision whether a call should be made at all.

mod abroad;
mod backup;
mod backup_marks;
mod backup_sources;
mod capture;
mod disk;
mod download;
mod dump;
mod exports;
mod flow;
mod grow;
mod helper_guest;
mod hooks;
mod hotplug;
mod images;
mod instance;
mod live_copy;
mod live_restore;
mod live_verify;
mod machine;
mod migration;
mod mirror;
mod node;
mod oob;
mod os_script;
mod past_master;
mod queue;
mod snapshot;
mod storage;
mod transfer;

pub(crate) use abroad::{OffersAbroad, Wanted, look as look_abroad, serve as serve_abroad};
pub(crate) use backup::{BackupWorks, look as look_at_repository};
pub(crate) use disk::fault as disk_fault;
pub(crate) use download::{Downloads, open_allowed};
pub(crate) use dump::serve as serve_dump;
pub(crate) use exports::{DumpFile, Grants, look as look_at_exports};
use futures_util::future::BoxFuture;
use gantry_model::errors::Fault;
use gantry_model::node_calls::{CallOutcome, NodeCall, Recovery};
pub(crate) use grow::room as disk_room;
pub(crate) use hooks::{hooks_there, run_as_master};
pub(crate) use images::{ImageCopy, serve as serve_image};
pub(crate) use instance::{fault as guest_fault, find_guest};
pub(crate) use live_copy::receive_disk;
pub(crate) use live_restore::Loans;
pub(crate) use live_verify::{ChecksumRequest, send_checksums};
pub(crate) use machine::boot_id;
pub(crate) use migration::cannot_move;
pub(crate) use mirror::state as mirror_state;
pub(crate) use os_script::definitions as os_definitions;
pub(crate) use past_master::{PastMaster, act_past_master, ends_of_open, kill_guest};
pub(crate) use queue::{
    Answer, CALLS_WAITING_MAX, CallActor, CallCallQueue, hold_calls, release_calls, take_call,
};
pub(crate) use storage::{providers, units as storage_units, volumes};
pub(crate) use transfer::{DiskPart, Offers, connect, send_part};

use crate::env::NodeEnv;

/// One node call.
pub(crate) trait CallHandler {
    /// Does it. A failure must leave nothing half done, or say so in its fault.
    fn act<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>>;

    /// Asks the world how an earlier `act` ended. Never guesses, never acts.
    fn recover<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Recovery>;
}

pub(crate) fn handler(call: &NodeCall) -> &dyn CallHandler {
    gantry_model::call_parameters!(call)
}
