//! Asks the hypervisors which guests have PCI devices.

use gantry_model::config::pci::HostFunction;
use gantry_model::errors::Fault;

use super::saved_memory::working_hypervisors;
use super::{ANSWER_TIMEOUT, HypervisorActors};
use crate::faults::guest_fault;

/// Enters in each function the guest that has it.
pub(crate) async fn add_guests(
    hypervisors: &HypervisorActors,
    functions: &mut [HostFunction],
) -> Result<(), Fault> {
    for handle in working_hypervisors(hypervisors) {
        let Some(pools) = handle.hypervisor.capabilities().pci_pools else { continue };
        let listed = handle.guard(ANSWER_TIMEOUT, async { pools.list_assigned().await }).await?;
        let assigned = listed.map_err(|error| guest_fault(&error, "list the guests' devices"))?;
        for function in &mut *functions {
            let found = assigned.iter().find(|(device, _)| device.has_function(function.address));
            if let Some((_, guest)) = found {
                function.guest = Some(guest.clone());
            }
        }
    }
    Ok(())
}
