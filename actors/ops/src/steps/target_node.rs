//! Selects the target node for an instance with shared disks, if the opcode names none.
//!
//! Every allocable node is checked as if it had been named, so that the allocator only selects
//! among nodes that can really take the instance.

use std::collections::HashSet;

use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::errors::{Fault, FaultCode, FaultDetail};
use gantry_model::ids::NodeUuid;
use gantry_model::names::NodeName;
use gantry_model::rpc::facts::{FactQuery, Facts};

use super::relocation::MoveOpcode;
use crate::steps::allocator::{
    AllocationRequest, RequestKind, allocable_nodes, effective_allocator,
};
use crate::steps::{allocator, guest};

/// Returns the instance if its target must be selected. `None` if the opcode names the target or
/// the disk template determines it.
pub(crate) fn instance_needing_target<'a>(
    op: &impl MoveOpcode,
    state: &'a ClusterState,
) -> Option<&'a Instance> {
    let instance = state.instance_by_name(op.instance_name())?;
    (op.target_node().is_none() && instance.disk_template.is_reachable_everywhere())
        .then_some(instance)
}

/// The possible target nodes.
pub(crate) fn possible_targets(state: &ClusterState, instance: &Instance) -> Vec<NodeUuid> {
    let allocable = allocable_nodes(state).into_iter().map(|node| node.uuid);
    allocable.filter(|node| *node != instance.primary).collect()
}

/// The opcode's queries for every possible target, and the queries that the allocator needs.
pub(crate) fn facts<M: MoveOpcode>(
    op: &M,
    state: &ClusterState,
    instance: &Instance,
) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    let cluster = guest::cluster(state)?;
    let mut queries: Vec<(NodeUuid, FactQuery)> =
        allocable_nodes(state).iter().map(|node| (node.uuid, FactQuery::Node)).collect();
    queries.extend(allocator::unallocable_node_queries(
        effective_allocator(op.iallocator(), cluster),
        state,
    ));
    for node in possible_targets(state, instance) {
        if let Some(node) = state.nodes.get(&node) {
            queries.extend(op.with_target(node.name.clone()).facts(state)?);
        }
    }
    let mut known = HashSet::new();
    queries.retain(|query| known.insert(query.clone()));
    Ok(queries)
}

/// Builds the allocation request. Its candidates are the nodes for which the opcode's check passes.
pub(crate) fn build_request<'a, M: MoveOpcode>(
    op: &'a M,
    state: &'a ClusterState,
    instance: &'a Instance,
    facts: &'a Facts,
) -> Result<AllocationRequest<'a>, Fault> {
    let cluster = guest::cluster(state)?;
    let mut candidates = Vec::new();
    let mut errors = Vec::new();
    for node in possible_targets(state, instance).iter().filter_map(|node| state.nodes.get(node)) {
        match op.with_target(node.name.clone()).check(state, facts) {
            Ok(_) => candidates.push(node.name.to_string()),
            Err(fault) => errors.push((&node.name, fault)),
        }
    }
    if candidates.is_empty() {
        if let [(_, first), others @ ..] = errors.as_slice()
            && others.iter().all(|(_, fault)| fault == first)
        {
            // The error is the same for all nodes, so it does not depend on the target.
            return Err(first.clone());
        }
        let reason = |(name, fault): &(&NodeName, Fault)| format!("{name}: {}", fault.one_line());
        let reasons = match errors.as_slice() {
            [] => "all others are offline, drained or cannot run instances".to_owned(),
            errors => errors.iter().map(reason).collect::<Vec<_>>().join("; "),
        };
        let text = format!("no other node can take instance {}: {reasons}", instance.name);
        let fault = Fault::new(FaultCode::InsufficientResources, text);
        let lacks_devices =
            |(_, fault): &(_, Fault)| fault.detail.as_deref() == Some(&FaultDetail::NoPciDevice);
        return Err(if !errors.is_empty() && errors.iter().all(lacks_devices) {
            fault.with_detail(FaultDetail::NoPciDevice)
        } else {
            fault
        });
    }
    let allocator = effective_allocator(op.iallocator(), cluster);
    Ok(AllocationRequest {
        allocator,
        state,
        cluster,
        facts,
        kind: RequestKind::Relocate(instance),
        candidates,
    })
}

/// The query that runs the allocator, if it is external.
pub(crate) fn more_facts<M: MoveOpcode>(
    op: &M,
    state: &ClusterState,
    facts: &Facts,
) -> Vec<(NodeUuid, FactQuery)> {
    let Some(instance) = instance_needing_target(op, state) else { return Vec::new() };
    allocator::external_query(op.iallocator(), state, || build_request(op, state, instance, facts))
}

/// Runs the allocator. Returns the opcode with the selected target, and a line for the job log.
pub(crate) fn select_target<M: MoveOpcode>(
    op: &M,
    state: &ClusterState,
    instance: &Instance,
    facts: &Facts,
) -> Result<(M, String), Fault> {
    let request = build_request(op, state, instance, facts)?;
    let nodes = request.select_nodes()?;
    let message = request.log_line(&instance.name, &nodes);
    match nodes.into_iter().next() {
        Some(node) => Ok((op.with_target(node), message)),
        None => Err(Fault::new(FaultCode::InternalError, "the allocator has chosen no node")),
    }
}

#[cfg(test)]
mod tests;
