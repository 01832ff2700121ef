//! Lets an allocator choose the secondary node for a conversion to a mirrored template.

use gantry_engine::state::ClusterState;
use gantry_model::config::{DiskTemplate, Instance, Node};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::opcodes::InstanceSetParams;
use gantry_model::rpc::facts::{FactQuery, Facts};

use super::convert::converted_instance;
use crate::steps::allocator::{self, AllocationRequest, RequestKind, allocable_nodes};
use crate::steps::guest;
use crate::steps::links::RequiredSpace;

pub(super) fn uses_allocator(op: &InstanceSetParams) -> bool {
    op.disk_template.is_some_and(DiskTemplate::is_mirrored) && op.remote_node.is_none()
}

/// The other usable nodes of the instance's group; none if no allocator is needed.
pub(super) fn candidates<'a>(
    op: &InstanceSetParams,
    state: &'a ClusterState,
    instance: &Instance,
) -> Vec<&'a Node> {
    if !uses_allocator(op) {
        return Vec::new();
    }
    let group = state.group_of(instance.primary);
    let nodes = allocable_nodes(state).into_iter().map(AsRef::as_ref);
    nodes
        .filter(|node: &&Node| node.uuid != instance.primary && Some(node.group) == group)
        .collect()
}

pub(super) fn queries(
    op: &InstanceSetParams,
    state: &ClusterState,
    instance: &Instance,
) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    if !uses_allocator(op) {
        return Ok(Vec::new());
    }
    let space = required_space(op, state)?;
    let mut queries = allocator::node_queries(op.iallocator.as_ref(), state)?;
    for node in candidates(op, state, instance) {
        queries.extend(space.queries(node.uuid));
    }
    Ok(queries)
}

/// The query that runs an external allocator, unless it has run already.
pub(super) fn external_query(
    op: &InstanceSetParams,
    state: &ClusterState,
    facts: &Facts,
) -> Vec<(NodeUuid, FactQuery)> {
    let has_run =
        facts.answers.iter().any(|(_, query, _)| matches!(query, FactQuery::Allocator { .. }));
    if !uses_allocator(op) || has_run {
        return Vec::new();
    }
    allocator::external_query(op.iallocator.as_ref(), state, || request(op, state, facts))
}

/// Returns the opcode as if it had named the chosen node, and a line for the job's log.
pub(super) fn choose(
    op: &InstanceSetParams,
    state: &ClusterState,
    facts: &Facts,
) -> Result<(InstanceSetParams, String), Fault> {
    let request = request(op, state, facts)?;
    let selected = request.select_nodes()?;
    let placed = InstanceSetParams { remote_node: selected.first().cloned(), ..op.clone() };
    Ok((placed, request.log_line(&op.instance_name, &selected)))
}

fn required_space(op: &InstanceSetParams, state: &ClusterState) -> Result<RequiredSpace, Fault> {
    let disks = converted_instance(op, state)?.map(|new| new.disks).unwrap_or_default();
    Ok(RequiredSpace::for_disks(&disks))
}

fn request<'a>(
    op: &'a InstanceSetParams,
    state: &'a ClusterState,
    facts: &'a Facts,
) -> Result<AllocationRequest<'a>, Fault> {
    let cluster = guest::cluster(state)?;
    let instance = guest::find(state, &op.instance_name)?;
    let space = required_space(op, state)?;
    let mut nodes = candidates(op, state, instance);
    nodes.retain(|node| space.check(facts, node).is_ok());
    if nodes.is_empty() {
        let text = "no other node of the group is usable and has enough free space for the disks";
        return Err(Fault::new(FaultCode::InsufficientResources, text));
    }
    Ok(AllocationRequest {
        allocator: allocator::effective_allocator(op.iallocator.as_ref(), cluster),
        state,
        cluster,
        facts,
        kind: RequestKind::AllocateSecondary(instance),
        candidates: nodes.iter().map(|node| node.name.to_string()).collect(),
    })
}
