//! Handlers of the calls for replicas of mirrored disks.

use std::mem::replace;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_model::config::{MirrorState, ReplicaProblem, Volume};
use gantry_model::errors::Fault;
use gantry_model::rpc::calls::{
    CallOutcome, CallWithAnswer, DiskAwaitSync, DiskChangeReplica, DiskSetRole, NodeReportReplicas,
    Recovery, ReplicaChange,
};
use gantry_model::rpc::progress::{Activity, Progress};
use gantry_model::units::MiB;
use gantry_storage::StorageError;
use tokio::time::Instant;

use super::{disk_label, recover_by_repeating, storage_of};
use crate::calls::CallHandler;
use crate::env::NodeEnv;
use crate::faults::disk_fault;
use crate::storage::Trigger;

/// How often the sync state is polled. A shorter interval would poll faster than the state changes;
/// a longer one would delay a migration after a quick sync.
const SYNC_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a sync may make no progress before waiting for it fails. A shorter timeout would give
/// up while the peer's daemon restarts; a longer one would keep a stuck job's locks for longer.
const SYNC_STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The state of this node's replica of `disk`.
pub(crate) async fn query_mirror_state(
    env: &NodeEnv,
    disk: &Volume,
    attempted: &str,
) -> Result<MirrorState, Fault> {
    let storage = storage_of(env, disk, attempted)?;
    let Some(mirror) = storage.capabilities().mirror else {
        return Err(disk_fault(&StorageError::NotMirrored(disk.template()), attempted));
    };
    mirror.state(disk).await.map_err(|error| disk_fault(&error, attempted))
}

impl CallHandler for DiskSetRole {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let attempted = format!("make {} {}", disk_label(&self.disk), self.role.as_str());
            let storage = storage_of(env, &self.disk, &attempted)?;
            let Some(mirror) = storage.capabilities().mirror else {
                return Err(disk_fault(
                    &StorageError::NotMirrored(self.disk.template()),
                    &attempted,
                ));
            };
            let done = mirror.set_role(&self.disk, self.role, self.force).await;
            done.map_err(|error| disk_fault(&error, &attempted))?;
            Ok(CallOutcome::default())
        }
        .boxed()
    }

    /// The replica's role shows whether the call took effect. It does not show whether `force` did,
    /// so a forced call is repeated, which is idempotent.
    fn recover<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        async move {
            let attempted = format!("find out the role of {}", disk_label(&self.disk));
            match query_mirror_state(env, &self.disk, &attempted).await {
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

async fn change_replica(
    env: &NodeEnv,
    disk: &Volume,
    change: &ReplicaChange,
    attempted: &str,
) -> Result<(), Fault> {
    let storage = storage_of(env, disk, attempted)?;
    let Some(mirror) = storage.capabilities().mirror else {
        return Err(disk_fault(&StorageError::NotMirrored(disk.template()), attempted));
    };
    mirror.change(disk, change).await.map_err(|error| disk_fault(&error, attempted))
}

impl CallHandler for DiskChangeReplica {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let verb = match self.change {
                ReplicaChange::Connect => "connect",
                ReplicaChange::Verify => "check",
                ReplicaChange::Confirm => "confirm the replication of",
                ReplicaChange::Outdate => "mark as outdated",
                ReplicaChange::Renew { .. } => "replace the storage of",
                ReplicaChange::Discard => "discard the changes of",
                ReplicaChange::DetachStorage => "detach the storage of",
                ReplicaChange::DropOld => "remove the old storage of",
                ReplicaChange::Adopt { .. } => "start replicating",
                ReplicaChange::Release => "stop replicating",
            };
            let attempted = format!("{verb} {}", disk_label(&self.disk));
            if self.change == ReplicaChange::Confirm {
                // A replica whose storage has failed has written everything to its peer, so it
                // passes this check.
                let trouble = query_mirror_state(env, &self.disk, &attempted).await?.trouble;
                let Some(trouble) =
                    trouble.filter(|trouble| *trouble != ReplicaProblem::StorageFailed)
                else {
                    return report_replicas(env, &self.disk, Trigger::Call).await;
                };
                let error = StorageError::ReplicaDegraded { disk: self.disk.uuid, trouble };
                return Err(disk_fault(&error, &attempted));
            }
            let changed = change_replica(env, &self.disk, &self.change, &attempted).await;
            env.resources_changed.notify_one();
            if let Ok(storage) = env.storage_actors.get(self.disk.template()) {
                storage.actor().notify_replica_change();
            }
            changed?;
            if self.change != ReplicaChange::Verify {
                return Ok(CallOutcome::default());
            }
            let disk = self.disk.uuid;
            let error = match query_mirror_state(env, &self.disk, &attempted).await? {
                MirrorState { in_sync: true, .. } => {
                    let permitted = report_replicas(env, &self.disk, Trigger::Use(disk)).await;
                    return permitted.map_err(|fault| fault.context(attempted));
                }
                MirrorState { trouble: Some(trouble @ ReplicaProblem::StorageFailed), .. } => {
                    StorageError::ReplicaDegraded { disk, trouble }
                }
                MirrorState { .. } => StorageError::Outdated { disk },
            };
            Err(disk_fault(&error, &attempted))
        }
        .boxed()
    }

    /// Each change continues where it was interrupted.
    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}

/// Reports the replicas of the disk's backend now, because the next step may rely on the Raft log
/// to know that a replica has caught up.
async fn report_replicas(
    env: &NodeEnv,
    disk: &Volume,
    trigger: Trigger,
) -> Result<CallOutcome, Fault> {
    let storage = env.storage_actors.get(disk.template());
    let storage = storage.map_err(|error| disk_fault(&error, "report the replicas"))?;
    storage.actor().report_replicas(trigger).await.map(|()| CallOutcome::default())
}

impl CallHandler for NodeReportReplicas {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move { env.storage_actors.report_replicas().await.map(|()| CallOutcome::default()) }
            .boxed()
    }

    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}

/// The outcome of a wait that returns before the sync is complete. The missing data has shrunk from
/// `before` to `missing` within `took`.
fn progress_outcome(disk: &Volume, before: MiB, missing: MiB, took: Duration) -> CallOutcome {
    let done = MiB(disk.size.0.saturating_sub(missing.0));
    let copied = MiB(before.0.saturating_sub(missing.0).max(1));
    let progress =
        Progress::new(Activity::Resync { disk: disk.index }, done.bytes(), disk.size.bytes())
            .with_rate(copied.bytes(), took);
    DiskAwaitSync::outcome(progress.done).with_progress(progress)
}

impl CallHandler for DiskAwaitSync {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let disk = &self.disk;
            let started_at = Instant::now();
            let attempted = format!("wait until {} is in sync", disk_label(disk));
            let mut missing_max = MiB(0);
            let mut last_missing = None;
            let mut changed_at = started_at;
            let mut reconnected = false;
            loop {
                let MirrorState { role, in_sync, missing, trouble, .. } =
                    query_mirror_state(env, disk, &attempted).await?;
                // A disconnected replica cannot know what it is missing.
                if in_sync && trouble.is_none() {
                    return report_replicas(env, disk, Trigger::Call).await;
                }
                // The peer may have refused the connection before a step of this job gave both the
                // same options, or this machine may have rebooted since that step.
                let is_idle = role.is_none() && trouble != Some(ReplicaProblem::StorageFailed);
                if (is_idle || trouble == Some(ReplicaProblem::StandAlone))
                    && !replace(&mut reconnected, true)
                {
                    change_replica(env, disk, &ReplicaChange::Connect, &attempted).await?;
                    continue;
                }
                missing_max = missing_max.max(missing);
                let is_due = self
                    .report_after
                    .is_some_and(|delay| started_at.elapsed() >= Duration::from(delay));
                if is_due && missing < missing_max && trouble.is_none() {
                    return Ok(progress_outcome(disk, missing_max, missing, started_at.elapsed()));
                }
                if last_missing.replace(missing) != Some(missing) {
                    changed_at = Instant::now();
                    gantry_host::stall::report_progress();
                }
                let is_fatal =
                    trouble.is_some_and(|trouble| trouble != ReplicaProblem::Disconnected);
                if is_fatal || changed_at.elapsed() >= SYNC_STALL_TIMEOUT {
                    let disk = disk.uuid;
                    let waited_s = SYNC_STALL_TIMEOUT.as_secs();
                    let error = match trouble {
                        Some(trouble) => StorageError::ReplicaDegraded { disk, trouble },
                        None => StorageError::NotSyncing { disk, missing, waited_s },
                    };
                    return Err(disk_fault(&error, &attempted));
                }
                tokio::time::sleep(SYNC_POLL_INTERVAL).await;
            }
        }
        .boxed()
    }

    /// Waiting has no side effects. If the sync is complete, the repeated call returns immediately.
    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        async { Recovery::NotStarted }.boxed()
    }
}
