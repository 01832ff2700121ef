//! The actual sizes of disks.
//!
//! A storage backend may round a disk up, and a script may enlarge one. The guest then uses all of
//! the space.

use gantry_model::config::{Disk, Instance, Node, Volume};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::StepRecord;
use gantry_model::rpc::calls::TargetContent;
use gantry_model::rpc::calls::{Allocation, DiskCreate, DiskGrow};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::units::MiB;

use crate::{require_answer, wrong_state};

/// The queries for the size of each disk on the primary node.
pub(crate) fn queries(instance: &Instance) -> Vec<(NodeUuid, FactQuery)> {
    let volumes = instance.volumes(instance.primary).into_iter();
    volumes.map(|volume| (instance.primary, TypedQuery::disk_capacity(volume).into())).collect()
}

/// The size that a copy of a volume needs.
pub(crate) fn size_of_copy(facts: &Facts, node: &Node, volume: Volume) -> Result<MiB, Fault> {
    let missing = wrong_state(format!("disk {} does not exist on its node", volume.index));
    require_answer(facts, node, &TypedQuery::disk_capacity(volume))?
        .size_rounded_up()
        .ok_or(missing)
}

/// The instance with the sizes that copies of its disks need.
pub(crate) fn with_actual_sizes(
    facts: &Facts,
    node: &Node,
    instance: &Instance,
) -> Result<Instance, Fault> {
    let mut measured = instance.clone();
    for (disk, volume) in measured.disks.iter_mut().zip(instance.volumes(node.uuid)) {
        disk.size = size_of_copy(facts, node, volume)?;
    }
    Ok(measured)
}

/// The answers of the finished steps that created or grew a replica of the disk.
fn allocations(disk: &Disk, done: &[StepRecord]) -> Vec<Option<Allocation>> {
    let allocation = |record: &StepRecord| {
        let created =
            record.call::<DiskCreate>().map(|call| (&call.disk, record.answer::<DiskCreate>()));
        let grown = record.call::<DiskGrow>().map(|call| (&call.disk, record.answer::<DiskGrow>()));
        let (volume, answer) = created.or(grown)?;
        (volume.uuid == disk.uuid).then(|| answer.copied())
    };
    done.iter().filter_map(allocation).collect()
}

/// Whether every storage backend that allocated space for the disk reported that it reads as zeros.
pub(crate) fn reads_as_zeros(disk: &Disk, done: &[StepRecord]) -> bool {
    let answers = allocations(disk, done);
    !answers.is_empty()
        && answers.iter().all(|answer| answer.is_some_and(|allocation| allocation.reads_as_zeros))
}

/// What a disk holds after the job has created it.
pub(crate) fn initial_content(disk: &Disk, done: &[StepRecord]) -> TargetContent {
    if reads_as_zeros(disk, done) { TargetContent::Zeros } else { TargetContent::Unknown }
}

/// The disk with the size that its storage has given it.
pub(crate) fn allocated_disk(disk: &Disk, done: &[StepRecord]) -> Disk {
    let sizes = allocations(disk, done).into_iter().flatten().map(|allocation| allocation.size);
    Disk { size: sizes.min().unwrap_or_default().max(disk.size), ..disk.clone() }
}

/// The instance with the allocated sizes of all disks. Only steps after the allocation may use it.
pub(crate) fn with_allocated_sizes(instance: &Instance, done: &[StepRecord]) -> Instance {
    let disks = instance.disks.iter().map(|disk| allocated_disk(disk, done)).collect();
    Instance { disks, ..instance.clone() }
}
