//! Plans the jobs that move instances, for node evacuation, group evacuation and change of group.
//!
//! An allocator places all instances together, and each instance gets its own job. Nothing is
//! submitted unless every instance can be placed. A running guest is migrated; it is only restarted
//! on request or if its node is offline.

use gantry_engine::guests::{MigrationBlocker, find_migration_blocker};
use gantry_engine::state::ClusterState;
use gantry_model::config::disks::Reach;
use gantry_model::config::{AdminState, Instance};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{GroupUuid, NodeUuid};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::names::{GroupName, NodeName};
use gantry_model::opcodes::{
    InstanceFailover, InstanceMigrate, InstanceReplaceDisks, NewJob, OpCode, SHUTDOWN_TIMEOUT,
};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};

use super::follow_ups::FollowUps;
use super::{cdrom, guest};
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

/// The queries for the guests, and the one that runs the allocator if it is external.
pub(crate) fn more_facts<'a>(
    iallocator: Option<&'a String>,
    state: &'a ClusterState,
    facts: &'a Facts,
    evacuation: Result<Evacuation<'a>, Fault>,
) -> Vec<(NodeUuid, FactQuery)> {
    let instances = evacuation.iter().flat_map(|evacuation| &evacuation.instances);
    let mut queries: Vec<_> = instances
        .filter(|instance| would_migrate(state, instance))
        .map(|instance| (instance.primary, guest::guest_query(instance)))
        .collect();
    queries.extend(allocator::external_query(iallocator, state, || {
        build_request(iallocator, state, facts, evacuation?)
    }));
    queries
}

/// Whether the instance leaves its primary node by a migration, unless a restart is requested.
fn would_migrate(state: &ClusterState, instance: &Instance) -> bool {
    let always_fails_over = guest::cluster(state)
        .is_ok_and(|cluster| instance.beparams.apply_to(&cluster.beparams).always_failover);
    instance.admin_state == AdminState::Up
        && guest::primary(state, instance).is_ok()
        && !always_fails_over
}

/// Returns why the migration of a guest would be refused. A guest that is down does not count,
/// because it may have been restarted by then.
fn find_blocker(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
) -> Option<MigrationBlocker> {
    let report = facts.answer(instance.primary, &guest::typed_guest_query(instance))?.as_ref()?;
    let node = facts.answer(instance.primary, &TypedQuery::node());
    find_migration_blocker(state, instance, report, node)
        .filter(|blocker| *blocker != MigrationBlocker::NotRunning)
}

/// Says why the guest could not get the ISO that it boots from, if it restarted on `target`.
fn describe_missing_iso(
    state: &ClusterState,
    instance: &Instance,
    target: &NodeName,
) -> Option<String> {
    let node = state.node_by_name(target)?;
    if instance.admin_state != AdminState::Up || node.uuid == instance.primary {
        return None;
    }
    let mut spec = guest::spec_for_target(state, instance, node).ok()?;
    cdrom::prepare_start(state, &mut spec, node).err().map(|fault| fault.message)
}

/// Plans one job for each instance. With `restarts`, running guests fail over instead of migrating.
pub(crate) fn plan<'a>(
    iallocator: Option<&'a String>,
    state: &'a ClusterState,
    facts: &'a Facts,
    evacuation: Evacuation<'a>,
    restarts: bool,
) -> Result<FollowUps, Fault> {
    let mut instances = evacuation.instances.clone();
    instances.sort_by(|a, b| a.name.cmp(&b.name));
    let mut plan = FollowUps::default();
    if instances.is_empty() {
        plan.lines.push(" - INFO: No instances to move".to_owned());
        return Ok(plan);
    }
    let has_local_disks =
        |instance: &&&Instance| instance.disk_template.rules().reach == Reach::Node;
    reject_stuck(instances.iter().filter(has_local_disks).map(
        |instance| match instance.forthcoming {
            Some(_) => (*instance, "it is forthcoming; use `gnt-instance move`"),
            None => (*instance, "its disks exist only on its node"),
        },
    ))?;
    let placements = build_request(iallocator, state, facts, evacuation)?.select_for_all()?;
    reject_stuck(
        instances
            .iter()
            .filter_map(|instance| Some((*instance, placements.get(&instance.name).err()?))),
    )?;
    let migrates = |instance: &Instance| {
        let target = placements.get(&instance.name).unwrap_or_default().first();
        let stays = target.is_none_or(|node| node.as_str() == state.name_of_node(instance.primary));
        !restarts && !stays && would_migrate(state, instance)
    };
    reject_stuck(
        instances
            .iter()
            .filter(|instance| migrates(instance))
            .filter_map(|instance| Some((*instance, find_blocker(state, facts, instance)?))),
    )?;
    // A guest that migrates has its ISOs on its own node.
    reject_stuck(instances.iter().filter(|instance| !migrates(instance)).filter_map(|instance| {
        let target = placements.get(&instance.name).unwrap_or_default().first()?;
        Some((*instance, describe_missing_iso(state, instance, target)?))
    }))?;
    for instance in instances {
        let nodes = placements.get(&instance.name).unwrap_or_default();
        add_job(&mut plan, state, instance, nodes, restarts);
    }
    Ok(plan)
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
        add(move_opcode(instance, next, restarts || is_offline), next);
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

/// Fails if there is any instance in `stuck`, and names the instances with their reasons.
fn reject_stuck<'a, Reason: std::fmt::Display>(
    stuck: impl Iterator<Item = (&'a Instance, Reason)>,
) -> Result<(), Fault> {
    let names =
        format_names(stuck.map(|(instance, reason)| format!("{} ({reason})", instance.name)));
    let Some(names) = names else { return Ok(()) };
    let text = format!("Unable to evacuate instances {names}; nothing was moved");
    Err(Fault::new(FaultCode::InsufficientResources, text))
}

fn move_opcode(instance: &Instance, target: &NodeName, restarts: bool) -> (OpCode, &'static str) {
    let name = instance.name.clone();
    let target_node = Some(target.clone());
    let is_up = instance.admin_state == AdminState::Up;
    if is_up && !restarts {
        let migrate = InstanceMigrate { target_node, ..InstanceMigrate::new(name) };
        return (migrate.into(), "will be migrated to");
    }
    let failover = InstanceFailover {
        instance_name: name,
        shutdown_timeout: SHUTDOWN_TIMEOUT,
        ignore_consistency: false,
        unattended: false,
        target_node,
        iallocator: None,
        ignore_ipolicy: false,
    };
    (failover.into(), if is_up { "will be restarted on" } else { "is stopped and will move to" })
}

#[cfg(test)]
mod tests;
