//! Handlers of the calls that grow disks and notify guests of the new size.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_hv::HvError;
use gantry_model::config::Volume;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::calls::{CallOutcome, DiskGrow, InstanceResizeDisk, Recovery};
use gantry_model::rpc::facts::{DiskCapacity, Fact};
use gantry_model::units::MiB;
use gantry_storage::{DiskInfo, DiskIntent, Storage, StorageError};

use super::{disk_label, storage_of};
use crate::calls::CallHandler;
use crate::env::NodeEnv;
use crate::faults::{disk_fault, guest_fault};

/// Looks up a disk, and fails if it does not exist.
async fn find_existing(storage: &dyn Storage, disk: &Volume) -> Result<DiskInfo, StorageError> {
    let missing =
        || StorageError::NotFound { disk: disk.uuid, location: disk.location.to_string() };
    storage.find(disk).await?.ok_or_else(missing)
}

/// How large a disk is on this node, and how much it could grow.
pub(crate) async fn query_disk_capacity(env: &NodeEnv, disk: &Volume) -> Result<Fact, Fault> {
    let attempted = format!("look at {}", disk.location);
    let to_fault = |error| disk_fault(&error, &attempted);
    let storage = storage_of(env, disk, &attempted)?;

    let volume = storage.find(disk).await.map_err(to_fault)?;
    let free = storage.pool_space(&disk.location.storage_pool()).await.map_err(to_fault)?.free;
    let mut size = volume.map(|volume| MiB::from_bytes_floor(volume.size_bytes));
    let has_fraction = volume.is_some_and(|volume| volume.size_bytes % MiB(1).bytes() != 0);
    if let Some(mirror) = storage.capabilities().mirror
        && size > Some(disk.size)
        && mirror.state(disk).await.map_err(to_fault)?.role.is_none()
    {
        // The size came from the replica's backing volume. No guest has seen its padding.
        size = Some(disk.size);
    }
    let in_use = volume.is_some_and(|volume| volume.in_use);
    Ok(Fact::DiskCapacity(DiskCapacity { size, has_fraction, free, in_use }))
}

impl CallHandler for DiskGrow {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let attempted = format!("grow {} to {}", disk_label(&self.disk), self.disk.size);
            let storage = storage_of(env, &self.disk, &attempted)?;
            let Some(grow) = storage.capabilities().grow else {
                return Err(disk_fault(
                    &StorageError::CannotGrow(self.disk.template()),
                    &attempted,
                ));
            };
            let size =
                async || storage.find(&self.disk).await.map(|volume| Some(volume?.size_bytes));
            let old_size = size().await.map_err(|error| disk_fault(&error, &attempted))?;
            let grown = grow.grow(&self.disk).await;
            env.resources_changed.notify_one();
            let failure = match grown {
                Ok(allocated) => return Ok(allocated.into_outcome()),
                Err(error) => disk_fault(&error, &attempted),
            };
            if size().await.is_ok_and(|size| size == old_size) {
                return Err(failure);
            }
            // A tool can fail after it has added space. The job must not roll back then, because
            // nothing would remember that this space is not wiped.
            Err(Fault { code: FaultCode::OutcomeUnknown, ..failure })
        }
        .boxed()
    }

    fn recover<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        super::recover(env, &self.disk, DiskIntent::Grow(self)).boxed()
    }
}

impl CallHandler for InstanceResizeDisk {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let disk = &self.disk;
            let attempted = format!("tell the guest the new size of {}", disk_label(disk));
            let to_fault = |error| guest_fault(&error, &attempted);
            let hypervisor = env.hypervisor(self.hypervisor, &attempted)?;
            if hypervisor.query(disk.instance).await.map_err(to_fault)?.is_none() {
                return Ok(CallOutcome::default());
            }
            let Some(resize) = hypervisor.capabilities().disk_resize else {
                let what = "notify a running guest of the new size of a disk";
                return Err(to_fault(HvError::Unsupported { kind: self.hypervisor, what }));
            };
            let storage = storage_of(env, disk, &attempted)?;
            let volume = find_existing(storage.as_ref(), disk).await;
            let volume = volume.map_err(|error| disk_fault(&error, &attempted))?;
            resize.resize_disk(disk, volume.size_bytes).await.map_err(to_fault)?;
            Ok(CallOutcome::default())
        }
        .boxed()
    }

    /// Notifying the guest again is as fast as checking whether it was notified.
    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        async { Recovery::NotStarted }.boxed()
    }
}
