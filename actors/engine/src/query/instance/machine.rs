//! Query fields for an instance's stored machine. They have values only for kvm, which uses it.

use gantry_model::config::Instance;
use gantry_model::config::machine::{DiskDevice, Machine};
use gantry_model::params::HypervisorKind;
use gantry_model::query::{Cell, FieldKind};

use super::super::column::{Column, column, list, text};
use crate::state::ClusterState;

/// The instance's machine, if its hypervisor uses one.
pub(super) fn machine(state: &ClusterState, instance: &Instance) -> Option<Machine> {
    let cluster =
        state.cluster.as_ref().filter(|_| instance.hypervisor() == HypervisorKind::Kvm)?;
    Some(instance.placed_machine(&cluster.hvparams_of(instance)))
}

fn with_machine(
    state: &ClusterState,
    instance: &Instance,
    value: impl FnOnce(Machine) -> Cell,
) -> Cell {
    machine(state, instance).map_or(Cell::Unavailable, value)
}

/// Lists one value for each disk. Firmware disks have none, because the guest does not see them.
fn list_disks(
    state: &ClusterState,
    instance: &Instance,
    value: fn(&DiskDevice) -> Option<String>,
) -> Cell {
    with_machine(state, instance, |machine| {
        list(instance.disks.iter().map(|disk| {
            let device = machine.devices.disks.get(&disk.stable_id());
            device.filter(|_| !disk.is_firmware()).and_then(value)
        }))
    })
}

pub(super) const COLUMNS: &[Column<Instance>] = &[
    column!(
        "machine.uuid",
        "MachineUUID",
        Text,
        "UUID that the guest sees",
        |state, _, instance| with_machine(state, instance, |machine| {
            text(machine.identity.effective_uuid(instance.uuid).to_string())
        })
    ),
    column!(
        "machine.cloud_init_id",
        "CloudInitID",
        Text,
        "Instance ID that cloud-init sees",
        |state, _, instance| with_machine(state, instance, |machine| {
            text(machine.identity.effective_cloud_init_id(instance.uuid).to_string())
        })
    ),
    column!(
        "machine.generation",
        "GenerationID",
        Text,
        "VM generation ID",
        |state, _, instance| with_machine(state, instance, |machine| {
            machine.identity.generation.map_or(Cell::Unavailable, |id| text(id.to_string()))
        })
    ),
    column!(
        "disk.serials",
        "Disk_serials",
        Other,
        "Serial number of each disk in the guest",
        |state, _, instance| {
            list_disks(state, instance, |disk| disk.serial.as_ref().map(ToString::to_string))
        }
    ),
    column!(
        "disk.slots",
        "Disk_slots",
        Other,
        "Bus address of each disk in the guest",
        |state, _, instance| list_disks(state, instance, |disk| Some(disk.describe_address()))
    ),
    column!(
        "nic.slots",
        "NIC_slots",
        Other,
        "Bus address of each network interface in the guest",
        |state, _, instance| with_machine(state, instance, |machine| {
            let devices = instance.nics.iter().map(|nic| machine.devices.nics.get(&nic.uuid));
            list(devices.map(|device| device.map(|device| device.attachment.to_string())))
        })
    ),
];
