//! Lists the memory that the hypervisors have saved, and deletes what is obsolete.

use gantry_model::config::MemoryId;
use gantry_model::errors::Fault;
use gantry_model::ids::InstanceUuid;

use super::{ANSWER_TIMEOUT, GUEST_TIMEOUT, HypervisorActors, HypervisorHandle};
use crate::faults::guest_fault;

/// The memory that one hypervisor has saved.
pub(crate) async fn list(
    handle: &HypervisorHandle,
) -> Result<Vec<(InstanceUuid, MemoryId)>, Fault> {
    let Some(saved) = handle.hypervisor.capabilities().saved_memory else { return Ok(Vec::new()) };
    let listed = handle.guard(ANSWER_TIMEOUT, async { saved.list_memory().await }).await?;
    listed.map_err(|error| guest_fault(&error, "list saved memory"))
}

pub(crate) fn has_suspension(saved: &[(InstanceUuid, MemoryId)], instance: InstanceUuid) -> bool {
    saved
        .iter()
        .any(|entry| matches!(entry, (owner, MemoryId::Suspension(_)) if *owner == instance))
}

/// The memory that the hypervisors which answer have saved.
pub(crate) async fn list_all(hypervisors: &HypervisorActors) -> Vec<(InstanceUuid, MemoryId)> {
    let mut all = Vec::new();
    for handle in working_hypervisors(hypervisors) {
        match list(handle).await {
            Ok(saved) => all.extend(saved),
            Err(fault) => tracing::debug!(reason = fault.one_line(), "could not list saved memory"),
        }
    }
    all
}

/// Deletes memory that the master has called obsolete.
pub(crate) async fn discard_all(
    hypervisors: &HypervisorActors,
    obsolete: &[(InstanceUuid, MemoryId)],
) -> Result<(), Fault> {
    for handle in working_hypervisors(hypervisors) {
        let Some(saved) = handle.hypervisor.capabilities().saved_memory else { continue };
        for &(instance, memory) in obsolete {
            let discard = async { saved.discard_memory(instance, memory).await };
            let discarded = handle.guard(GUEST_TIMEOUT, discard).await?;
            discarded.map_err(|error| guest_fault(&error, "delete obsolete saved memory"))?;
        }
    }
    Ok(())
}

pub(super) fn working_hypervisors(hypervisors: &HypervisorActors) -> Vec<&HypervisorHandle> {
    hypervisors.all().iter().filter(|handle| handle.fault().is_none()).collect()
}
