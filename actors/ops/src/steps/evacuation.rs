//! Plans the jobs that move instances, for node evacuation, group evacuation and change of group.
//!
//! Each instance gets its own job, as [`departures`] plans it. As in Ganeti, nothing is submitted
//! unless every instance can move, except from a dead node: there, all that can start do.

use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{GroupUuid, NodeUuid};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::names::{GroupName, NodeName};
use gantry_model::opcodes::{EvacuationMode, InstanceReplaceDisks, NewJob, OpCode};
use gantry_model::rpc::facts::TypedQuery;
use gantry_model::rpc::facts::{FactQuery, Facts};
use gantry_model::workflows::{Departure, DepartureRules, GuestMove, MoveMethod, StopPolicy};

use super::departures::{self, Planner, Reports, has_local_disks, sort_for_planning};
use super::follow_ups::FollowUps;
use super::guest;
use crate::require_answer;
use crate::steps::allocator;
use crate::steps::allocator::{AllocationRequest, Evacuation, RequestKind, allocable_nodes};
use crate::{format_names, wrong_input};

/// Shared node locks, which wait until no instance is moving to or from these nodes.
pub(crate) fn node_locks(
    nodes: impl Iterator<Item = NodeUuid>,
) -> impl Iterator<Item = (LockName, LockMode)> {
    guest::node_locks(nodes).map(|(name, _)| (name, LockMode::Shared))
}

/// The named groups, or all groups except `from` if none is named.
pub(crate) fn target_groups(
    state: &ClusterState,
    from: Option<GroupUuid>,
    named: &[GroupName],
) -> Result<Vec<GroupUuid>, Fault> {
    let groups = named.iter().map(|name| state.find_group(name).map(|group| group.uuid));
    let mut groups = groups.collect::<Result<Vec<_>, _>>()?;
    if groups.iter().any(|group| Some(*group) == from) {
        return Err(wrong_input("target_groups: the group that is left cannot be a target"));
    }
    if named.is_empty() {
        groups.extend(state.groups.keys().filter(|group| Some(**group) != from));
    }
    if groups.is_empty() {
        Err(wrong_input("There are no possible target groups"))
    } else {
        Ok(groups)
    }
}

/// The UUIDs of the target groups, separated by spaces, for hooks.
pub(crate) fn format_target_groups(evacuation: Result<Evacuation<'_>, Fault>) -> String {
    let groups = evacuation.ok().and_then(|evacuation| evacuation.groups).unwrap_or_default();
    groups.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

fn build_request<'a>(
    iallocator: Option<&'a String>,
    state: &'a ClusterState,
    facts: &'a Facts,
    evacuation: Evacuation<'a>,
) -> Result<AllocationRequest<'a>, Fault> {
    let cluster = guest::cluster(state)?;
    let mut nodes = allocable_nodes(state);
    nodes.retain(|node| {
        evacuation.groups.as_ref().is_none_or(|groups| groups.contains(&node.group))
    });
    let candidates = nodes.iter().map(|node| node.name.to_string()).collect();
    let allocator = allocator::effective_allocator(iallocator, cluster);
    Ok(AllocationRequest {
        allocator,
        state,
        cluster,
        facts,
        kind: RequestKind::Evacuate(evacuation),
        candidates,
    })
}

/// The part of an evacuation that needs a whole allocation request: external allocators, replicas
/// and other groups. No allocator places an instance with local disks.
fn part_for_allocator<'a>(
    iallocator: Option<&String>,
    state: &ClusterState,
    mut evacuation: Evacuation<'a>,
) -> Option<Evacuation<'a>> {
    let is_needed =
        evacuation.mode != EvacuationMode::PrimaryOnly || allocator::is_external(iallocator, state);
    evacuation.instances.retain(|instance| !has_local_disks(instance));
    (is_needed && !evacuation.instances.is_empty()).then_some(evacuation)
}

/// The queries that tell whether these guests can move while they run.
pub(crate) fn guest_queries(
    state: &ClusterState,
    instances: &[&Instance],
) -> Vec<(NodeUuid, FactQuery)> {
    let may_run = |instance: &&&Instance| {
        state.should_run(instance) && guest::primary(state, instance).is_ok()
    };
    let running = instances.iter().filter(may_run);
    running.map(|instance| (instance.primary, guest::guest_query(instance))).collect()
}

/// The queries for the guests, and the one that runs the allocator if it is external.
pub(crate) fn more_facts<'a>(
    iallocator: Option<&'a String>,
    state: &'a ClusterState,
    facts: &'a Facts,
    evacuation: Result<Evacuation<'a>, Fault>,
) -> Vec<(NodeUuid, FactQuery)> {
    let Ok(evacuation) = evacuation else { return Vec::new() };
    let mut queries = guest_queries(state, &evacuation.instances);
    if let Some(part) = part_for_allocator(iallocator, state, evacuation) {
        let build = || build_request(iallocator, state, facts, part);
        queries.extend(allocator::external_query(iallocator, state, build));
    }
    queries
}

/// Plans one job for each instance. With `restarts`, running guests fail over instead of migrating.
pub(crate) fn plan<'a>(
    iallocator: Option<&'a String>,
    state: &'a ClusterState,
    facts: &'a Facts,
    evacuation: &Evacuation<'a>,
    restarts: bool,
) -> Result<FollowUps, Fault> {
    let mut plan = FollowUps::default();
    if evacuation.instances.is_empty() {
        plan.lines.push(" - INFO: No instances to move".to_owned());
        return Ok(plan);
    }
    let mut instances = evacuation.instances.clone();
    instances.sort_by(|a, b| a.name.cmp(&b.name));
    sort_for_planning(state, &mut instances);
    let placements = match part_for_allocator(iallocator, state, evacuation.clone()) {
        Some(part) => Some(build_request(iallocator, state, facts, part)?.select_for_all()?),
        None => None,
    };
    let leaving: Vec<NodeUuid> = instances.iter().map(|instance| instance.primary).collect();
    let stops = if restarts { StopPolicy::IfNeeded } else { StopPolicy::Never };
    let rules =
        DepartureRules { stops, suspends: false, ignore_soft_errors: evacuation.ignore_ratios };
    let mut planner = Planner::new(state, Reports::Asked(facts), rules, &leaving)?;
    let mut stuck = Vec::new();
    for instance in instances {
        let placed = placements.as_ref().filter(|_| !has_local_disks(instance));
        let nodes = match placed.map(|placements| placements.get(&instance.name)).transpose() {
            Ok(nodes) => nodes.unwrap_or_default(),
            Err(error) => {
                let reason = describe_silent_primary(state, facts, instance);
                stuck.push((instance, reason.unwrap_or_else(|| error.to_string())));
                continue;
            }
        };
        let departure = match (nodes.first(), &evacuation.groups) {
            (Some(node), _) if node.as_str() == state.name_of_node(instance.primary) => {
                add_job(&mut plan, state, instance, nodes, restarts);
                continue;
            }
            (Some(node), _) => planner.plan_to_node(instance, node),
            (None, Some(groups)) => planner.plan_to_groups(instance, groups),
            (None, None) => planner.plan(instance),
        };
        match departure {
            Departure::Moves(planned) if nodes.len() > 1 => {
                let restarts = restarts || matches!(planned.method, MoveMethod::Restart { .. });
                add_job(&mut plan, state, instance, nodes, restarts);
            }
            Departure::Moves(planned) if restarts && planned.method == MoveMethod::Live => {
                add_move(
                    &mut plan,
                    state,
                    instance,
                    &GuestMove { method: forced_restart(), ..planned },
                );
            }
            Departure::Moves(planned) => add_move(&mut plan, state, instance, &planned),
            Departure::Stops { reason }
            | Departure::Suspends { reason }
            | Departure::Stays { reason } => {
                stuck.push((instance, reason));
            }
        }
    }
    report_stuck(&mut plan, state, &stuck)?;
    Ok(plan)
}

/// To an allocator, a node that has not answered has no resources, so it blames a lack of memory.
fn describe_silent_primary(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
) -> Option<String> {
    let primary = guest::primary(state, instance).ok()?;
    let fault = require_answer(facts, primary, &TypedQuery::node()).err()?;
    fault.retryable.then_some(fault.message)
}

/// The guests of a dead node are down, so waiting for all of them would help none.
fn report_stuck(
    plan: &mut FollowUps,
    state: &ClusterState,
    stuck: &[(&Instance, String)],
) -> Result<(), Fault> {
    let is_recovery = stuck.iter().all(|(instance, _)| guest::primary(state, instance).is_err());
    if is_recovery && !plan.jobs.is_empty() {
        plan.lines.extend(stuck.iter().map(|(instance, reason)| stays_line(instance, reason)));
        return Ok(());
    }
    let names = stuck.iter().map(|(instance, reason)| format!("{} ({reason})", instance.name));
    let Some(names) = format_names(names) else { return Ok(()) };
    let text = format!("Unable to evacuate instances {names}; nothing was moved");
    Err(Fault::new(FaultCode::InsufficientResources, text))
}

/// The line of the job log for an instance that cannot move.
pub(crate) fn stays_line(instance: &Instance, reason: &str) -> String {
    format!(" - WARNING: Instance {} cannot move: {reason}", instance.name)
}

/// Adds the job that gives an instance a new primary node.
pub(crate) fn add_move(
    plan: &mut FollowUps,
    state: &ClusterState,
    instance: &Instance,
    planned: &GuestMove,
) {
    let GuestMove { target, conflict, .. } = planned;
    let name = &instance.name;
    plan.lines.push(format!(" - INFO: Instance {name} {} node {target}", describe(planned)));
    if let Some(conflict) = conflict {
        plan.lines.push(format!(" - WARNING: Instance {name} on node {target}: {conflict}"));
    }
    plan.add(departures::move_opcode(state, instance, planned));
}

fn describe(planned: &GuestMove) -> &'static str {
    match (&planned.method, planned.copies_disks) {
        (MoveMethod::Live, false) => "will be migrated to",
        (MoveMethod::Live, true) if planned.uses_replica => "will move to its replica on",
        (MoveMethod::Live, true) => "will move with its disks to",
        (MoveMethod::Stopped, _) => "is stopped and will move to",
        (MoveMethod::Start | MoveMethod::Restart { .. }, _) => "will be restarted on",
    }
}

fn forced_restart() -> MoveMethod {
    MoveMethod::Restart { reason: "a failover was requested".to_owned() }
}

/// Adds the job that moves an instance to `nodes` (primary first). A mirrored instance can only
/// move to its secondary node, so it may need a new secondary before the move and another after it.
pub(crate) fn add_job(
    plan: &mut FollowUps,
    state: &ClusterState,
    instance: &Instance,
    nodes: &[NodeName],
    restarts: bool,
) {
    let Some(target) = nodes.first() else { return };
    let name = |node: NodeUuid| state.nodes.get(&node).map(|node| &node.name);
    let mut primary = name(instance.primary);
    let mut secondary = instance.secondary.and_then(name);
    let mut is_offline = state.nodes.get(&instance.primary).is_none_or(|node| node.offline);
    let mut ops = Vec::new();
    let mut add = |(op, description): (OpCode, &str), node: &NodeName| {
        plan.lines.push(format!(" - INFO: Instance {} {description} node {node}", instance.name));
        ops.push(op.into());
    };
    let copy = |node: &NodeName| {
        let op = InstanceReplaceDisks::with_new_secondary(instance.name.clone(), node.clone());
        (op.into(), "will get secondary replicas on")
    };
    // The loop runs twice if the primary node is offline, because its disks cannot be copied.
    while primary != Some(target) {
        let next = secondary.filter(|_| is_offline).unwrap_or(target);
        if secondary.is_some_and(|secondary| secondary != next) {
            add(copy(next), next);
        }
        let method = match (state.should_run(instance), restarts || is_offline) {
            (false, _) => MoveMethod::Stopped,
            (true, true) => forced_restart(),
            (true, false) => MoveMethod::Live,
        };
        let hop = GuestMove {
            target: next.clone(),
            method,
            copies_disks: false,
            uses_replica: false,
            conflict: None,
        };
        add((departures::move_opcode(state, instance, &hop), describe(&hop)), next);
        secondary = secondary.and(primary);
        primary = Some(next);
        is_offline = false;
    }
    if let Some(new_secondary) = nodes
        .get(1)
        .filter(|new_secondary| secondary.is_some_and(|current| current != *new_secondary))
    {
        add(copy(new_secondary), new_secondary);
    }
    if !ops.is_empty() {
        plan.jobs.push(NewJob { ops });
    }
}

#[cfg(test)]
mod tests;
