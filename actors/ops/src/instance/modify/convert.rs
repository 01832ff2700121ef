//! Converts an instance to another disk template.
//!
//! Between `plain` and `drbd`, a stopped instance's volumes stay in place and only gain or lose
//! their replicas. Every other conversion copies the data to new disks and removes the old ones
//! last.

use gantry_engine::guests::MigrationBlocker;
use gantry_engine::state::ClusterState;
use gantry_model::config::disks::{DiskKind, NewDisk};
use gantry_model::config::{AdminState, Disk, DiskLocation, DiskTemplate, Instance, Volume};
use gantry_model::errors::Fault;
use gantry_model::ids::{DiskUuid, NodeUuid};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::{DiskRequest, InstanceSetParams};
use gantry_model::params::HvParams;
use gantry_model::rpc::calls::{DiskCopy, ReplicaChange};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};

use super::Plan;
use crate::instance::create::{check_directory, check_disk, check_enabled, create_replica_step};
use crate::instance::disks::replace::KEEPS_REPLICAS;
use crate::instance::snapshots::copy::{self, SnapshotCopy};
use crate::instance::snapshots::volumes::SnapshotSync;
use crate::steps::activation::activation_steps;
use crate::steps::allocator::check_iallocator;
use crate::steps::disk_sizes::size_of_copy;
use crate::steps::growth::check_finished;
use crate::steps::links::RequiredSpace;
use crate::steps::live_copy;
use crate::steps::mirror::{Replicas, check_usable, discard_step};
use crate::steps::transfer::CopyRoute;
use crate::steps::wipe::wipe_chunks_steps;
use crate::steps::{disk_sizes, guest, links, replica_checks};
use crate::{node, wrong_input, wrong_state};

pub(super) fn check_arguments(op: &InstanceSetParams) -> Result<(), Fault> {
    let problem = match op.disk_template {
        Some(DiskTemplate::Diskless) => "disk_template: remove the disks to make it diskless",
        Some(_) if !op.disks.is_empty() => "disk_template: change the disks in another command",
        template
            if (op.remote_node.is_some() || op.iallocator.is_some())
                && !template.is_some_and(DiskTemplate::is_mirrored) =>
        {
            "remote_node: only a conversion to a mirrored template takes a node or an allocator"
        }
        None if op.file_storage_dir.is_some() => "file_storage_dir: only a conversion takes it",
        None => return Ok(()),
        Some(template) => {
            check_iallocator(op.iallocator.as_ref(), &[&op.remote_node])?;
            return check_directory(template, op.file_storage_dir.as_deref());
        }
    };
    Err(wrong_input(problem))
}

fn is_in_place(old: &Instance, new: DiskTemplate) -> bool {
    let is_stopped = old.admin_state != AdminState::Up;
    is_stopped && old.disk_template.features().in_place_conversion == Some(new)
}

/// Whether the guest is running and its hypervisor can copy the disks live.
fn is_live(plan: &Plan, new: DiskTemplate) -> bool {
    let keeps_device =
        plan.old.disk_template.features().live_conversion && new.features().live_conversion;
    let can_copy = live_copy::is_supported(&plan.old) && keeps_device;
    plan.is_running && plan.old.admin_state == AdminState::Up && can_copy
}

/// Returns the instance with disks of the new template, which still have their old ids and sizes.
pub(super) fn converted_instance(
    op: &InstanceSetParams,
    state: &ClusterState,
) -> Result<Option<Instance>, Fault> {
    let Some(template) = op.disk_template else { return Ok(None) };
    let old = guest::find(state, &op.instance_name)?;
    let defaults = guest::defaults(state, old.primary)?;
    check_enabled(template, defaults.cluster)?;
    let holds_data = |template: DiskTemplate| template.rules().kind != DiskKind::Fake;
    if old.disks.is_empty() || template == old.disk_template {
        return Err(wrong_input(format!(
            "instance {} has template {}",
            old.name, old.disk_template
        )));
    } else if holds_data(template) != holds_data(old.disk_template) {
        return Err(wrong_input("fake disks hold no data, and convert only to each other"));
    }
    let secondary = op.remote_node.as_ref().map(|name| node::find(state, name)).transpose()?;
    if let Some(node) = secondary {
        check_usable(node)?;
        if node.uuid == old.primary {
            return Err(wrong_input("The secondary node cannot be the primary node"));
        }
    }
    let disk_template = template;
    let secondary = secondary.map(|node| node.uuid);
    let mut new = Instance { disk_template, secondary, ..Instance::clone(old) };
    for disk in &mut new.disks {
        disk.location = choose_location(op, state, old, disk, template)?;
    }
    Ok(Some(new))
}

fn choose_location(
    op: &InstanceSetParams,
    state: &ClusterState,
    old: &Instance,
    disk: &Disk,
    template: DiskTemplate,
) -> Result<DiskLocation, Fault> {
    let defaults = guest::defaults(state, old.primary)?;
    let old_volumes =
        old.disks.get(disk.index as usize).map(|old_disk| old_disk.location.logical_volumes());
    let kept = old_volumes
        .and_then(|volumes| volumes.first().copied())
        .filter(|_| is_in_place(old, template));
    let pool = kept.map_or((template.rules().pool)(defaults.cluster), |(group, _)| group);
    let uuid = disk.uuid;
    let index = disk.index;
    let instance = &old.name;
    let request = DiskRequest {
        size: disk.size,
        ext_params: op.ext_params.clone(),
        ..DiskRequest::default()
    };
    check_disk(template, index as usize, &request)?;
    let ext_params = &op.ext_params;
    let directory = op.file_storage_dir.as_deref();
    let new = NewDisk { uuid, index, instance, pool, directory, ext_params, defaults };
    let mut location = (template.rules().locate)(&new);
    if let Some((_, name)) = kept {
        location.rename_data_volume(name);
    }
    Ok(location)
}

/// Returns the source volumes of the new disks. For an in-place conversion, a replica's source is
/// its whole data volume.
fn source_volumes(old: &Instance, new: DiskTemplate) -> Vec<Volume> {
    let source =
        |volume: Volume| volume.data_volume().filter(|_| is_in_place(old, new)).unwrap_or(volume);
    old.volumes(old.primary).into_iter().map(source).collect()
}

/// Returns the nodes on which new volumes are created.
fn allocation_nodes(old: &Instance, new: &Instance) -> impl Iterator<Item = NodeUuid> + use<> {
    new.nodes().skip(usize::from(is_in_place(old, new.disk_template)))
}

pub(super) fn queries(
    op: &InstanceSetParams,
    state: &ClusterState,
) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    let Some(new) = converted_instance(op, state)? else { return Ok(Vec::new()) };
    let old = guest::find(state, &op.instance_name)?;
    let primary = guest::primary(state, old)?.uuid;
    let sizes = source_volumes(old, new.disk_template)
        .into_iter()
        .map(|volume| (primary, TypedQuery::disk_capacity(volume).into()));
    let sizes =
        sizes.chain(disk_sizes::queries(old).into_iter().filter(|_| old.secondary.is_some()));
    let space = RequiredSpace::for_disks(&new.disks);
    let space_queries = allocation_nodes(old, &new).flat_map(|node| space.queries(node));
    Ok(guest::other_node_queries(state, old)
        .chain(sizes)
        .chain(space_queries)
        .chain(replica_checks::queries(state, old))
        .collect())
}

pub(super) fn plan_change(
    op: &InstanceSetParams,
    state: &ClusterState,
    facts: &Facts,
    plan: &mut Plan,
) -> Result<(), Fault> {
    let Some(mut new) = converted_instance(op, state)? else { return Ok(()) };
    plan.switches_disks = is_live(plan, new.disk_template);
    if plan.switches_disks {
        guest::check_not_running_elsewhere(state, facts, &plan.old, None)?;
        let hvparams = guest::cluster(state)?.hvparams_of(&plan.old);
        if matches!(hvparams, HvParams::Kvm(params) if params.tpm) {
            return Err(wrong_state(format!("disk_template: {}", MigrationBlocker::TpmState)));
        }
    } else {
        guest::check_stopped(state, facts, &plan.old, "change its disk template")?;
    }
    check_finished(&plan.old)?;
    if let Some(secondary) = guest::online_secondary(state, &plan.old) {
        for disk in &plan.old.disks {
            replica_checks::check_expendable(state, facts, &plan.old, disk, secondary.uuid)?;
        }
    }
    // LVM rounds up, and the guest may have used all that it was given.
    for (disk, volume) in new.disks.iter_mut().zip(source_volumes(&plan.old, new.disk_template)) {
        disk.size = size_of_copy(facts, &plan.node, volume)?;
    }
    let space = RequiredSpace::for_instance(&new);
    for node in allocation_nodes(&plan.old, &new).filter_map(|node| state.nodes.get(&node)) {
        space.check(facts, node)?;
    }
    if is_in_place(&plan.old, new.disk_template) {
        links::assign_links(state, facts, &mut new)?;
        plan_in_place(
            state,
            &disk_sizes::with_actual_sizes(facts, &plan.node, &plan.old)?,
            &new,
            plan,
        );
    } else {
        guest::secondary(state, &plan.old)?;
        for disk in &mut new.disks {
            disk.origin = Some(disk.stable_id());
            disk.uuid = DiskUuid(guest::derive_uuid(facts, "disk", disk.index));
            disk.location = choose_location(op, state, &plan.old, disk, new.disk_template)?;
        }
        links::assign_links(state, facts, &mut new)?;
        plan_copy(&new, plan);
    }
    if new.disk_template.has_snapshots() {
        plan.new.snapshots = copy::plan(&plan.old, &new)?;
        plan.snapshot_sync = SnapshotSync::plan(state, &new);
    }
    plan.report_change("disk_template", new.disk_template);
    plan.new = Instance { disks: new.disks, ..plan.new.clone() };
    plan.new.disk_template = new.disk_template;
    plan.new.secondary = new.secondary;
    Ok(())
}

/// Returns the steps that verify that the primary replicas are current. The secondary replicas are
/// connected first, because a primary replica cannot tell on its own.
fn verify_source_steps(old: &Instance, secondary: Option<NodeUuid>) -> Vec<Step> {
    let connects =
        secondary.map(|node| Replicas::for_node(old, node).change_steps(&ReplicaChange::Connect));
    let checks = Replicas::for_node(old, old.primary).change_steps(&ReplicaChange::Verify);
    connects.into_iter().flatten().map(Step::may_fail).chain(checks).collect()
}

/// Plans an in-place conversion. `measured` has the disk sizes that the guest has seen.
fn plan_in_place(state: &ClusterState, measured: &Instance, new: &Instance, plan: &mut Plan) {
    let old = &plan.old;
    let old_secondary = guest::online_secondary(state, old).map(|node| node.uuid);
    plan.steps_before.extend(verify_source_steps(old, old_secondary));
    // This fails while a disk is mounted.
    plan.steps_before.extend(activation_steps(old, old.primary, false));
    if let Some(secondary) = new.secondary {
        let adopt = ReplicaChange::Adopt { owner: old.name.clone() };
        plan.steps_before.extend(Replicas::for_node(new, new.primary).change_steps(&adopt));
        plan.steps_before
            .extend(new.disks.iter().map(|disk| create_replica_step(new, secondary, disk)));
        return;
    }
    // The guest can now read the padding that DRBD hid from it.
    for (disk, volume) in measured.disks.iter().zip(new.volumes(new.primary)).filter(|_| plan.wipes)
    {
        plan.steps_before.extend(wipe_chunks_steps(&volume, disk.size, new.primary));
    }
    if let Some(old_secondary) = old_secondary {
        let replicas = old.volumes(old_secondary).into_iter();
        plan.steps_after
            .extend(replicas.map(|disk| discard_step("the replica of disk", old_secondary, disk)));
    } else {
        plan.log_lines
            .push(format!(" - WARNING: The secondary node is offline, and {KEEPS_REPLICAS}"));
    }
    // This comes last, because its failure ends the job.
    plan.steps_after
        .extend(Replicas::for_node(old, old.primary).change_steps(&ReplicaChange::Release));
}

fn plan_copy(new: &Instance, plan: &mut Plan) {
    let old = &plan.old;
    let node = plan.old.primary;

    if plan.switches_disks {
        return;
    }
    plan.steps_before.extend(verify_source_steps(old, old.secondary));
    plan.steps_before
        .extend(activation_steps(old, node, false).into_iter().filter(|_| old.secondary.is_none()));
    if new.disk_template.rules().kind == DiskKind::Fake {
        return;
    }
    for (from, disk) in old.volumes(node).into_iter().zip(new.volumes(node)) {
        let index = disk.index;
        let template = new.disk_template;

        let copy = Step::new(
            format!("copy disk {index}"),
            StepAction::call(node, DiskCopy { disk, from }),
        );
        plan.copies
            .push(copy.with_message(format!("* copying disk {index} to template {template}")));
    }
}

/// Returns the steps that fill the new disks. A running guest's present content follows later.
pub(super) fn copy_steps(plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
    if !plan.copies_snapshots() {
        return plan.copies.clone();
    }
    let Plan { old, new, node, .. } = plan;
    let snapshots = SnapshotCopy { old, new, route: &CopyRoute::within(node) };
    let mut steps = snapshots.steps(done);
    if new.disk_template.features().snapshots_are_volumes {
        // The snapshots have not passed through the new disks.
        steps.extend(plan.copies.iter().cloned());
    } else if !plan.switches_disks {
        let pairs = old.disks.iter().zip(&new.disks);
        let copies = pairs.flat_map(|(from, to)| snapshots.present_steps(from, to, done));
        steps.extend(Replicas::for_node(old, old.primary).wrap_in_promotion(copies.collect()));
    }
    steps
}
