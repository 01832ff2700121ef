//! The temporary snapshots from which an export reads while the guest runs.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_hv::{Freeze, Hypervisor, QuiesceReason};
use gantry_model::errors::Fault;
use gantry_model::rpc::calls::{CallOutcome, InstanceCapture, Recovery};
use gantry_storage::StorageError;

use crate::calls::CallHandler;
use crate::disk::{await_closed, disk_label, recover_by_repeating, storage_of};
use crate::env::NodeEnv;
use crate::faults::{disk_fault, guest_fault};
use crate::hypervisor::copies::release_guest;

const ERROR_CONTEXT: &str = "capture the disks";

/// Takes the snapshots, and returns an optional warning. The caller must resume the guest, even
/// after a failure.
async fn take_snapshots(
    env: &NodeEnv,
    call: &InstanceCapture,
    hypervisor: &dyn Hypervisor,
) -> Result<Option<String>, Fault> {
    let to_fault = |error| guest_fault(&error, ERROR_CONTEXT);
    let report = hypervisor.query(call.instance).await.map_err(to_fault)?;
    let is_running = report.is_some_and(|report| !report.state.has_ended());
    let warning = match hypervisor.quiescer() {
        Ok(quiesce) if is_running => {
            match quiesce.quiesce(call.instance, QuiesceReason::Snapshot).await {
                Ok(Freeze::Failed(reason)) => {
                    Some(format!("The file systems were not frozen: {reason}"))
                }
                result => result.map(|_| None).map_err(to_fault)?,
            }
        }
        _ if is_running && call.disks.len() > 1 => {
            let kind = call.hypervisor;
            Some(format!(
                "The disks are captured at different times, because {kind} cannot quiesce guests"
            ))
        }
        _ => None,
    };
    for (origin, snapshot) in &call.disks {
        let attempted = format!("take a snapshot of {}", disk_label(origin));
        let storage = storage_of(env, origin, &attempted)?;
        let taken = match storage.capabilities().snapshot {
            Some(snapshots) => snapshots.snapshot(origin, snapshot.uuid).await,
            None => Err(StorageError::NoSnapshots(origin.template())),
        };
        taken.map_err(|error| disk_fault(&error, &attempted))?;
    }
    Ok(warning)
}

async fn execute_capture(env: &NodeEnv, call: &InstanceCapture) -> Result<CallOutcome, Fault> {
    let hypervisor = &*env.hypervisor(call.hypervisor, ERROR_CONTEXT)?;
    let release = async || {
        release_guest(hypervisor, call.instance, &[])
            .await
            .map_err(|error| guest_fault(&error, "resume the guest"))
    };
    // An earlier attempt may have left the guest paused, and stale snapshots.
    release().await?;
    for (_, snapshot) in &call.disks {
        let attempted = format!("remove the snapshot of {}", disk_label(snapshot));
        let storage = storage_of(env, snapshot, &attempted)?;
        // If the snapshot stays open, removing it reports the error.
        let _open = await_closed(&*storage, snapshot).await;
        storage.remove(snapshot).await.map_err(|error| disk_fault(&error, &attempted))?;
    }
    if !call.take {
        return Ok(CallOutcome::default());
    }
    let taken = take_snapshots(env, call, hypervisor).await;
    let released = release().await;
    let warnings = Vec::from_iter(taken?);
    released.map(|()| CallOutcome { warnings, ..CallOutcome::default() })
}

impl CallHandler for InstanceCapture {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        execute_capture(env, self).inspect(|_| env.resources_changed.notify_one()).boxed()
    }

    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}
