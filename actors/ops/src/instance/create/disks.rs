//! The disks of a new instance: their pools, the free space checks, and the adoption of existing
//! volumes.

use std::collections::{BTreeMap, BTreeSet};

use gantry_engine::state::ClusterState;
use gantry_model::config::disks::{DiskKind, NewDisk, PROVIDER};
use gantry_model::config::{
    Cluster, Defaults, Disk, DiskLocation, DiskTemplate, Instance, Node, Volume,
};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::names::{DEVICE_NAME_EXPECTED, is_device_name};
use gantry_model::opcodes::{DiskRequest, InstanceCreate};
use gantry_model::params::is_normalized_abs_path;
use gantry_model::rpc::calls::{DiskCreate, DiskRemove, DiskRename};
use gantry_model::rpc::facts::{Fact, FactQuery, Facts, TypedQuery};
use gantry_model::units::MiB;
use uuid::Uuid;

use super::{DISK_SIZE_MAX, DISKS_MAX};
use crate::steps::{guest, links};
use crate::{require_answer, wrong_input};

/// Checks the opcode's disk arguments without looking at the cluster state.
pub(super) fn check_arguments(op: &InstanceCreate) -> Result<(), Fault> {
    let refuse = |text: String| Err(Fault::new(FaultCode::WrongInput, text));
    match (op.disk_template, op.disks.len()) {
        (DiskTemplate::Diskless, 0) => {}
        (DiskTemplate::Diskless, _) => return refuse("a diskless instance takes no disks".into()),
        (template, 0) => return refuse(format!("template {template} needs a disk")),
        (_, n_disks) if n_disks > DISKS_MAX => {
            return refuse(format!("{n_disks} disks, at most {DISKS_MAX}"));
        }
        _ => {}
    }
    for (idx, disk) in op.disks.iter().enumerate() {
        check_disk(op.disk_template, idx, disk)?;
    }
    check_adoption(op)?;
    check_directory(op.disk_template, op.file_storage_dir.as_deref())
}

/// Checks the request for one new disk.
pub(crate) fn check_disk(
    template: DiskTemplate,
    index: usize,
    disk: &DiskRequest,
) -> Result<(), Fault> {
    if disk.adopt.is_none() {
        check_disk_size(index, disk.size)?;
    }
    if disk.name.as_ref().is_some_and(|name| !is_device_name(name)) {
        return Err(wrong_input(format!("disk {index}: its name is not {DEVICE_NAME_EXPECTED}")));
    }
    template.check_options(disk).map_err(|error| wrong_input(format!("disk {index}: {error}")))
}

/// Checks a disk's size. The limits are the same for every template.
pub(crate) fn check_disk_size(index: usize, size: MiB) -> Result<(), Fault> {
    if size.0 == 0 || size > DISK_SIZE_MAX {
        let text = format!("disk {index}: size {size} is not between 1 and {DISK_SIZE_MAX}");
        return Err(wrong_input(text));
    }
    Ok(())
}

/// As in Ganeti, either all disks are adopted or none, and adoption needs a named node.
fn check_adoption(op: &InstanceCreate) -> Result<(), Fault> {
    let n_adopted = op.disks.iter().filter(|disk| disk.adopt.is_some()).count();
    let volumes: BTreeSet<_> = op.disks.iter().map(|disk| (&disk.vg, &disk.adopt)).collect();
    let text = if n_adopted == 0 {
        return Ok(());
    } else if n_adopted < op.disks.len() {
        "either all disks are adopted or none"
    } else if volumes.len() < n_adopted {
        "a volume can only be adopted as one disk"
    } else if op.pnode.is_none() {
        "name the node that has the volumes to adopt"
    } else {
        return Ok(());
    };
    Err(Fault::new(FaultCode::WrongInput, text))
}

/// Whether the instance takes over volumes with their content.
pub(super) fn is_adoption(op: &InstanceCreate) -> bool {
    op.disks.iter().any(|disk| disk.adopt.is_some())
}

/// Checks that `file_storage_dir` stays below the cluster's directory, as in Ganeti.
pub(crate) fn check_directory(
    template: DiskTemplate,
    directory: Option<&str>,
) -> Result<(), Fault> {
    let Some(directory) = directory else { return Ok(()) };
    let refuse = |text: String| Err(Fault::new(FaultCode::WrongInput, text));
    if !template.is_file_based() {
        return refuse(format!("template {template} has no file storage directory"));
    }
    if !is_normalized_abs_path(&format!("/{directory}")) || directory.chars().any(char::is_control)
    {
        let text = format!(
            "file storage directory {directory:?} must be a path below the cluster's directory, \
             without . and .."
        );
        return refuse(text);
    }
    Ok(())
}

fn pool<'a>(op: &InstanceCreate, cluster: &'a Cluster, disk: &'a DiskRequest) -> &'a str {
    match disk.vg.as_ref().or(disk.ext_params.get(PROVIDER)) {
        Some(named) => named,
        None => (op.disk_template.rules().pool)(cluster),
    }
}

/// Returns the space that the disks need in each pool. Adopted disks and disks that exist only as
/// records need none.
fn needed_space<'a>(op: &'a InstanceCreate, cluster: &'a Cluster) -> BTreeMap<&'a str, MiB> {
    let mut needed = BTreeMap::new();
    if op.disk_template.rules().kind == DiskKind::Fake || is_adoption(op) {
        return needed;
    }
    for disk in &op.disks {
        needed.entry(pool(op, cluster, disk)).or_insert(MiB(0)).0 += disk.size.0;
    }
    needed
}

fn free_space_query(op: &InstanceCreate, pool: &str, size: MiB) -> TypedQuery<MiB> {
    TypedQuery::free_space_for(op.disk_template, pool, size)
}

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

/// Returns the queries about free space and about the volumes to adopt.
pub(super) fn queries(op: &InstanceCreate, cluster: &Cluster) -> Vec<FactQuery> {
    let space_queries = needed_space(op, cluster)
        .into_iter()
        .map(|(pool, size)| free_space_query(op, pool, size).into());
    let adopted = volumes_to_adopt(op, cluster).into_iter();
    space_queries.chain(adopted.map(|disk| TypedQuery::disk_capacity(disk).into())).collect()
}

/// Describes the shortage if `answer` reports too little free space for the disks.
pub(super) fn describe_shortage(
    op: &InstanceCreate,
    cluster: &Cluster,
    query: &FactQuery,
    answer: &Fact,
) -> Option<String> {
    let (FactQuery::FreeSpace { pool, .. }, Fact::FreeSpace { free }) = (query, answer) else {
        return None;
    };
    let needed = needed_space(op, cluster).get(pool.as_str()).copied().unwrap_or_default();
    (*free < needed).then(|| format!("{free} free for disks"))
}

fn no_pool_error(template: DiskTemplate) -> Fault {
    let what = if template.is_file_based() { "directory" } else { "volume group" };
    let text = format!("the cluster has no {what} for template {template}");
    Fault::new(FaultCode::WrongState, text)
}

/// Checks that the node's pools have enough free space for the disks.
pub(super) fn check_free_space(
    op: &InstanceCreate,
    cluster: &Cluster,
    node: &Node,
    facts: &Facts,
) -> Result<(), Fault> {
    for (pool, needed) in needed_space(op, cluster) {
        if pool.is_empty() {
            return Err(no_pool_error(op.disk_template));
        }
        let free = require_answer(facts, node, &free_space_query(op, pool, needed))?;
        if *free < needed {
            return Err(links::no_space_error(op.disk_template, pool, &node.name, needed, *free));
        }
    }
    Ok(())
}

/// Builds the disks as they will be stored in the configuration.
pub(super) fn new_disks(
    op: &InstanceCreate,
    defaults: Defaults<'_>,
    instance: InstanceUuid,
    facts: &Facts,
) -> Vec<Disk> {
    let disk = |(index, request): (u32, &DiskRequest)| {
        let uuid = DiskUuid(guest::derive_uuid(facts, "disk", index));
        let location = (op.disk_template.rules().locate)(&NewDisk {
            uuid,
            index,
            instance: &op.instance_name,
            pool: pool(op, defaults.cluster, request),
            directory: op.file_storage_dir.as_deref(),
            ext_params: &request.ext_params,
            defaults,
        });
        let location = location.with_disk_options(request.metavg.as_ref(), request.spindles);
        let size = request.size;
        let mode = request.mode;
        let name = request.name.clone();
        Disk {
            uuid,
            instance,
            index,
            size,
            mode,
            name,
            location,
            growth: None,
            damage: None,
            origin: None,
        }
    };
    (0..).zip(&op.disks).map(disk).collect()
}

/// Checks the volumes to adopt and sets the sizes of `disks` from them. Returns their locations.
pub(super) fn find_adopted(
    op: &InstanceCreate,
    state: &ClusterState,
    cluster: &Cluster,
    node: &Node,
    facts: &Facts,
    disks: &mut [Disk],
) -> Result<Vec<DiskLocation>, Fault> {
    let adopted = volumes_to_adopt(op, cluster);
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

/// Returns the step that creates a disk on a node.
pub(crate) fn create_disk_step(instance: &Instance, node: &Node, disk: &Disk) -> Step {
    let disk = instance.volume(disk, node.uuid);
    let create = DiskCreate { disk: disk.clone(), owner: instance.name.clone() };
    Step::new(format!("create disk {}", disk.index), StepAction::call(node.uuid, create))
        .undone_by(StepAction::call(node.uuid, DiskRemove { disk, undoes_creation: true }))
}

/// Returns the step that adopts an existing volume. Its undo restores the volume's old name.
pub(super) fn adopt_disk_step(
    instance: &Instance,
    node: &Node,
    disk: &Disk,
    from: &DiskLocation,
) -> Step {
    // A device keeps its name, and creating it only checks that it exists.
    if !disk.template().is_allocated() {
        return create_disk_step(instance, node, disk);
    }
    let disk = instance.volume(disk, node.uuid);
    let owner = Some(instance.name.clone());
    let adopt = DiskRename { disk: disk.clone(), from: from.clone(), owner };
    let before = Volume { location: from.clone(), ..disk.clone() };
    let release = DiskRename { disk: before, from: disk.location.clone(), owner: None };
    Step::new(format!("adopt disk {}", disk.index), StepAction::call(node.uuid, adopt))
        .undone_by(StepAction::call(node.uuid, release))
}

#[cfg(test)]
mod tests;
