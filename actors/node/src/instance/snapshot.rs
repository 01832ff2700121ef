//! The node call for user snapshots. It goes to the guest's actor, because the guest is quiesced
//! once for all of its disks.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_hv::{CopyTarget, DiskCopy, Freeze, Hypervisor, QuiesceReason};
use gantry_model::config::{CaptureMode, MemoryId, Volume};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::calls::{
    CallOutcome, CallWithAnswer, DiskCreate, InstanceSnapshot, MemorySource, Recovery,
    SnapshotAction,
};
use gantry_model::rpc::report::GuestState;
use gantry_storage::{Storage, StorageError, UserSnapshots};
use gantry_wire::ErrorChain;
use uuid::Uuid;

use crate::calls::CallHandler;
use crate::calls::deadline::call_deadline;
use crate::disk::{
    self, disk_label, ensure_not_in_use, find_hypervisor_using, recover_by_repeating,
};
use crate::env::NodeEnv;
use crate::faults::{disk_fault, guest_fault};
use crate::hypervisor::copies::{await_copies, release_guest};

/// The deadline of a copy, longer than any copy takes. The call's timeout ends a copy that stalls.
pub(super) const COPY_TIMEOUT: Duration = Duration::from_secs(30 * 24 * 60 * 60);

const ERROR_CONTEXT: &str = "take the snapshot";

/// A disk with its storage.
struct DiskWithStorage<'a> {
    volume: &'a Volume,
    storage: Arc<dyn Storage>,
}

impl DiskWithStorage<'_> {
    fn user_snapshots(&self) -> Result<&dyn UserSnapshots, Fault> {
        let missing = StorageError::NoSnapshots(self.volume.template());
        self.storage
            .capabilities()
            .user_snapshots
            .ok_or(missing)
            .map_err(self.fault_mapper("use a snapshot of"))
    }

    fn fault_mapper(&self, verb: &str) -> impl Fn(StorageError) -> Fault + use<> {
        let attempted = format!("{verb} {}", disk_label(self.volume));
        move |error| disk_fault(&error, &attempted)
    }
}

async fn discard(call: &InstanceSnapshot, disks: &[DiskWithStorage<'_>]) -> Result<(), Fault> {
    for disk in disks {
        let discarded = disk.user_snapshots()?.discard(disk.volume, call.snapshot).await;
        discarded.map_err(disk.fault_mapper("remove the snapshot of"))?;
    }
    Ok(())
}

async fn discard_memory(hypervisor: &dyn Hypervisor, call: &InstanceSnapshot) -> Result<(), Fault> {
    let Some(saved) = hypervisor.capabilities().saved_memory else { return Ok(()) };
    let discarded = saved.discard_memory(call.instance, MemoryId::Snapshot(call.snapshot)).await;
    discarded.map_err(|error| guest_fault(&error, "remove the memory of the snapshot"))
}

/// Adds the memory to a snapshot whose disks are captured. A guest must still be paused.
async fn add_memory(
    hypervisor: &(dyn Hypervisor + 'static),
    call: &InstanceSnapshot,
) -> Result<(), Fault> {
    let Some(source) = call.memory else { return Ok(()) };
    let to_fault = |error| guest_fault(&error, "save the memory of the guest");
    let saved = hypervisor.saved_memory().map_err(to_fault)?;
    let memory = MemoryId::Snapshot(call.snapshot);
    let added = match source {
        MemorySource::Guest => {
            saved.save_memory(call.instance, memory, call_deadline(COPY_TIMEOUT))
        }
        MemorySource::Saved(source) => saved.copy_memory(call.instance, source, memory),
    };
    added.await.map_err(to_fault)
}

async fn take_storage_snapshots(
    call: &InstanceSnapshot,
    disks: &[&DiskWithStorage<'_>],
) -> Result<(), Fault> {
    for disk in disks {
        let taken = disk.user_snapshots()?.take(disk.volume, call.snapshot).await;
        taken.map_err(disk.fault_mapper("take a snapshot of"))?;
    }
    Ok(())
}

/// Takes the snapshot. `guest` is the hypervisor if the guest is running. The caller resumes the
/// guest afterwards, even after a failure.
async fn take(
    env: &NodeEnv,
    guest: Option<&dyn Hypervisor>,
    call: &InstanceSnapshot,
    disks: &[DiskWithStorage<'_>],
) -> Result<CallOutcome, Fault> {
    let instance = call.instance;
    let to_fault = |error| guest_fault(&error, ERROR_CONTEXT);
    discard(call, disks).await?;
    let mut copies = Vec::new();
    let mut others = Vec::new();
    for disk in disks {
        let volume = disk.volume;
        let file = disk.user_snapshots()?.prepare(volume, call.snapshot).await;
        let file = file.map_err(disk.fault_mapper("take a snapshot of"))?;
        // A disk that was added without hotplug is not in use yet. Firmware disks are small, and
        // are copied while the guest is quiesced.
        let is_used = volume.firmware.is_none()
            && find_hypervisor_using(env, volume, ERROR_CONTEXT).await?.is_some();
        match file.filter(|_| guest.is_some() && is_used) {
            Some(file) => {
                let id = Uuid::from_u128(call.snapshot.0.as_u128() ^ volume.uuid.0.as_u128());
                let is_device = volume.template().features().snapshots_are_volumes;
                let target =
                    if is_device { CopyTarget::Device(file) } else { CopyTarget::File(file) };
                copies.push(DiskCopy { from: volume.uuid, id, target, since: None });
            }
            None => others.push(disk),
        }
    }
    let Some(hypervisor) = guest else {
        for disk in disks {
            let closed = disk::await_closed(&*disk.storage, disk.volume).await;
            closed.map_err(disk.fault_mapper("take a snapshot of"))?;
        }
        take_storage_snapshots(call, &others).await?;
        return Ok(InstanceSnapshot::outcome(CaptureMode::Stopped));
    };
    let quiescer = hypervisor.quiescer().map_err(to_fault)?;
    let copier =
        (!copies.is_empty()).then(|| hypervisor.live_copy()).transpose().map_err(to_fault)?;
    if let Some(copier) = copier {
        copier.begin(instance, &copies).await.map_err(to_fault)?;
        // A shutdown that waits for this job shortens the deadline, but does not end the copy.
        while await_copies(hypervisor, instance, call_deadline(COPY_TIMEOUT)).await?.is_some() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    let reason = if call.memory.is_some() {
        QuiesceReason::SnapshotWithMemory
    } else {
        QuiesceReason::Snapshot
    };
    let frozen = quiescer.quiesce(instance, reason).await.map_err(to_fault)?;
    if let Some(copier) = copier {
        copier.finish(instance).await.map_err(to_fault)?;
    }
    take_storage_snapshots(call, &others).await?;
    let capture = if frozen == Freeze::Frozen { CaptureMode::Frozen } else { CaptureMode::Running };
    let mut outcome = InstanceSnapshot::outcome(capture);
    if let Freeze::Failed(reason) = frozen {
        outcome.warnings.push(format!("The file systems were not frozen: {reason}"));
    }
    Ok(outcome)
}

async fn execute(env: &NodeEnv, call: &InstanceSnapshot) -> Result<CallOutcome, Fault> {
    let instance = call.instance;
    let to_fault = |error| guest_fault(&error, "reach the guest");
    let hypervisor = &*env.hypervisor(call.hypervisor, ERROR_CONTEXT)?;
    let stored = |volume| {
        Ok(DiskWithStorage { volume, storage: disk::storage_of(env, volume, "use a snapshot")? })
    };
    let disks = call.disks.iter().map(stored).collect::<Result<Vec<_>, Fault>>()?;
    // An earlier attempt may have left the guest paused.
    release_guest(hypervisor, instance, &[]).await.map_err(to_fault)?;
    match &call.action {
        SnapshotAction::Take => {
            let report = hypervisor.query(instance).await.map_err(to_fault)?;
            let state = report.map(|report| report.state);
            if call.memory == Some(MemorySource::Guest) && state != Some(GuestState::Running) {
                let fault = Fault::new(FaultCode::WrongState, "the guest is no longer running");
                return Err(fault.context(ERROR_CONTEXT));
            }
            // The memory of an earlier attempt belongs to an earlier content of the disks.
            discard_memory(hypervisor, call).await?;
            let guest = state.filter(|state| !state.has_ended()).map(|_| hypervisor);
            let taken = match take(env, guest, call, &disks).await {
                Ok(outcome) => add_memory(hypervisor, call).await.map(|()| outcome),
                failed => failed,
            };
            let released = release_guest(hypervisor, instance, &[]).await;
            let mut outcome = taken?;
            outcome.warnings.extend(released.err().map(|error| ErrorChain(&error).to_string()));
            return Ok(outcome);
        }
        SnapshotAction::TakeOfCopies => {
            for disk in &disks {
                ensure_not_in_use(env, disk.volume, ERROR_CONTEXT).await?;
            }
            take(env, None, call, &disks).await?;
        }
        SnapshotAction::Remove => {
            discard_memory(hypervisor, call).await?;
            discard(call, &disks).await?;
        }
        SnapshotAction::Check => {
            for disk in &disks {
                let checked = disk.user_snapshots()?.check(disk.volume, call.snapshot).await;
                checked.map_err(disk.fault_mapper("revert"))?;
            }
        }
        SnapshotAction::Revert { owner } => {
            for disk in &disks {
                ensure_not_in_use(env, disk.volume, "revert a disk").await?;
                let create = DiskCreate { disk: disk.volume.clone(), owner: owner.clone() };
                disk.user_snapshots()?
                    .revert(&create, call.snapshot)
                    .await
                    .map_err(disk.fault_mapper("revert"))?;
            }
        }
    }
    Ok(CallOutcome::default())
}

impl CallHandler for InstanceSnapshot {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        execute(env, self).inspect(|_| env.resources_changed.notify_one()).boxed()
    }

    /// Starts over, because nothing shows whether all disks were captured at the same time.
    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}
