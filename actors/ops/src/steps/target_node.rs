//! Selects the target node for an instance with shared disks, if the opcode names none.
//!
//! Every allocable node is checked as if it had been named, so that the allocator only selects
//! among nodes that can really take the instance.

use std::collections::HashSet;

use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::names::NodeName;
use gantry_model::rpc::facts::{FactQuery, Facts};

use super::relocation::Moves;
use crate::steps::allocator::{Choice, Wanted, allocator, takers};
use crate::steps::{allocator, guest};

/// Returns the instance if its target must be selected. `None` if the opcode names the target or
/// the disk template determines it.
pub(crate) fn open<'a>(op: &impl Moves, state: &'a ClusterState) -> Option<&'a Instance> {
    let instance = state.instance_by_name(op.name())?;
    (op.target_node().is_none() && instance.disk_template.is_reachable_everywhere())
        .then_some(instance)
}

/// The possible target nodes.
pub(crate) fn targets(state: &ClusterState, instance: &Instance) -> Vec<NodeUuid> {
    let allocable = takers(state).into_iter().map(|node| node.uuid);
    allocable.filter(|node| *node != instance.primary).collect()
}

/// The opcode's queries for every possible target, and the queries that the allocator needs.
pub(crate) fn facts<M: Moves>(
    op: &M,
    state: &ClusterState,
    instance: &Instance,
) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    let cluster = guest::cluster(state)?;
    let mut queries: Vec<(NodeUuid, FactQuery)> =
        takers(state).iter().map(|node| (node.uuid, FactQuery::Node)).collect();
    queries.extend(allocator::also_told(allocator(op.iallocator(), cluster), state));
    for node in targets(state, instance) {
        if let Some(node) = state.nodes.get(&node) {
            queries.extend(op.to(node.name.clone()).facts(state)?);
        }
    }
    let mut known = HashSet::new();
    queries.retain(|query| known.insert(query.clone()));
    Ok(queries)
}

/// Builds the allocation request. Its candidates are the nodes for which the opcode's check passes.
pub(crate) fn choice<'a, M: Moves>(
    op: &'a M,
    state: &'a ClusterState,
    instance: &'a Instance,
    facts: &'a Facts,
) -> Result<Choice<'a>, Fault> {
    let cluster = guest::cluster(state)?;
    let mut candidates = Vec::new();
    let mut errors = Vec::new();
    for node in targets(state, instance).iter().filter_map(|node| state.nodes.get(node)) {
        match op.to(node.name.clone()).check(state, facts) {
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
        return Err(Fault::new(FaultCode::InsufficientResources, text));
    }
    let allocator = allocator(op.iallocator(), cluster);
    Ok(Choice {
        allocator,
        state,
        cluster,
        facts,
        wanted: Wanted::Other(instance),
        fit: candidates,
    })
}

/// The query that runs the allocator, if it is external.
pub(crate) fn more_facts<M: Moves>(
    op: &M,
    state: &ClusterState,
    facts: &Facts,
) -> Vec<(NodeUuid, FactQuery)> {
    let Some(instance) = open(op, state) else { return Vec::new() };
    allocator::question(op.iallocator(), state, || choice(op, state, instance, facts))
}

/// Runs the allocator. Returns the opcode with the selected target, and a line for the job log.
pub(crate) fn chosen<M: Moves>(
    op: &M,
    state: &ClusterState,
    instance: &Instance,
    facts: &Facts,
) -> Result<(M, String), Fault> {
    let request = choice(op, state, instance, facts)?;
    let nodes = request.choose()?;
    let message = request.says(&instance.name, &nodes);
    match nodes.into_iter().next() {
        Some(node) => Ok((op.to(node), message)),
        None => Err(Fault::new(FaultCode::InternalError, "the allocator has chosen no node")),
    }
}

#[cfg(test)]
mod tests;
