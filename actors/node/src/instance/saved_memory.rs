//! The calls that save the memory of a guest and load it.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_hv::{HvError, Hypervisor};
use gantry_model::errors::Fault;
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::rpc::calls::{
    CallOutcome, InstanceLoad, InstanceSavedMemory, MemoryAction, Recovery,
};

use super::snapshot::COPY_TIMEOUT;
use super::{GuestHost, attach_all, protect_nics, refuse_mounted, refuse_second_guest};
use crate::calls::CallHandler;
use crate::calls::deadline::call_deadline;
use crate::disk::attach::detach_all;
use crate::disk::{record_clients, recover_by_repeating};
use crate::env::NodeEnv;
use crate::faults::guest_fault;
use crate::network::metadata;

/// Whether the guest exists. Fails if it has another epoch.
async fn has_guest(
    hypervisor: &dyn Hypervisor,
    instance: InstanceUuid,
    requested: RunEpoch,
) -> Result<bool, HvError> {
    match hypervisor.query(instance).await? {
        Some(report) if report.epoch != requested => {
            Err(HvError::OtherEpochRuns { instance, requested, running: report.epoch })
        }
        report => Ok(report.is_some()),
    }
}

async fn change(
    hypervisor: &(dyn Hypervisor + 'static),
    call: &InstanceSavedMemory,
) -> Result<(), HvError> {
    let InstanceSavedMemory { instance, memory, action, .. } = *call;
    let saved = hypervisor.saved_memory()?;
    match action {
        MemoryAction::Save(epoch) => {
            // The memory may be complete although a reboot has ended the guest since.
            has_guest(hypervisor, instance, epoch).await?;
            saved.save_memory(instance, memory, call_deadline(COPY_TIMEOUT)).await
        }
        MemoryAction::Abandon(epoch) => {
            let discarded = saved.discard_memory(instance, memory).await;
            if has_guest(hypervisor, instance, epoch).await? {
                saved.resume(instance, epoch).await?;
            }
            discarded
        }
        MemoryAction::CopyFrom(source) => saved.copy_memory(instance, source, memory).await,
        MemoryAction::Discard => saved.discard_memory(instance, memory).await,
    }
}

impl CallHandler for InstanceSavedMemory {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let attempted = match self.action {
                MemoryAction::Save(_) => "save the memory of the guest",
                MemoryAction::Abandon(_) => "resume the guest",
                MemoryAction::CopyFrom(_) => "copy saved memory",
                MemoryAction::Discard => "delete saved memory",
            };
            let hypervisor = env.hypervisor(self.hypervisor, attempted)?;
            let changed = change(&*hypervisor, self).await;
            env.resources_changed.notify_one();
            changed.map_err(|error| guest_fault(&error, attempted))?;
            Ok(CallOutcome::default())
        }
        .boxed()
    }

    fn recover<'a>(&'a self, _: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}

impl CallHandler for InstanceLoad {
    type Env = GuestHost;

    fn execute<'a>(&'a self, host: &'a GuestHost) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        let env = &host.env;
        async move {
            let spec = &self.spec;
            let attempted = format!("load the memory of instance {}", spec.name);
            let to_fault = |error: HvError| guest_fault(&error, &attempted);
            let hypervisor = env.hypervisor(spec.hvparams.kind(), &attempted)?;
            let saved = hypervisor.saved_memory().map_err(to_fault)?;
            refuse_second_guest(env, spec, &attempted).await?;
            protect_nics(host, spec).await.map_err(|fault| fault.context(&*attempted))?;
            let disks = attach_all(host, spec).await.map_err(|fault| fault.context(&*attempted))?;
            refuse_mounted(env, spec, &disks).await?;
            let loaded = saved.load_memory(spec, &disks, self.memory).await;
            env.resources_changed.notify_one();
            if loaded.is_err() && matches!(hypervisor.query(spec.instance).await, Ok(None)) {
                let _logged = detach_all(env, &spec.disks).await;
            }
            loaded.map_err(to_fault)?;
            let mut warnings = metadata::offer(&host.network, spec).await;
            warnings.extend(record_clients(env, &spec.disks).await);
            Ok(CallOutcome { warnings, ..CallOutcome::default() })
        }
        .boxed()
    }

    /// Starts over, because nothing shows whether the guest has all of its memory.
    fn recover<'a>(&'a self, _: &'a GuestHost) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}
