//! CPU hotplug.
//!
//! CPUs are added in ascending order. The result equals a machine that was started with that many
//! CPUs, so the target of a migration only needs to know their number.

use futures_util::future::BoxFuture;
use gantry_model::config::GuestSpec;
use gantry_model::ids::InstanceUuid;
use gantry_model::units::MiB;

use super::watch::AttachedGuest;
use crate::contract::capabilities::Enlarge;
use crate::error::HvError;
use crate::kvm::cmdline::cpu::vcpus_max;
use crate::kvm::cmdline::{check, kvm_params};
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::qmp::machine::{
    DeviceAdd, HotpluggableCpu, Properties, Property, QueryHotpluggableCpus,
};

/// Returns the CPU slots, lowest first. Occupied slots have a `qom-path`.
async fn query_cpu_slots(guest: &AttachedGuest) -> Result<Vec<HotpluggableCpu>, HvError> {
    let mut slots = guest.execute(QueryHotpluggableCpus).await?;
    let levels = ["socket-id", "die-id", "module-id", "core-id", "thread-id"];
    slots.sort_by_key(|slot| levels.map(|level| slot.props.get(level).copied()));
    Ok(slots)
}

fn is_free(slot: &HotpluggableCpu) -> bool {
    slot.qom_path.is_none()
}

async fn plug_cpus(guest: &AttachedGuest, total: u32) -> Result<(), HvError> {
    let spec = &guest.record().spec;
    let current = spec.vcpus;
    let limit = vcpus_max(spec, kvm_params(spec)?);
    if !(current..=limit).contains(&total) {
        let reason = format!(
            "to {total} CPUs: the guest has {current}, and was started with room for {limit}"
        );
        return Err(HvError::NoHotplug { reason });
    }
    check(&GuestSpec { vcpus: total, ..spec.clone() })?;
    crate::kvm::migration::post_copy::check_hotplug_allowed(guest).await?;
    for (index, slot) in
        (0..total).zip(query_cpu_slots(guest).await?).filter(|(_, slot)| is_free(slot))
    {
        let mut device: Properties =
            slot.props.into_iter().map(|(name, id)| (name, Property::Number(id))).collect();
        device.insert("driver".to_owned(), Property::Text(slot.driver));
        device.insert("id".to_owned(), Property::Text(format!("cpu{index}")));
        guest.execute(DeviceAdd(device)).await?;
    }
    Ok(())
}

impl Enlarge for KvmHypervisor {
    fn add_vcpus(&self, instance: InstanceUuid, total: u32) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.with_guest(instance, async move |guest| {
            let added = plug_cpus(guest, total).await;
            // Count even after a failure, because some CPUs may have been added.
            let n_used = query_cpu_slots(guest).await?.iter().filter(|slot| !is_free(slot)).count();
            let vcpus = u32::try_from(n_used).unwrap_or(total);
            added.and(self.update_record(guest, |record| record.spec.vcpus = vcpus).await)
        }))
    }

    fn add_memory(&self, instance: InstanceUuid, total: MiB) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.with_guest(instance, async move |guest| self.add_dimm(guest, total).await))
    }
}
