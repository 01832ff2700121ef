//! Fills the disk of a clone from a disk or snapshot that this node can read.

use std::path::PathBuf;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_model::config::Volume;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::names::InstanceName;
use gantry_model::rpc::calls::{
    CallOutcome, CallWithAnswer, CloneAction, DiskClone, DiskCreate, DiskVersion, Recovery,
    TargetContent,
};
use gantry_model::rpc::progress::{Activity, Progress};
use gantry_model::units::MiB;
use gantry_storage::{Storage, StorageError, UserSnapshots, copy_range};
use gantry_wire::ErrorChain;

use super::io::{attach_as_device, run_disk_io};
use super::{
    disk_label, ensure_not_in_use, is_worth_reporting, recover_by_repeating, storage_of,
    track_disk_writes,
};
use crate::calls::CallHandler;
use crate::env::NodeEnv;
use crate::faults::disk_fault;

fn user_snapshots(storage: &dyn Storage) -> Result<&dyn UserSnapshots, StorageError> {
    storage.capabilities().user_snapshots.ok_or(StorageError::NoSnapshots(storage.template()))
}

/// Returns the device from which this version of a disk is read.
pub(super) async fn open_version(
    env: &NodeEnv,
    disk: &Volume,
    version: DiskVersion,
    attempted: &str,
) -> Result<PathBuf, Fault> {
    if version == DiskVersion::Current {
        ensure_not_in_use(env, disk, attempted).await?;
    }
    let storage = storage_of(env, disk, attempted)?;
    let to_fault = |error| disk_fault(&error, attempted);
    let device = match version {
        DiskVersion::Snapshot(id) => {
            user_snapshots(&*storage).map_err(to_fault)?.open_snapshot(disk, id).await
        }
        DiskVersion::Current | DiskVersion::Captured => attach_as_device(&*storage, disk).await,
    };
    device.map_err(to_fault)
}

/// Closes a snapshot. A disk stays attached, because a guest may be using it.
pub(super) async fn close_version(
    env: &NodeEnv,
    disk: &Volume,
    version: DiskVersion,
    attempted: &str,
) -> Result<(), Fault> {
    let to_fault = |error| disk_fault(&error, attempted);
    match version {
        DiskVersion::Current => Ok(()),
        DiskVersion::Snapshot(id) => {
            let storage = storage_of(env, disk, attempted)?;
            let snapshots = user_snapshots(&*storage).map_err(to_fault)?;
            snapshots.close_snapshot(disk, id).await.map_err(to_fault)
        }
        DiskVersion::Captured => {
            let storage = storage_of(env, disk, attempted)?;
            storage.detach(disk).await.map_err(to_fault)
        }
    }
}

/// Returns whether the disk now shares the blocks of its source.
async fn share(
    env: &NodeEnv,
    call: &DiskClone,
    owner: &InstanceName,
    attempted: &str,
) -> Result<bool, Fault> {
    let snapshot = match call.version {
        DiskVersion::Current => {
            ensure_not_in_use(env, &call.from, attempted).await?;
            None
        }
        DiskVersion::Snapshot(id) => Some(id),
        DiskVersion::Captured => return Ok(false),
    };
    let storage = storage_of(env, &call.disk, attempted)?;
    let to_fault = |error| disk_fault(&error, attempted);
    let snapshots = user_snapshots(&*storage).map_err(to_fault)?;
    let new = DiskCreate { disk: call.disk.clone(), owner: owner.clone() };
    let shared = snapshots.share(&call.from, snapshot, &new).await;
    env.resources_changed.notify_one();
    shared.map_err(to_fault)
}

async fn copy(
    env: &NodeEnv,
    call: &DiskClone,
    offset: MiB,
    size: MiB,
    content: TargetContent,
    attempted: &str,
) -> Result<CallOutcome, Fault> {
    let disk = &call.disk;
    let Some(end) = offset.0.checked_add(size.0).map(MiB).filter(|end| *end <= disk.size) else {
        let fault = Fault::new(FaultCode::WrongInput, "the part is not inside the disk");
        return Err(fault.context(attempted));
    };
    let source = open_version(env, &call.from, call.version, attempted).await?;
    let storage = storage_of(env, disk, attempted)?;
    let target = attach_as_device(&*storage, disk).await;
    let target = target.map_err(|error| disk_fault(&error, attempted))?;

    let started_at = tokio::time::Instant::now();
    let activity = Activity::Copy { disk: disk.index };
    let start = Progress::new(activity, offset.bytes(), disk.size.bytes());
    let range = offset.bytes()..end.bytes();
    let work = run_disk_io(env, move || copy_range(&source, &target, range, content));
    track_disk_writes(env, disk, start, work).await.map_err(|error| {
        Fault::new(FaultCode::EnvironmentError, ErrorChain(&*error).to_string()).context(attempted)
    })?;
    let elapsed = started_at.elapsed();
    let progress =
        Progress::new(activity, end.bytes(), disk.size.bytes()).with_rate(size.bytes(), elapsed);
    let is_reported = is_worth_reporting(offset, elapsed);
    Ok(CallOutcome::default().with_progress(is_reported.then_some(progress)))
}

impl CallHandler for DiskClone {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let attempted = format!("clone {}", disk_label(&self.from));
            ensure_not_in_use(env, &self.disk, &attempted).await?;
            match &self.action {
                CloneAction::Share { owner } => {
                    share(env, self, owner, &attempted).await.map(Self::outcome)
                }
                CloneAction::Copy { offset, size, target } => {
                    copy(env, self, *offset, *size, *target, &attempted).await
                }
            }
        }
        .boxed()
    }

    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}
