//! Automatic placement of a new instance for which no node is named.
//!
//! The job locks and queries all nodes, and an allocator chooses among the suitable ones. It aims
//! for the best balance while keeping N+1 redundancy. The chosen nodes are written into the
//! opcode, which then goes through the usual checks.

use gantry_engine::state::ClusterState;
use gantry_model::config::Defaults;
use gantry_model::config::os::find_usable;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::opcodes::InstanceCreate;
use gantry_model::rpc::facts::{Fact, FactQuery, Facts};

use super::{Creation, disks};
use crate::steps::allocator::{
    AllocationRequest, RequestKind, allocable_nodes, effective_allocator,
};
use crate::steps::policy::check_request;
use crate::steps::{allocator, guest};

/// Returns the queries for a node that may become the primary.
pub(super) fn queries(creation: &Creation, defaults: Defaults<'_>) -> Vec<FactQuery> {
    let Creation { op, source, .. } = creation;
    let source_queries = source.node_queries(op, defaults.cluster);
    [vec![FactQuery::Node], disks::queries(op, defaults), source_queries].concat()
}

/// Returns all queries that the placement needs, each with its node.
pub(super) fn facts(
    creation: &Creation,
    state: &ClusterState,
) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    let cluster = guest::cluster(state)?;
    let mut node_queries = Vec::new();
    for node in allocable_nodes(state) {
        let queries = queries(creation, guest::defaults(state, node.uuid)?);
        node_queries.extend(queries.into_iter().map(|query| (node.uuid, query)));
    }
    node_queries.extend(allocator::unallocable_node_queries(
        effective_allocator(creation.op.iallocator.as_ref(), cluster),
        state,
    ));
    Ok(node_queries)
}

/// Builds the allocator's input from the nodes' answers.
pub(super) fn allocator_request<'a>(
    creation: &'a Creation,
    state: &'a ClusterState,
    facts: &'a Facts,
) -> Result<AllocationRequest<'a>, Fault> {
    let cluster = guest::cluster(state)?;
    let op = &creation.op;
    let candidates = suitable_nodes(creation, state, facts)?;
    let allocator = effective_allocator(op.iallocator.as_ref(), cluster);
    Ok(AllocationRequest {
        allocator,
        state,
        cluster,
        facts,
        kind: RequestKind::Allocate(op),
        candidates,
    })
}

/// Replaces an allocator's lack of resources with the violation of the policy, if the policy of
/// every group forbids the instance. More resources would not help then.
pub(super) fn explain_failure(op: &InstanceCreate, state: &ClusterState, fault: Fault) -> Fault {
    if fault.code != FaultCode::InsufficientResources {
        return fault;
    }
    // Either all eligible nodes allow the instance, or none does.
    let nodes = allocator::eligible_nodes(op, state).unwrap_or_default();
    let defaults = nodes.first().and_then(|node| state.defaults_on(node.uuid));
    defaults.and_then(|defaults| check_request(defaults, op).err()).unwrap_or(fault)
}

/// Returns the names of the nodes that answered and have enough free space, the image and the OS.
/// If there are none, fails with `InsufficientResources` and lists the reasons.
fn suitable_nodes(
    creation: &Creation,
    state: &ClusterState,
    facts: &Facts,
) -> Result<Vec<String>, Fault> {
    let op = &creation.op;
    let mut fit = Vec::new();
    let mut reasons: Vec<(String, Vec<&str>)> = Vec::new();
    for node in allocator::eligible_nodes(op, state)? {
        let queries = queries(creation, guest::defaults(state, node.uuid)?);
        let problem = queries.iter().find_map(|query| match facts.get(node.uuid, query) {
            Some(Fact::No { reason } | Fact::Unreachable { reason }) => Some(reason.clone()),
            Some(Fact::OsDefinitions(definitions)) => {
                find_usable(definitions, op.os_type.as_deref()?)
                    .err()
                    .map(|error| error.to_string())
            }
            Some(answer) => disks::describe_shortage(query, answer),
            None => Some("it was not asked".to_owned()),
        });
        match problem {
            None => fit.push(node.name.to_string()),
            Some(problem) => match reasons.iter_mut().find(|(other, _)| *other == problem) {
                Some((_, nodes)) => nodes.push(node.name.as_str()),
                None => reasons.push((problem, vec![node.name.as_str()])),
            },
        }
    }
    if !fit.is_empty() {
        return Ok(fit);
    }
    let reasons = if !reasons.is_empty() {
        let reason =
            |(problem, nodes): &(String, Vec<&str>)| format!("{}: {problem}", nodes.join(", "));
        reasons.iter().map(reason).collect::<Vec<_>>().join("; ")
    } else if allocable_nodes(state).is_empty() {
        "all are offline, drained or cannot run instances".to_owned()
    } else {
        "no usable node is in the wanted group and connected to its networks; `gnt-network \
         connect` connects a network to groups"
            .to_owned()
    };
    let text = format!("no node can take instance {}: {reasons}", op.instance_name);
    Err(Fault::new(FaultCode::InsufficientResources, text))
}

#[cfg(test)]
mod tests;
