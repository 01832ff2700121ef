//! The actors below `/node/<uuid>` that own work which outlives a call.
//!
//! Each permanent actor owns one table, and runs no code that uses a disk, a repository or the
//! network. That code runs in children, one for each piece of work, so that a panic ends only that
//! work. `docs/design/services.md` says what each failure costs.

mod handle;
mod task;
mod transfers;
mod work_locks;

use std::sync::Arc;

use gantry_runtime::{SpawnError, System};
pub(crate) use handle::ActorError;
pub(crate) use transfers::{
    CrossClusterOffer, DumpAccess, DumpFile, Grant, StreamRequest, Subject, Transfers,
};

use crate::env::NodeEnv;

/// Spawns the permanent actors, and connects their handles in `env`.
pub(crate) fn start(system: &System, env: &Arc<NodeEnv>) -> Result<(), SpawnError> {
    env.transfers.start(system, env)
}
