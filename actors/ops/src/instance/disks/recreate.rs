//! OP_INSTANCE_RECREATE_DISKS: creates new, empty disks in place of lost ones.
//!
//! It never discards data. Each disk must be missing on all its nodes, except on offline nodes
//! that the instance is leaving.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::disks::Lookup;
use gantry_model::config::replicas::ReplicaUpdate;
use gantry_model::config::{AdminState, Disk, DiskDamage, Instance, Node};
use gantry_model::deltas::{ConfigDelta, Hardware, InstanceChange};
use gantry_model::errors::Fault;
use gantry_model::ids::{DiskUuid, NodeUuid, RunEpoch};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::names::NodeName;
use gantry_model::opcodes::{DiskRequest, InstanceCreate, InstanceRecreateDisks, RecreatedDisk};
use gantry_model::rpc::facts::{DiskCapacity, FactQuery, Facts, TypedQuery};
use serde::{Deserialize, Serialize};

use crate::instance::create::{check_disk, check_disk_size, create_disk_step, create_replica_step};
use crate::steps::allocator::{AllocationRequest, RequestKind, allocable_nodes, check_iallocator};
use crate::steps::disk_sizes::{reads_as_zeros, with_allocated_sizes};
use crate::steps::links::RequiredSpace;
use crate::steps::mirror::{Replicas, check_usable, discard_step};
use crate::steps::wipe::wipe_disks_steps;
use crate::steps::{allocator, disk_damage, firmware, guest, links};
use crate::{
    Hook, HookEnv, HookStates, LogicalUnit, first_stage, last_stage, node, require_answer,
    wrong_input, wrong_state,
};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    old: Instance,
    new: Instance,
    primary: Node,
    /// If the primary node changes: the next epoch, and whether the old node is known to be idle.
    primary_change: Option<(RunEpoch, bool)>,
    wipes: bool,
    /// The job log line about the allocator's choice, if an allocator chose the nodes.
    allocator_message: Option<String>,
    /// The nodes that the instance leaves, and whether each is offline.
    vacated_nodes: Vec<(NodeUuid, NodeName, bool)>,
}

fn selected_disks<'a>(
    op: &'a InstanceRecreateDisks,
    instance: &'a Instance,
) -> impl Iterator<Item = &'a Disk> {
    let is_named =
        |disk: &&Disk| op.disks.iter().any(|requested| requested.parts().0 == disk.index);
    instance.disks.iter().filter(move |disk| op.disks.is_empty() || is_named(disk))
}

/// Returns the current instance, and a copy with the requested nodes, disk sizes and modes.
fn old_and_new_instance<'a>(
    op: &InstanceRecreateDisks,
    state: &'a ClusterState,
) -> Result<(&'a Instance, Instance), Fault> {
    let old = guest::find(state, &op.instance_name)?.as_ref();
    let mut new = old.clone();
    let template = old.disk_template;
    if old.disks.is_empty() || !template.is_allocated() {
        return Err(wrong_input(format!("disks of template {template} cannot be created")));
    }
    for (index, values) in op.disks.iter().map(RecreatedDisk::parts) {
        let Some(disk) = new.disks.get_mut(index as usize) else {
            return Err(wrong_input(format!("disks: instance {} has no disk {index}", old.name)));
        };
        disk.size = values.size.unwrap_or(disk.size);
        disk.mode = values.mode.unwrap_or(disk.mode);
        disk.location = disk.location.clone().with_disk_options(None, values.spindles);
        check_disk_size(index as usize, disk.size)?;
        if values.spindles.is_some() {
            let request = DiskRequest {
                size: disk.size,
                spindles: values.spindles,
                ..DiskRequest::default()
            };
            check_disk(template, index as usize, &request)?;
        }
    }
    if !op.disks.is_empty() {
        firmware::check(&new, &guest::cluster(state)?.hvparams_of(&new))?;
    }
    let nodes =
        op.nodes.iter().map(|name| node::find(state, name)).collect::<Result<Vec<_>, _>>()?;
    let Some(primary) = nodes.first() else {
        if op.iallocator.is_some() {
            return Ok((old, new));
        }
        guest::primary(state, old)?;
        guest::secondary(state, old)?;
        return Ok((old, new));
    };
    for node in &nodes {
        check_usable(node)?;
    }
    new.primary = primary.uuid;
    new.secondary = nodes.get(1).map(|node| node.uuid);
    if nodes.len() != old.nodes().count() || new.secondary == Some(new.primary) {
        let required = if template.is_mirrored() { "two different nodes" } else { "one node" };
        return Err(wrong_input(format!("nodes: template {template} needs {required}")));
    }
    if selected_disks(op, old).count() < old.disks.len() {
        return Err(wrong_input("nodes: can only change if all disks are created again"));
    }
    Ok((old, new))
}

/// Builds the query for a disk's size. For a replica, only the data volume counts, because the
/// data is worth saving even without the metadata.
fn data_size_query(instance: &Instance, disk: &Disk, node: NodeUuid) -> TypedQuery<DiskCapacity> {
    let volume = instance.volume(disk, node);
    let data = volume.data_volume().filter(|_| disk.template().features().network_replication);
    TypedQuery::disk_capacity(data.unwrap_or(volume))
}

/// Returns the old and new nodes that are online, which is where the disks might still exist.
fn nodes_to_check<'a>(state: &'a ClusterState, old: &Instance, new: &[NodeUuid]) -> Vec<&'a Node> {
    let uuids: std::collections::BTreeSet<NodeUuid> =
        old.nodes().chain(new.iter().copied()).collect();
    uuids
        .iter()
        .filter_map(|uuid| state.nodes.get(uuid))
        .map(AsRef::as_ref)
        .filter(|node| !node.offline)
        .collect()
}

/// Calls `use_choice` with an allocator request that places the instance in its own group as
/// if it were new.
fn with_allocator_request<T>(
    op: &InstanceRecreateDisks,
    state: &ClusterState,
    facts: &Facts,
    use_choice: impl FnOnce(AllocationRequest<'_>) -> T,
) -> Result<T, Fault> {
    let (old, new) = old_and_new_instance(op, state)?;
    let cluster = guest::cluster(state)?;
    let request = |disk: &Disk| DiskRequest {
        size: disk.size,
        spindles: disk.location.spindles(),
        name: disk.name.clone(),
        ..DiskRequest::default()
    };
    let create = InstanceCreate {
        disks: new.disks.iter().map(request).collect(),
        beparams: old.beparams.clone(),
        tags: old.tags.clone(),
        ..InstanceCreate::new(old.name.clone(), old.disk_template)
    };
    let space = RequiredSpace::for_disks(&new.disks);
    let group = state.group_of(old.primary);
    let fit = allocable_nodes(state)
        .into_iter()
        .filter(|node| Some(node.group) == group && space.check(facts, node).is_ok());
    let candidates: Vec<_> = fit.map(|node| node.name.to_string()).collect();
    if candidates.is_empty() {
        let text = format!("no node in the group of {} has enough free space", old.name);
        return Err(wrong_state(text));
    }
    let mut state_without_instance = state.clone();
    state_without_instance.instances.remove(&old.uuid);
    let allocator = allocator::effective_allocator(op.iallocator.as_ref(), cluster);
    Ok(use_choice(AllocationRequest {
        allocator,
        state: &state_without_instance,
        cluster,
        facts,
        kind: RequestKind::Allocate(&create),
        candidates,
    }))
}

/// Returns the nodes that may receive the disks.
fn candidate_nodes(
    op: &InstanceRecreateDisks,
    state: &ClusterState,
    new: &Instance,
) -> Vec<NodeUuid> {
    match op.iallocator {
        Some(_) => allocable_nodes(state).iter().map(|node| node.uuid).collect(),
        None => new.nodes().collect(),
    }
}

/// Runs the wipes that are left when the disks have been recorded. Until then they count as lost,
/// so that no guest reads what was on their volumes before.
fn make_usable_steps(instance: &Instance, disks: Vec<DiskUuid>, mut wipes: Vec<Step>) -> Vec<Step> {
    if wipes.is_empty() {
        return Vec::from_iter(disk_damage::clear_step(instance, &disks));
    }
    let hint = "the new disks exist; restore a backup, or reinstall with --wipe-all-disks";
    for wipe in &mut wipes {
        wipe.failure_hint = Some(hint.to_owned());
    }
    wipes.push(disk_damage::record_step(instance.uuid, disks, None));
    wipes
}

impl LogicalUnit for InstanceRecreateDisks {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        check_iallocator(self.iallocator.as_ref(), &[&self.nodes.first().cloned()])
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        if self.iallocator.is_none() {
            return Vec::new();
        }
        let build_queries = |choice: AllocationRequest<'_>| {
            allocator::external_query(self.iallocator.as_ref(), state, || Ok(choice))
        };
        with_allocator_request(self, state, facts, build_queries).unwrap_or_default()
    }

    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let (old, new) = old_and_new_instance(self, state)?;
        Ok(match stage {
            0 => first_stage([(LockName::instance(&old.name), LockMode::Exclusive)]),
            _ if self.iallocator.is_some() => allocator::lock_all_nodes(state),
            _ => last_stage(guest::node_locks(old.nodes().chain(new.nodes()))),
        })
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let (old, new) = old_and_new_instance(self, state)?;
        if self.nodes.is_empty() && self.iallocator.is_none() {
            guest::primary(state, old).map_err(|fault| Fault {
                message: format!("{}; choose other nodes with -n or -I", fault.message),
                ..fault
            })?;
        }
        let mut queries: Vec<_> = guest::other_node_queries(state, old).collect();
        let candidates = candidate_nodes(self, state, &new);
        if self.iallocator.is_some() {
            queries.extend(allocator::node_queries(self.iallocator.as_ref(), state)?);
        }
        for node in nodes_to_check(state, old, &candidates).into_iter().map(|node| node.uuid) {
            let size_query = |disk| (node, data_size_query(old, disk, node).into());
            queries.extend(selected_disks(self, old).map(size_query));
            if node == old.primary {
                queries.push((node, guest::guest_query(old)));
            }
        }
        let space = RequiredSpace::for_disks(selected_disks(self, &new));
        queries.extend(candidates.into_iter().flat_map(|node| space.queries(node)));
        Ok(queries)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        crate::instance::settings::check_unprotected(instance, "create its disks again")?;
        if self.iallocator.is_some() {
            let (nodes, message) = with_allocator_request(self, state, facts, |choice| {
                choice
                    .select_nodes()
                    .map(|nodes| (nodes.clone(), choice.log_line(&self.instance_name, &nodes)))
            })??;
            let plan = Self { nodes, iallocator: None, ..self.clone() }.check(state, facts)?;
            return Ok(Plan { allocator_message: Some(message), ..plan });
        }
        let (old, mut new) = old_and_new_instance(self, state)?;
        crate::async_replica::check_change(state, old, &new)?;
        crate::async_replica::check_can_recreate(state, old, selected_disks(self, old))?;
        crate::steps::exclusive::check(state, new.nodes(), selected_disks(self, &new))?;
        crate::instance::snapshots::check_no_snapshots(old, selected_disks(self, old))?;
        let is_primary_offline = guest::primary_even_if_offline(state, old)?.offline;
        if !is_primary_offline || old.admin_state == AdminState::Up {
            guest::check_stopped(state, facts, old, "create its disks again")?;
        }
        guest::check_not_running_elsewhere(state, facts, old, None)?;
        for node in nodes_to_check(state, old, &Vec::from_iter(new.nodes())) {
            for disk in selected_disks(self, old) {
                let volume_space =
                    require_answer(facts, node, &data_size_query(old, disk, node.uuid))?;
                if volume_space.size.is_some() {
                    return Err(wrong_state(format!(
                        "disk {} still exists on node {} ({}); only lost disks are created again",
                        disk.index, node.name, disk.location
                    )));
                }
            }
        }
        let space = RequiredSpace::for_disks(selected_disks(self, &new));
        for node in new.nodes().filter_map(|uuid| state.nodes.get(&uuid)) {
            space.check(facts, node)?;
        }
        let indexes: Vec<u32> = selected_disks(self, old).map(|disk| disk.index).collect();
        for disk in new.disks.iter_mut().filter(|disk| indexes.contains(&disk.index)) {
            disk.growth = None;
            // A provider cannot prove that a volume is gone, and a rollback removes the new one.
            if disk.template().features().lookup == Lookup::Attach {
                let name = DiskUuid(guest::derive_uuid(facts, "disk", disk.index));
                disk.location = disk.location.copy_location(name, disk.index);
            }
            // A new port and secret lock out the old replica if its node comes back.
            if let Some(link) = disk.location.link_mut() {
                link.port = 0;
            }
        }
        links::assign_links(state, facts, &mut new)?;
        let primary = Node::clone(guest::primary(state, &new)?);
        let primary_change =
            (new.primary != old.primary).then(|| (state.next_epoch(old), !is_primary_offline));
        let wipes = guest::cluster(state)?.settings.prealloc_wipe_disks;
        let left = old.nodes().filter(|node| new.nodes().all(|new_node| new_node != *node));
        let left = left.filter(|_| !old.disk_template.is_reachable_everywhere());
        let left = left.filter_map(|node| state.nodes.get(&node));
        let vacated_nodes = left.map(|node| (node.uuid, node.name.clone(), node.offline)).collect();
        Ok(Plan {
            old: old.clone(),
            new,
            primary,
            primary_change,
            wipes,
            allocator_message: None,
            vacated_nodes,
        })
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        Hook::for_instance("instance-recreate-disks", state, &self.instance_name)
    }

    fn hook_env(&self, states: &HookStates<'_>, _plan: &Plan) -> HookEnv {
        states.instance(&self.instance_name)
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let Plan { old, new, primary, .. } = plan;
        let mut steps =
            Vec::from_iter(links::reserve_ports_step(new, selected_disks(self, new), Some(old)));
        for disk in selected_disks(self, new) {
            let message = plan.allocator_message.clone().filter(|_| disk.index == 0);
            steps.push(create_disk_step(new, primary, disk).with_optional_message(message));
            steps.extend(new.secondary.map(|node| create_replica_step(new, node, disk)));
        }
        let new = &with_allocated_sizes(new, done);
        let dirty =
            selected_disks(self, new).filter(|disk| plan.wipes && !reads_as_zeros(disk, done));
        let dirty: Vec<_> = dirty.map(|disk| new.volume(disk, primary.uuid)).collect();
        let wipes = wipe_disks_steps(dirty.iter().cloned(), primary);
        let mut wipes = Replicas::from_volumes(dirty, primary.uuid).wrap_in_promotion(wipes);
        // A new primary node may only write to its replicas once the log says that it has them.
        if new.secondary.is_none() || plan.primary_change.is_none() {
            steps.append(&mut wipes);
        }
        let primary = new.primary;
        let secondary = new.secondary;
        let moved = plan.primary_change.map(|(epoch, stopped)| InstanceChange::Move {
            primary,
            secondary,
            epoch,
            stopped,
        });
        let changes = moved
            .into_iter()
            .chain([InstanceChange::Hardware(Box::new(Hardware::from_instance(new)))]);
        let delta = |(change, expected)| ConfigDelta::InstanceChange {
            instance: old.uuid,
            expected,
            change,
        };
        let mut deltas: Vec<_> = changes.zip([Some(old.serial), None]).map(delta).collect();
        let fresh = Replicas::from_volumes(
            selected_disks(self, new).map(|disk| new.volume(disk, primary)).collect(),
            primary,
        );
        deltas.extend(fresh.update_deltas(&ReplicaUpdate::Resolve { keep: primary }));
        let disks: Vec<_> = selected_disks(self, new).map(|disk| disk.uuid).collect();
        if !wipes.is_empty() {
            let damage = Some(DiskDamage::Lost);
            deltas.push(delta((InstanceChange::DiskDamage { disks: disks.clone(), damage }, None)));
        }
        let offline = plan.vacated_nodes.iter().filter(|(.., is_offline)| *is_offline);
        let warnings = offline.map(|(_, name, _)| {
            format!(
                " - WARNING: Node {name} is offline and keeps the old disks; if it returns, \
                 `gnt-node volumes {name}` lists them without an instance"
            )
        });
        let warnings = warnings.reduce(|text, line| format!("{text}\n{line}"));
        steps.push(
            Step::new("record the new disks", StepAction::Config(deltas))
                .with_optional_message(warnings)
                .settles(),
        );
        steps.extend(make_usable_steps(new, disks, wipes));
        // DRBD's metadata may have survived the data.
        for (node, ..) in plan
            .vacated_nodes
            .iter()
            .filter(|(.., is_offline)| old.secondary.is_some() && !*is_offline)
        {
            let remains = old.volumes(*node).into_iter();
            steps.extend(remains.map(|disk| discard_step("the remains of disk", *node, disk)));
        }
        // The other disks may still be lost.
        if let Some(node) = secondary {
            let volumes = selected_disks(self, new).map(|disk| new.volume(disk, node)).collect();
            steps.extend(Replicas::from_volumes(volumes, node).await_full_sync_steps(new, done));
        }
        steps
    }
}
