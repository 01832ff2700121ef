//! The disk for UEFI's variables, which a new instance gets automatically.

use gantry_engine::state::ClusterState;
use gantry_model::objects::{Cluster, DiskMode, FIRMWARE_DISK, FIRMWARE_DISK_SIZE};
use gantry_model::opcodes::{DiskRequest, InstanceCreate, OpCode};

use super::guest;

/// Adds it to the creations in an opcode, before anything counts their disks.
pub(crate) fn add_disk(op: &mut OpCode, state: &ClusterState) {
    let Some(cluster) = &state.cluster else { return };
    match op {
        OpCode::InstanceCreate(op) => add_to(op, cluster),
        OpCode::InstanceMultiAlloc(op) => {
            op.instances.iter_mut().for_each(|op| add_to(op, cluster));
        }
        _ => {}
    }
}

/// What is wrong with the opcode is left to its own checks.
fn add_to(op: &mut InstanceCreate, cluster: &Cluster) {
    let kind = op.hypervisor.or_else(|| cluster.enabled_hypervisors.first().copied());
    let Some(own) = kind.and_then(|kind| op.hvparams.of(kind).ok()) else { return };
    let Some(first) = op.disks.first().filter(|disk| disk.adopt.is_none()) else { return };
    if guest::has_uefi(&own.over(&cluster.hvparams))
        && !op.disks.iter().any(DiskRequest::is_firmware)
    {
        let (size, name) = (FIRMWARE_DISK_SIZE, Some(FIRMWARE_DISK.to_owned()));
        let spindles = first.spindles.map(|_| 1);
        op.disks.push(DiskRequest { size, name, spindles, mode: DiskMode::Rw, ..first.clone() });
    }
}
