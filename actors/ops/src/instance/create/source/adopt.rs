//! Takes over existing volumes with their content.

use gantry_engine::state::ClusterState;
use gantry_model::config::{Cluster, Disk, DiskLocation, Instance, Node, Volume};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::opcodes::{DiskRequest, InstanceCreate};
use gantry_model::rpc::calls::DiskRename;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::units::MiB;
use uuid::Uuid;

use crate::instance::create::disks::{no_pool_error, pool};
use crate::require_answer;
use crate::steps::guest;

/// Describes the volume that `disk` adopts, with placeholder IDs and size, for a query to the node.
fn volume_to_adopt(
    op: &InstanceCreate,
    cluster: &Cluster,
    index: u32,
    disk: &DiskRequest,
) -> Option<Volume> {
    let name = disk.adopt.clone()?;
    Some(Volume {
        uuid: DiskUuid(Uuid::nil()),
        instance: InstanceUuid(Uuid::nil()),
        index,
        size: MiB(1),
        mode: disk.mode,
        replica: None,
        firmware: None,
        location: DiskLocation::from_adopted(op.disk_template, pool(op, cluster, disk), name),
    })
}

fn volumes_to_adopt(op: &InstanceCreate, cluster: &Cluster) -> Vec<Volume> {
    let disks = (0..).zip(&op.disks);
    disks.filter_map(|(index, disk)| volume_to_adopt(op, cluster, index, disk)).collect()
}

pub(super) fn queries(op: &InstanceCreate, cluster: &Cluster) -> Vec<FactQuery> {
    let volumes = volumes_to_adopt(op, cluster).into_iter();
    volumes.map(|volume| TypedQuery::disk_capacity(volume).into()).collect()
}

/// Checks the volumes to adopt and sets the sizes of `disks` from them. Returns their locations.
pub(super) fn plan(
    op: &InstanceCreate,
    state: &ClusterState,
    node: &Node,
    facts: &Facts,
    disks: &mut [Disk],
) -> Result<Vec<DiskLocation>, Fault> {
    let adopted = volumes_to_adopt(op, guest::cluster(state)?);
    for (disk, volume) in disks.iter_mut().zip(&adopted) {
        if volume.location.pool().is_empty() {
            return Err(no_pool_error(op.disk_template));
        }
        let is_shared = op.disk_template.is_reachable_everywhere();
        let is_here =
            |instance: &Instance| is_shared || instance.nodes().any(|uuid| uuid == node.uuid);
        let mut instances = state.instances.values().filter(|instance| is_here(instance));
        let lv_names = volume.location.logical_volumes();
        let uses_volume = |disk: &Disk| {
            disk.location == volume.location
                || disk.location.logical_volumes().iter().any(|name| lv_names.contains(name))
        };
        if let Some(owner) = instances.find(|instance| instance.disks.iter().any(uses_volume)) {
            let text = format!("{} is a disk of instance {}", volume.location, owner.name);
            return Err(Fault::new(FaultCode::AlreadyExists, text));
        }
        check_not_a_copy(state, node, &volume.location)?;
        let mut detached = state
            .detached
            .values()
            .filter(|detached| is_shared || detached.nodes.contains(&node.uuid));
        if let Some(detached) = detached.find(|detached| uses_volume(&detached.disk)) {
            let text = format!(
                "{} is a detached disk; `gnt-instance modify --disk attach:uuid={}` adds it to an \
                 instance",
                volume.location, detached.disk.uuid
            );
            return Err(Fault::new(FaultCode::AlreadyExists, text));
        }
        let status = require_answer(facts, node, &TypedQuery::disk_capacity(volume.clone()))?;
        if status.in_use {
            let text = format!(
                "{} on node {} is in use; unmount it or stop what uses it",
                volume.location, node.name
            );
            return Err(Fault::new(FaultCode::WrongState, text));
        }
        if !op.disk_template.is_allocated() {
            disk.location = volume.location.clone();
        }
        disk.size = status.size.ok_or_else(|| {
            let text = format!("there is no {} on node {}", volume.location, node.name);
            Fault::new(FaultCode::WrongInput, text)
        })?;
    }
    Ok(adopted.into_iter().map(|disk| disk.location).collect())
}

/// Refuses a volume that holds a snapshot or a replica of an instance.
fn check_not_a_copy(state: &ClusterState, node: &Node, volume: &DiskLocation) -> Result<(), Fault> {
    let lv_names = volume.logical_volumes();
    for instance in state.instances.values() {
        let is_snapshot = instance.volumes(node.uuid).iter().any(|disk| {
            let prefix = disk.snapshot_volume_name("");
            lv_names.iter().any(|(_, name)| name.starts_with(&prefix))
        });
        let replica = instance.async_replica.iter().filter(|replica| replica.node == node.uuid);
        let is_replica = replica
            .flat_map(|replica| &replica.disks)
            .any(|copy| copy.location.logical_volumes().iter().any(|name| lv_names.contains(name)));
        if is_snapshot || is_replica {
            let text = format!(
                "{volume} is a snapshot or a replica of instance {}; `gnt-instance clone` makes a \
                 copy",
                instance.name
            );
            return Err(Fault::new(FaultCode::AlreadyExists, text));
        }
    }
    Ok(())
}

/// Returns the step that adopts an existing volume. Its undo restores the volume's old name.
pub(super) fn step(instance: &Instance, node: &Node, disk: &Disk, from: &DiskLocation) -> Step {
    let disk = instance.volume(disk, node.uuid);
    let owner = Some(instance.name.clone());
    let adopt = DiskRename { disk: disk.clone(), from: from.clone(), owner };
    let before = Volume { location: from.clone(), ..disk.clone() };
    let release = DiskRename { disk: before, from: disk.location.clone(), owner: None };
    Step::new(format!("adopt disk {}", disk.index), StepAction::call(node.uuid, adopt))
        .undone_by(StepAction::call(node.uuid, release))
}
