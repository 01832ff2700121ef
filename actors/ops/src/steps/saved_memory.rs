//! Checks and steps for the saved memory of guests.

use gantry_engine::guests::find_save_blocker;
use gantry_engine::state::ClusterState;
use gantry_model::config::{GuestSpec, Instance, MemoryId, Suspension};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::Fault;
use gantry_model::ids::{InstanceUuid, SuspensionUuid};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::rpc::calls::{InstanceSavedMemory, MemoryAction};
use gantry_model::rpc::facts::{Facts, MovableGuest, TypedQuery};

use super::guest;
use crate::{require_answer, wrong_state};

/// The refusal of something that would lose the memory of a suspended instance.
pub(crate) fn suspended_fault(instance: &Instance) -> Fault {
    let name = &instance.name;
    wrong_state(format!(
        "instance {name} is suspended, and this would lose its memory; `gnt-instance startup \
         {name}` resumes it, `gnt-instance shutdown --discard-memory {name}` gives the memory up"
    ))
}

/// Checks that the primary node runs the instance's guest, and can save its memory.
pub(crate) fn check_can_save(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
) -> Result<(), Fault> {
    let node = guest::primary(state, instance)?;
    let report = guest::reported_guest(facts, instance, node)?;
    if let Some(blocker) = find_save_blocker(state, instance, report) {
        let name = &instance.name;
        return Err(wrong_state(format!("cannot save the memory of instance {name}: {blocker}")));
    }
    match report.filter(|report| report.epoch != instance.run_epoch) {
        Some(report) => Err(guest::epoch_mismatch(report, instance, node)),
        None => Ok(()),
    }
}

pub(crate) fn new_suspension(facts: &Facts) -> Suspension {
    let uuid = SuspensionUuid(guest::derive_uuid(facts, "suspension", 0));
    Suspension { uuid, since: facts.now }
}

pub(crate) fn query(
    instance: &Instance,
    memory: MemoryId,
) -> TypedQuery<Option<Box<MovableGuest>>> {
    TypedQuery::saved_guest(instance.uuid, instance.hypervisor(), memory)
}

/// Returns the spec with which the primary node continues the guest from `memory`.
pub(crate) fn spec_to_load(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    memory: MemoryId,
) -> Result<GuestSpec, Fault> {
    let node = guest::primary(state, instance)?;
    let Some(saved) = require_answer(facts, node, &query(instance, memory))? else {
        let text =
            format!("node {} lacks the saved memory of instance {}", node.name, instance.name);
        return Err(wrong_state(text));
    };
    let mut spec = guest::incoming_spec(state, instance, node, saved)?;
    // The node may have another QEMU by now, with another default machine type.
    if let Some(machine) = &saved.machine {
        spec.hvparams = spec.hvparams.with_machine(machine);
    }
    spec.hvparams = spec.hvparams.with_accelerator(&saved.report.accelerator);
    // After a revert, this tells the guest that it has gone back in time.
    let identity = &mut spec.machine.identity;
    if identity.generation.is_some() {
        identity.generation = instance.machine.identity.generation.or(identity.generation);
    }
    spec.balloon = Some(saved.report.memory).filter(|used| *used < spec.memory);
    Ok(spec)
}

/// Adds the way out to the reason why saved memory cannot be used.
pub(crate) fn with_advice(mut fault: Fault, advice: &str) -> Fault {
    if !fault.retryable {
        fault.message = format!("{}; {advice}", fault.message);
    }
    fault
}

/// A call to the primary node.
pub(crate) fn call(instance: &Instance, memory: MemoryId, action: MemoryAction) -> StepAction {
    let hypervisor = instance.hypervisor();
    let call = InstanceSavedMemory { instance: instance.uuid, hypervisor, memory, action };
    StepAction::call(instance.primary, call)
}

pub(crate) fn suspension_delta(
    instance: InstanceUuid,
    suspension: Option<Suspension>,
) -> ConfigDelta {
    let change = InstanceChange::Suspension(suspension);
    ConfigDelta::InstanceChange { instance, expected: None, change }
}

/// The step after which the saved memory of a suspended instance is never loaded.
pub(crate) fn give_up_step(instance: &Instance) -> Option<Step> {
    let action = StepAction::change(suspension_delta(instance.uuid, None));
    let step = Step::new("give up the saved memory", action)
        .with_message(" - INFO: The memory of the suspended guest is discarded");
    instance.suspension.map(|_| step)
}

/// If this step fails, the node deletes the file after its next report to the master.
pub(crate) fn discard_step(instance: &Instance, memory: MemoryId) -> Step {
    Step::new("delete saved memory", call(instance, memory, MemoryAction::Discard)).may_fail()
}
