//! Moving instances off their nodes: what the evacuation of a node or group and a change of group
//! share (rows O30, O50, O56). An allocator places all of them together, and each gets a job.
//!
//! Nothing is submitted unless every instance has a place. A running guest is migrated, and never
//! restarted unless that was asked for or its node is offline.

use gantry_engine::state::ClusterState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::facts::{FactQuery, Facts};
use gantry_model::ids::{GroupUuid, NodeUuid};
use gantry_model::locks::{LockMode, LockName};
use gantry_model::names::{GroupName, NodeName};
use gantry_model::objects::{AdminState, Instance};
use gantry_model::opcodes::{InstanceFailover, InstanceMigrate, OpCode, SHUTDOWN_TIMEOUT};

use super::allocator::{self, Choice, Leaving, Wanted, takers};
use super::follow_ups::FollowUps;
use super::{guest, some_names, wrong_input};

/// Waits until no instance is on its way to or from these nodes.
pub(super) fn node_locks(
    nodes: impl Iterator<Item = NodeUuid>,
) -> impl Iterator<Item = (LockName, LockMode)> {
    guest::node_locks(nodes).map(|(name, _)| (name, LockMode::Shared))
}

/// The groups that were named, or all others.
pub(super) fn target_groups(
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
    match groups.is_empty() {
        true => Err(wrong_input("There are no possible target groups")),
        false => Ok(groups),
    }
}

/// The ids of the target groups, for hooks.
pub(super) fn listed(leaving: Result<Leaving<'_>, Fault>) -> String {
    let groups = leaving.ok().and_then(|leaving| leaving.groups).unwrap_or_default();
    groups.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

fn choice<'a>(
    iallocator: Option<&'a String>,
    state: &'a ClusterState,
    facts: &'a Facts,
    leaving: Leaving<'a>,
) -> Result<Choice<'a>, Fault> {
    let cluster = guest::cluster(state)?;
    let mut nodes = takers(state);
    nodes.retain(|node| leaving.groups.as_ref().is_none_or(|groups| groups.contains(&node.group)));
    let fit = nodes.iter().map(|node| node.name.to_string()).collect();
    let allocator = allocator::allocator(iallocator, cluster);
    Ok(Choice { allocator, state, cluster, facts, wanted: Wanted::Away(leaving), fit })
}

/// What an allocator program is asked, if one is to choose.
pub(super) fn more_facts<'a>(
    iallocator: Option<&'a String>,
    state: &'a ClusterState,
    facts: &'a Facts,
    leaving: Result<Leaving<'a>, Fault>,
) -> Vec<(NodeUuid, FactQuery)> {
    allocator::question(iallocator, state, || choice(iallocator, state, facts, leaving?))
}

/// A job for each instance.
pub(super) fn plan<'a>(
    iallocator: Option<&'a String>,
    (state, facts): (&'a ClusterState, &'a Facts),
    leaving: Leaving<'a>,
    restarts: bool,
) -> Result<FollowUps, Fault> {
    let mut instances = leaving.instances.clone();
    instances.sort_by(|a, b| a.name.cmp(&b.name));
    let mut plan = FollowUps::default();
    if instances.is_empty() {
        plan.lines.push(" - INFO: No instances to move".to_owned());
        return Ok(plan);
    }
    let changes_group = leaving.groups.is_some();
    refuse(instances.iter().filter_map(|it| Some((*it, why_bound(it, changes_group)?))))?;
    let places = choice(iallocator, state, facts, leaving)?.choose_all()?;
    refuse(instances.iter().filter_map(|it| Some((*it, places.of(&it.name).err()?))))?;
    for instance in instances {
        let Some(target) = places.of(&instance.name).ok().and_then(<[_]>::first) else { continue };
        let (op, how) = way_to(state, instance, target, restarts);
        plan.lines.push(format!(" - INFO: Instance {} {how} node {target}", instance.name));
        plan.add(op);
    }
    Ok(plan)
}

/// Why its disks keep an instance where it is.
fn why_bound(instance: &Instance, changes_group: bool) -> Option<&'static str> {
    match instance.disk_template {
        template if template.is_everywhere() => None,
        template if template.is_mirrored() => {
            changes_group.then_some("Gantry cannot move the replicas of its disks yet")
        }
        _ => Some("its disks exist only on its node"),
    }
}

fn refuse<'a>(stuck: impl Iterator<Item = (&'a Instance, &'a str)>) -> Result<(), Fault> {
    let all = some_names(stuck.map(|(instance, why)| format!("{} ({why})", instance.name)));
    all.map_or(Ok(()), |all| {
        let text = format!("Unable to evacuate instances {all}; nothing was moved");
        Err(Fault::new(FaultCode::InsufficientResources, text))
    })
}

fn way_to(
    state: &ClusterState,
    instance: &Instance,
    target: &NodeName,
    restarts: bool,
) -> (OpCode, &'static str) {
    let (name, target_node) = (instance.name.clone(), Some(target.clone()));
    let is_online = state.nodes.get(&instance.primary).is_some_and(|node| !node.offline);
    let is_up = instance.admin_state == AdminState::Up;
    if is_up && is_online && !restarts {
        let migrate = InstanceMigrate { target_node, ..InstanceMigrate::new(name) };
        return (migrate.into(), "will be migrated to");
    }
    let failover = InstanceFailover {
        instance_name: name,
        shutdown_timeout: SHUTDOWN_TIMEOUT,
        ignore_consistency: false,
        target_node,
        iallocator: None,
        ignore_ipolicy: false,
    };
    (failover.into(), if is_up { "will be restarted on" } else { "is stopped and will move to" })
}

#[cfg(test)]
mod tests;
