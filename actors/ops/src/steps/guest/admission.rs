//! Checks whether a given node can start a guest.

use gantry_engine::memory;
use gantry_engine::state::ClusterState;
use gantry_model::config::{GuestSpec, Instance, Node};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::Step;
use gantry_model::params::HvParams;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::rpc::report::NodeInfo;
use gantry_model::units::MiB;

use crate::steps::{disk_damage, firmware};
use crate::{pci, require_answer};

/// Checks that the node has the guest's full memory free, and returns how much would remain.
pub(crate) fn check_memory(
    state: &ClusterState,
    facts: &Facts,
    node: &Node,
    spec: &GuestSpec,
) -> Result<MiB, Fault> {
    Ok(MiB(require_free_memory(state, facts, node, spec, spec.memory)?.0 - spec.memory.0))
}

/// The query with which the job has asked for the memory of this node.
fn memory_query(facts: &Facts, node: NodeUuid) -> TypedQuery<NodeInfo> {
    if facts.get(node, &FactQuery::NodeMemory).is_some() {
        TypedQuery::node_memory()
    } else {
        TypedQuery::node()
    }
}

/// Returns the memory that the node has free for the guest, or fails if it is below `min_memory`.
fn require_free_memory(
    state: &ClusterState,
    facts: &Facts,
    node: &Node,
    spec: &GuestSpec,
    min_memory: MiB,
) -> Result<MiB, Fault> {
    let info = require_answer(facts, node, &memory_query(facts, node.uuid))?;
    let free = memory::free_memory_for(state, node.uuid, info, spec.instance, spec.memory);
    // `mem_path` may be a hugetlbfs or a tmpfs, so either kind of memory will do.
    let free = match &spec.hvparams {
        HvParams::Kvm(params) if !params.mem_path.is_empty() => free.max(info.memory_huge_free),
        _ => free,
    };
    if free >= min_memory {
        return Ok(free);
    }
    let text = format!(
        "not enough memory on node {} for instance {}: needed {}, free {free}; memory reserved \
         for other instances does not count as free",
        node.name, spec.name, min_memory
    );
    Err(Fault::new(FaultCode::InsufficientResources, text))
}

/// Checks that the node can run the guest with at least `min_memory`. Returns the balloon size: the
/// free memory, if that is less than the guest's maximum.
pub(crate) fn check_can_run(
    state: &ClusterState,
    facts: &Facts,
    node: &Node,
    spec: &GuestSpec,
    min_memory: MiB,
) -> Result<Option<MiB>, Fault> {
    if let Some(instance) = state.instances.get(&spec.instance) {
        disk_damage::check_intact(instance)?;
    }
    check_fits_on_node(state, facts, node, spec, min_memory)
}

/// Like [`check_can_run`], but does not check the disks for damage.
pub(crate) fn check_fits_on_node(
    state: &ClusterState,
    facts: &Facts,
    node: &Node,
    spec: &GuestSpec,
    min_memory: MiB,
) -> Result<Option<MiB>, Fault> {
    if let Some(instance) = state.instances.get(&spec.instance) {
        firmware::check(instance, &spec.hvparams)?;
    }
    pci::guests::check_free(state, node, Some(spec.instance), &spec.pci_demand())?;
    // Devices lock all memory, so a balloon would free none.
    let min_memory = if spec.has_host_devices() { spec.memory } else { min_memory };
    let free = require_free_memory(state, facts, node, spec, min_memory.min(spec.memory))?;
    require_answer(facts, node, &TypedQuery::can_run(spec.clone()))?;
    Ok(Some(free).filter(|free| *free < spec.memory))
}

/// Whether marking the instance up reserves all memory of this guest on its primary node.
/// `instance` must have its stored parameters, because reservations ignore temporary ones.
pub(crate) fn is_memory_reservable(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    spec: &GuestSpec,
) -> bool {
    if may_use_huge_pages(spec) {
        return false;
    }
    facts.answer(instance.primary, &memory_query(facts, instance.primary)).is_some_and(|info| {
        memory::is_covered_by_reservation(state, instance.primary, info, instance, spec.memory)
    })
}

/// Returns the node's limit for reservations, if this guest cannot compete with other starts for
/// memory. `instance` must have its stored parameters.
pub(crate) fn limit_for_parallel_start(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    spec: &GuestSpec,
) -> Option<MiB> {
    if may_use_huge_pages(spec) {
        return None;
    }
    let info = facts.answer(instance.primary, &memory_query(facts, instance.primary))?;
    memory::limit_for_parallel_start(state, info, instance, spec.memory)
}

/// Whether the guest may take huge pages, which are not reserved.
fn may_use_huge_pages(spec: &GuestSpec) -> bool {
    matches!(&spec.hvparams, HvParams::Kvm(params) if !params.mem_path.is_empty())
}

/// Makes the step that reserves a guest's memory release the lock on the node's resources. Other
/// starts then need not wait for this one, whose storage may hang.
pub(crate) fn release_node(step: Step, spec: &GuestSpec) -> Step {
    step.keep_locks(vec![
        (LockName::bgl(), LockMode::Shared),
        (LockName::instance(&spec.name), LockMode::Exclusive),
    ])
}
