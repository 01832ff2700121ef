//! Calls to replicas of disks.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_model::errors::Fault;
use gantry_model::node_calls::{CallOutcome, DiskAwaitSync, DiskSetRole, Recovery};
use gantry_model::objects::{MirrorState, Volume};
use gantry_storage::StorageError;
use tokio::time::Instant;

use super::CallHandler;
use super::disk::{fault, name_of, storage_of};
use crate::env::NodeEnv;

/// How often it is looked whether the replicas are the same. Lower asks the storage more often than
/// it has news; higher holds a migration up for that long after a sync that was quick.
const SYNC_LOOK: Duration = Duration::from_millis(500);

/// How long a replica may get nothing of what it lacks before whoever waits for it is told so.
/// Lower gives up while the other node's daemon starts again; higher keeps the locks of a job that
/// has nothing to wait for.
const SYNC_STILL_MAX: Duration = Duration::from_secs(60);

/// How a replica stands on this node.
pub(crate) async fn state(
    env: &NodeEnv,
    disk: &Volume,
    attempted: &str,
) -> Result<MirrorState, Fault> {
    let storage = storage_of(env, disk, attempted)?;
    let Some(mirror) = storage.capabilities().mirror else {
        return Err(fault(&StorageError::NotMirrored(disk.template()), attempted));
    };
    mirror.state(disk).await.map_err(|error| fault(&error, attempted))
}

impl CallHandler for DiskSetRole {
    fn act<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let attempted = format!("make {} {}", name_of(&self.disk), self.role.as_str());
            let storage = storage_of(env, &self.disk, &attempted)?;
            let Some(mirror) = storage.capabilities().mirror else {
                return Err(fault(&StorageError::NotMirrored(self.disk.template()), &attempted));
            };
            let done = mirror.set_role(&self.disk, self.role, self.force).await;
            done.map_err(|error| fault(&error, &attempted))?;
            Ok(CallOutcome::default())
        }
        .boxed()
    }

    /// Its role says it, unless something was to be forced: whether that was can only be found out
    /// by forcing it again, which is absolute.
    fn recover<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        async move {
            let attempted = format!("find out the role of {}", name_of(&self.disk));
            match state(env, &self.disk, &attempted).await {
                Ok(state) if state.role == Some(self.role) && !self.force => {
                    Recovery::Done(CallOutcome::default())
                }
                Ok(_) => Recovery::NotStarted,
                Err(fault) => Recovery::Unknown(fault.one_line()),
            }
        }
        .boxed()
    }
}

impl CallHandler for DiskAwaitSync {
    fn act<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let attempted = format!("wait until {} is in sync", name_of(&self.disk));
            let (mut last, mut since) = (None, Instant::now());
            loop {
                let MirrorState { in_sync, missing, .. } =
                    state(env, &self.disk, &attempted).await?;
                if in_sync {
                    return Ok(CallOutcome::default());
                }
                if last.replace(missing) != Some(missing) {
                    since = Instant::now();
                    gantry_host::progress::made();
                } else if since.elapsed() >= SYNC_STILL_MAX {
                    let (disk, waited_s) = (self.disk.uuid, SYNC_STILL_MAX.as_secs());
                    let error = StorageError::NotSyncing { disk, missing, waited_s };
                    return Err(fault(&error, &attempted));
                }
                tokio::time::sleep(SYNC_LOOK).await;
            }
        }
        .boxed()
    }

    /// Waiting leaves nothing behind. One that has come to its end is over at once.
    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        async { Recovery::NotStarted }.boxed()
    }
}
