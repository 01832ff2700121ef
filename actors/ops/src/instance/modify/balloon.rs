//! Changes the memory of a running guest with the balloon device.

use gantry_engine::memory;
use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::opcodes::InstanceSetParams;
use gantry_model::rpc::calls::{Hotplug, InstanceHotplug};
use gantry_model::rpc::facts::{Facts, TypedQuery};
use gantry_model::units::MiB;

use super::Plan;
use crate::steps::guest;
use crate::{require_answer, wrong_input, wrong_state};

pub(super) fn plan_change(
    op: &InstanceSetParams,
    state: &ClusterState,
    facts: &Facts,
    plan: &mut Plan,
) -> Result<(), Fault> {
    let Some(requested) = op.runtime_mem else { return Ok(()) };
    let node = guest::primary(state, &plan.old)?;
    let report = guest::reported_guest(facts, &plan.old, node)?.filter(|_| plan.is_running);
    let report = report.ok_or_else(|| {
        let name = &plan.old.name;
        wrong_state(format!(
            "Instance {name} is not running; -B sets its memory for the next start"
        ))
    })?;
    guest::check_executes(report, "change its memory")?;
    let used = report.memory;
    let spec = guest::spec(state, &plan.new, plan.new.run_epoch)?;
    let minmem = memory::min_memory(state, &plan.new);
    let maxmem = spec.memory;
    if requested.0 == 0 || requested > maxmem || (requested < minmem && !op.force) {
        return Err(wrong_input(format!(
            "runtime_mem: instance {} must have between {minmem} (minmem) and {maxmem} (maxmem), \
             not {requested}",
            plan.old.name
        )));
    }
    if requested < maxmem && report.settings.as_ref().is_some_and(|has| has.has_host_devices()) {
        return Err(wrong_state(format!(
            "runtime_mem: the PCI devices of instance {} lock all of its memory",
            plan.old.name
        )));
    }
    if requested > used && !op.force {
        // Ask for more than any reservation, so that the instance's own reservation is ignored
        // while those of other instances still count.
        let info = require_answer(facts, node, &TypedQuery::node())?;
        let available =
            memory::free_memory_for(state, node.uuid, info, plan.old.uuid, MiB(u64::MAX));
        if requested > available {
            let text =
                format!("node {} only has {available} for instance {}", node.name, plan.old.name);
            return Err(Fault::new(FaultCode::InsufficientResources, text));
        }
    }
    plan.report_change("runtime_memory", requested.0);
    Ok(())
}

/// Returns a warning if a ballooned guest stays below its new `minmem`.
pub(super) fn below_minmem_warning(
    op: &InstanceSetParams,
    plan: &Plan,
    state: &ClusterState,
) -> Option<String> {
    let old = guest::spec(state, &plan.old, plan.old.run_epoch).ok()?;
    let new = guest::spec(state, &plan.new, plan.new.run_epoch).ok()?;
    let ballooned = old.memory.0.saturating_sub(plan.running_memory.0);
    let remaining = new.memory.0.saturating_sub(ballooned);
    let minmem = memory::min_memory(state, &plan.new);
    let matters = plan.is_running && plan.touches("be/minmem") && op.runtime_mem.is_none();
    // Such a guest gets all of its new memory when it starts again, and cannot get it earlier.
    let awaits_restart =
        new.memory != old.memory && plan.plugs.iter().all(|plug| plug.device != "be/maxmem");
    (matters && !awaits_restart && ballooned > 0 && remaining < minmem.0).then(|| {
        format!(" - WARNING: The guest uses less than minmem; `-m {}` gives it more", minmem.0)
    })
}

/// Returns the step that sets the guest's memory on its primary node.
pub(crate) fn step(instance: &Instance, memory: MiB) -> Step {
    let hypervisor = instance.hypervisor();
    let change = Hotplug::Balloon(memory);
    let call = InstanceHotplug { instance: instance.uuid, hypervisor, change };
    Step::new(
        format!("set the guest's memory to {memory}"),
        StepAction::call(instance.primary, call),
    )
}
