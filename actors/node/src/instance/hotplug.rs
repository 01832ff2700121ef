//! The call that changes the devices, CPUs or memory of a running guest.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_hv::{DeviceId, NewDevice};
use gantry_model::errors::Fault;
use gantry_model::rpc::calls::{CallOutcome, Hotplug, InstanceHotplug, Recovery};

use super::GuestHost;
use crate::calls::CallHandler;
use crate::disk;
use crate::disk::attach::{attach, detach_all};
use crate::faults::{disk_fault, guest_fault};
use crate::network::{firewall, private};

impl CallHandler for InstanceHotplug {
    type Env = GuestHost;

    fn execute<'a>(&'a self, host: &'a GuestHost) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        let env = &host.env;
        async move {
            let instance = self.instance;
            let attempted = "change the running guest";
            let to_fault = |error| guest_fault(&error, attempted);
            let hypervisor = env.hypervisor(self.hypervisor, attempted)?;
            let Some(guest) = hypervisor.query(instance).await.map_err(to_fault)? else {
                return Ok(CallOutcome::default());
            };
            let hotplug = || hypervisor.hotplug().map_err(to_fault);
            let mut notes = Vec::new();
            let changed = match &self.change {
                Hotplug::AddDisk(volume, stored) => {
                    let hotplug = hotplug()?;
                    // After a failure the disk stays attached until the guest stops or it is
                    // removed.
                    let device = attach(env, volume, Some(&guest.name)).await;
                    let device = device.map_err(|error| disk_fault(&error, attempted))?;
                    let new = NewDevice::Disk(volume.clone(), device, stored.clone());
                    let plugged = hotplug.plug(instance, new).await;
                    notes = disk::record_clients(env, std::slice::from_ref(volume)).await;
                    plugged
                }
                Hotplug::RemoveDisk(volume) => {
                    hotplug()?
                        .unplug(instance, DeviceId::Disk(volume.uuid))
                        .await
                        .map_err(to_fault)?;
                    notes = detach_all(env, std::slice::from_ref(volume)).await;
                    Ok(())
                }
                Hotplug::AddNic { nic, index, variables, stored } => {
                    let nics = std::slice::from_ref(nic);
                    private::require(&host.network, self.hypervisor, nics).await?;
                    firewall::protect(&host.network, self.hypervisor, instance, nics).await?;
                    let device = NewDevice::Nic {
                        nic: nic.clone(),
                        index: *index,
                        variables: variables.clone(),
                        stored: *stored,
                    };
                    hotplug()?.plug(instance, device).await
                }
                Hotplug::RemoveNic(nic) => hotplug()?.unplug(instance, DeviceId::Nic(*nic)).await,
                Hotplug::Limits(limits) => {
                    hypervisor.throttle().map_err(to_fault)?.set_limits(instance, *limits).await
                }
                Hotplug::Medium { drive, medium } => {
                    hotplug()?.change_medium(instance, *drive, medium).await
                }
                Hotplug::Vcpus(vcpus) => {
                    hypervisor.enlarge().map_err(to_fault)?.add_vcpus(instance, *vcpus).await
                }
                Hotplug::Memory(memory) => {
                    hypervisor.enlarge().map_err(to_fault)?.add_memory(instance, *memory).await
                }
                Hotplug::Balloon(memory) => {
                    hypervisor.balloon().map_err(to_fault)?.set_memory(instance, *memory).await
                }
            };
            env.resources_changed.notify_one();
            changed.map(|()| CallOutcome::with_notes(notes)).map_err(to_fault)
        }
        .boxed()
    }

    /// Repeating the call completes a partial change, and has no other effect.
    fn recover<'a>(&'a self, _host: &'a GuestHost) -> BoxFuture<'a, Recovery> {
        async { Recovery::NotStarted }.boxed()
    }
}
