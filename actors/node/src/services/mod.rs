//! The actors below `/node/<uuid>` that own work which outlives a call.
//!
//! Each permanent actor owns one table, and runs no code that uses a disk, a repository or the
//! network. That code runs in children, one for each piece of work, so that a panic ends only that
//! work. `docs/design/services.md` says what each failure costs.

pub(crate) mod handle;
pub(crate) mod supervisor;
pub(crate) mod task;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod work_locks;

use std::sync::Arc;

use gantry_model::rpc::calls::node_path;
use gantry_runtime::{SpawnError, System};

pub(crate) use self::handle::{ActorError, ActorHandle};
pub(crate) use self::supervisor::Supervisor;
pub(crate) use self::task::Task;
use crate::backup::actor::BackupsActor;
use crate::call_output::CallOutput;
use crate::delays::DelaySockets;
use crate::env::NodeEnv;
use crate::image::downloads::DownloadsActor;
use crate::instance::tunnels::TunnelsActor;
use crate::network::firewall::FirewallActor;
use crate::network::private::NetworksActor;

/// Spawns the permanent actors, and connects their handles in `env`.
pub(crate) fn start(system: &System, env: &Arc<NodeEnv>) -> Result<(), SpawnError> {
    let node = node_path(env.node);
    env.transfers.start(system, env)?;
    let backups = BackupsActor::new(Arc::clone(env));
    env.backups.spawn(system, &node, "backups", move || backups.clone())?;
    env.nbd_exports.spawn(system, &node, "nbd-exports", || Supervisor)?;
    env.downloads.spawn(system, &node, "downloads", DownloadsActor::factory(Arc::clone(env)))?;
    env.metadata.spawn(system, &node, "metadata", || Supervisor)?;
    if crate::network::firewall::is_needed(env) {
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
