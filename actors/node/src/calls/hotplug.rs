//! The call that changes the devices of a running guest.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_hv::{DeviceId, HvError, NewDevice};
use gantry_model::errors::Fault;
use gantry_model::node_calls::{CallOutcome, Hotplug, InstanceHotplug, Recovery};

use super::instance::{attach, detach_all, fault, hypervisor};
use super::{CallHandler, disk};
use crate::env::NodeEnv;

impl CallHandler for InstanceHotplug {
    fn act<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let (instance, attempted) = (self.instance, "change the running guest");
            let refused = |error| fault(&error, attempted);
            let hypervisor = hypervisor(env, self.hypervisor, attempted)?;
            let Some(guest) = hypervisor.query(instance).await.map_err(refused)? else {
                return Ok(CallOutcome::default());
            };
            let unsupported = HvError::Unsupported { kind: self.hypervisor, what: "hotplug" };
            let hotplug = hypervisor.capabilities().hotplug.ok_or(unsupported).map_err(refused)?;
            let mut notes = Vec::new();
            let changed = match &self.change {
                Hotplug::AddDisk(volume) => {
                    // It stays attached after a failure, until the guest stops or it is removed.
                    let device = attach(env, volume, Some(&guest.name)).await;
                    let device = device.map_err(|error| disk::fault(&error, attempted))?;
                    hotplug.plug(instance, NewDevice::Disk(volume.clone(), device)).await
                }
                Hotplug::RemoveDisk(volume) => {
                    hotplug.unplug(instance, DeviceId::Disk(volume.uuid)).await.map_err(refused)?;
                    notes = detach_all(env, std::slice::from_ref(volume)).await;
                    Ok(())
                }
                Hotplug::AddNic { nic, variables, .. } => {
                    hotplug.plug(instance, NewDevice::Nic(nic.clone(), variables.clone())).await
                }
                Hotplug::RemoveNic(nic) => hotplug.unplug(instance, DeviceId::Nic(*nic)).await,
            };
            changed.map(|()| CallOutcome::with_notes(notes)).map_err(refused)
        }
        .boxed()
    }

    /// A repetition finishes what is half done, and changes nothing else.
    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        async { Recovery::NotStarted }.boxed()
    }
}
