//! The disks of a new instance: their arguments, their pools and the checks of free space.

use std::collections::{BTreeMap, BTreeSet};

use gantry_engine::state::ClusterState;
use gantry_model::config::disks::{DiskKind, NewDisk, PROVIDER, StoragePool};
use gantry_model::config::{Cluster, Defaults, Disk, DiskTemplate, Instance, Node};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::names::{DEVICE_NAME_EXPECTED, is_device_name};
use gantry_model::opcodes::{DiskRequest, InstanceCreate};
use gantry_model::params::is_normalized_abs_path;
use gantry_model::rpc::calls::{DiskCreate, DiskRemove};
use gantry_model::rpc::facts::{Fact, FactQuery, Facts, TypedQuery};
use gantry_model::units::MiB;

use super::{DISK_SIZE_MAX, DISKS_MAX};
use crate::steps::pools;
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

/// The volume group or provider that the user has named for a disk.
fn chosen_pool(disk: &DiskRequest) -> Option<&str> {
    disk.vg.as_ref().or(disk.ext_params.get(PROVIDER)).map(String::as_str)
}

pub(super) fn pool<'a>(
    op: &InstanceCreate,
    cluster: &'a Cluster,
    disk: &'a DiskRequest,
) -> &'a str {
    chosen_pool(disk).unwrap_or_else(|| (op.disk_template.rules().pool)(cluster))
}

/// Returns the space that the disks need in each pool. Adopted disks and disks that exist only as
/// records need none.
fn needed_space(op: &InstanceCreate, defaults: Defaults<'_>) -> BTreeMap<StoragePool, MiB> {
    let mut needed = BTreeMap::new();
    if op.disk_template.rules().kind == DiskKind::Fake || is_adoption(op) {
        return needed;
    }
    for disk in &op.disks {
        let pool = StoragePool::for_new_disks(op.disk_template, chosen_pool(disk), defaults);
        needed.entry(pool).or_insert(MiB(0)).0 += disk.size.0;
    }
    needed
}

/// Returns the queries about free space for a node with these defaults.
pub(super) fn queries(op: &InstanceCreate, defaults: Defaults<'_>) -> Vec<FactQuery> {
    let needed = needed_space(op, defaults).into_iter();
    needed.map(|(pool, size)| TypedQuery::free_space_for(&pool, size).into()).collect()
}

/// Describes the shortage if `answer` reports too little free space for the disks.
pub(super) fn describe_shortage(query: &FactQuery, answer: &Fact) -> Option<String> {
    let (FactQuery::FreeSpace { enough: Some(needed), .. }, Fact::FreeSpace { free }) =
        (query, answer)
    else {
        return None;
    };
    (free < needed).then(|| format!("{} free for disks", free.in_words()))
}

pub(super) fn no_pool_error(template: DiskTemplate) -> Fault {
    let what = if template.is_file_based() { "directory" } else { "volume group" };
    let text = format!("the cluster has no {what} for template {template}");
    Fault::new(FaultCode::WrongState, text)
}

/// Checks that the node's pools have enough free space for the disks.
pub(super) fn check_free_space(
    op: &InstanceCreate,
    state: &ClusterState,
    node: &Node,
    facts: &Facts,
) -> Result<(), Fault> {
    for (pool, needed) in needed_space(op, guest::defaults(state, node.uuid)?) {
        if pool.name().is_empty() {
            return Err(no_pool_error(op.disk_template));
        }
        let free = require_answer(facts, node, &TypedQuery::free_space_for(&pool, needed))?;
        if *free < needed {
            return Err(links::no_space_error(&pool, &node.name, needed, *free));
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
) -> Result<Vec<Disk>, Fault> {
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
        pools::check_outside_san(&location, defaults)?;
        let size = request.size;
        let mode = request.mode;
        let name = request.name.clone();
        Ok(Disk {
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
        })
    };
    (0..).zip(&op.disks).map(disk).collect()
}

/// Returns the step that creates a disk on a node.
pub(crate) fn create_disk_step(instance: &Instance, node: &Node, disk: &Disk) -> Step {
    let disk = instance.volume(disk, node.uuid);
    let create = DiskCreate { disk: disk.clone(), owner: instance.name.clone() };
    Step::new(format!("create disk {}", disk.index), StepAction::call(node.uuid, create))
        .undone_by(StepAction::call(node.uuid, DiskRemove { disk, undoes_creation: true }))
}

#[cfg(test)]
mod tests;
