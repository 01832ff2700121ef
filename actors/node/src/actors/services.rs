//! The actors below `/node/<uuid>` that own work which outlives a call.
//!
//! Each permanent actor owns one table, and runs no code that uses a disk, a repository or the
//! network. That code runs in children, one for each piece of work, so that a panic ends only that
//! work. `docs/design/services.md` says what each failure costs.

mod backups;
mod downloads;
mod handle;
mod supervisor;
mod task;
#[cfg(test)]
pub(crate) mod testing;
mod transfers;
mod tunnels;
mod work_locks;

use std::sync::Arc;

pub(crate) use backups::BackupsActor;
pub(crate) use downloads::{DownloadStatus, DownloadsActor, ImageDownloadError};
use gantry_model::rpc::calls::node_path;
use gantry_runtime::{SpawnError, System};
pub(crate) use handle::{ActorError, ActorHandle};
pub(crate) use supervisor::Supervisor;
pub(crate) use task::Task;
pub(crate) use transfers::{
    CrossClusterOffer, DumpAccess, DumpFile, Grant, StreamRequest, Subject, Transfers,
};
pub(crate) use tunnels::{Server, Socket, TunnelsActor};

use crate::call_output::CallOutput;
use crate::delays::DelaySockets;
use crate::env::NodeEnv;
use crate::firewall::FirewallActor;
use crate::networks::NetworksActor;

/// Spawns the permanent actors, and connects their handles in `env`.
pub(crate) fn start(system: &System, env: &Arc<NodeEnv>) -> Result<(), SpawnError> {
    let node = node_path(env.node);
    env.transfers.start(system, env)?;
    let backups = BackupsActor::new(Arc::clone(env));
    env.backups.spawn(system, &node, "backups", move || backups.clone())?;
    env.nbd_exports.spawn(system, &node, "nbd-exports", || Supervisor)?;
    env.downloads.spawn(system, &node, "downloads", DownloadsActor::factory(Arc::clone(env)))?;
    env.metadata.spawn(system, &node, "metadata", || Supervisor)?;
    if crate::firewall::is_needed(env) {
        let actor_env = Arc::clone(env);
        let make = move || FirewallActor::new(Arc::clone(&actor_env));
        env.firewall.spawn(system, &node, "firewall", make)?;
    }
    let actor_env = Arc::clone(env);
    let make = move || NetworksActor::new(Arc::clone(&actor_env));
    env.networks.spawn(system, &node, "networks", make)?;
    env.tunnels.spawn(system, &node, "tunnels", TunnelsActor::default)?;
    env.delays.spawn(system, &node, "delays", DelaySockets::default)?;
    env.call_output.spawn(system, &node, "call-output", CallOutput::default)
}
