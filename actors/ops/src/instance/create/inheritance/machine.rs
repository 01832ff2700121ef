//! Writes an instance's machine into the `config.ini` of an export or backup, and reads it back.

use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::config::exports::section::{EXPORT, HYPERVISOR, INSTANCE, MACHINE};
use gantry_model::config::exports::{ExportConfig, ORIGINAL_NAME_KEY};
use gantry_model::config::machine::{
    Attachment, Board, Controller, Devices, DiskDevice, Identity, NicDevice, PciAddress,
};
use gantry_model::config::metadata::NIC_PREFIX;
use gantry_model::config::{DISKS_MAX, NICS_MAX};
use gantry_model::errors::Fault;
use gantry_model::opcodes::{CreateMode, InstanceCreate, NicRequest};
use gantry_model::params::{DiskType, HvParams};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;

use crate::steps::exports::ini::CompletedImport;
use crate::wrong_input;

/// Ganeti's default for `kvm_pci_reservations`.
const GANETI_FIRST_SLOT: u8 = 12;

/// The slots of the SCSI controller and the balloon in a Ganeti guest with SCSI disks.
const GANETI_SCSI_SLOTS: [(Controller, PciAddress); 2] =
    [(Controller::Scsi, PciAddress::Slot(3)), (Controller::Balloon, PciAddress::Slot(4))];

/// Adds the machine of an instance, whose effective parameters are `hvparams`.
pub(crate) fn add_machine(config: &mut ExportConfig, instance: &Instance, hvparams: &HvParams) {
    let machine = instance.placed_machine(hvparams);
    config.set(MACHINE, "uuid", machine.identity.effective_uuid(instance.uuid));
    config.set(MACHINE, "cloud_init_id", machine.identity.effective_cloud_init_id(instance.uuid));
    config.set(MACHINE, "board", json!(machine.board));
    for (index, disk) in instance.disks.iter().enumerate() {
        if let Some(device) = machine.devices.disks.get(&disk.stable_id()) {
            config.set(MACHINE, format!("disk{index}"), json!(device));
        }
    }
    for (index, nic) in instance.nics.iter().enumerate() {
        if let Some(device) = machine.devices.nics.get(&nic.uuid) {
            config.set(MACHINE, format!("nic{index}"), json!(device));
        }
    }
}

fn invalid_key(key: &str, problem: impl std::fmt::Display) -> Fault {
    wrong_input(format!("config.ini of the export: {key} in [{MACHINE}] is not valid: {problem}"))
}

fn read_json<T: DeserializeOwned>(config: &ExportConfig, key: &str) -> Result<Option<T>, Fault> {
    let parse = |text| serde_json::from_str(text).map_err(|error| invalid_key(key, error));
    config.get(MACHINE, key).map(parse).transpose()
}

fn read_uuid(config: &ExportConfig, key: &str) -> Result<Option<Uuid>, Fault> {
    let parse = |text| Uuid::parse_str(text).map_err(|error| invalid_key(key, error));
    config.get(MACHINE, key).map(parse).transpose()
}

/// Reads the identity of the exported machine, without a generation id. `None` if it has none.
pub(crate) fn read_identity(config: &ExportConfig) -> Result<Option<Identity>, Fault> {
    let Some(uuid) = read_uuid(config, "uuid")? else { return Ok(None) };
    let cloud_init_id = read_uuid(config, "cloud_init_id")?.filter(|id| *id != uuid);
    Ok(Some(Identity { uuid: Some(uuid), cloud_init_id, generation: None }))
}

/// Returns the name of the exported machine. An OVF conversion may have renamed the export.
pub(crate) fn original_name<'a>(config: &'a ExportConfig, import: &'a CompletedImport) -> &'a str {
    config.get(MACHINE, ORIGINAL_NAME_KEY).unwrap_or(&import.old_name)
}

/// Whether Ganeti has exported a kvm guest here. A converted OVF package names no source node.
pub(crate) fn is_ganeti_kvm_guest(config: &ExportConfig) -> bool {
    config.get(EXPORT, "source").is_some()
        && config.get(INSTANCE, HYPERVISOR) == Some("kvm")
        && !config.sections.contains_key(MACHINE)
}

/// What a new instance takes over from the machine of an export.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ImportedMachine {
    /// `None` if the instance gets a new identity.
    identity: Option<Identity>,
    board: Option<Board>,
    /// `None` for a device that the export does not describe.
    disks: Vec<Option<DiskDevice>>,
    nics: Vec<Option<NicDevice>>,
    keeps_serials: bool,
}

impl ImportedMachine {
    /// Reads the machine of an export for the instance that `import` creates, and decides whether
    /// that is the same machine or a copy.
    pub(crate) fn read(
        state: &ClusterState,
        config: &ExportConfig,
        import: &CompletedImport,
    ) -> Result<Self, Fault> {
        let mut machine = if is_ganeti_kvm_guest(config) {
            Self::by_ganeti_rule(config)
        } else {
            Self::as_described(config)?
        };
        let exported = read_identity(config)?;
        if exported.is_none() && import.op.keep_identity == Some(true) {
            return Err(wrong_input("keep_identity: this export does not record an identity"));
        }
        machine.identity = exported.filter(|identity| {
            let is_same =
                || is_same_machine(state, &import.op, original_name(config, import), identity);
            import.op.keep_identity.unwrap_or_else(is_same)
        });
        machine.keeps_serials |= machine.identity.is_some();
        machine.follow_new_order(config, import);
        Ok(machine)
    }

    fn as_described(config: &ExportConfig) -> Result<Self, Fault> {
        let board: Option<Board> = read_json(config, "board")?;
        if let Some(board) = &board {
            board.validate().map_err(|error| invalid_key("board", error))?;
        }
        let mut machine = Self { board, ..Self::default() };
        for index in 0..DISKS_MAX {
            machine.disks.push(read_json(config, &format!("disk{index}"))?);
        }
        for index in 0..NICS_MAX {
            machine.nics.push(read_json(config, &format!("nic{index}"))?);
        }
        Ok(machine)
    }

    /// At each start, Ganeti gives consecutive slots to the virtio disks and then to the NICs.
    fn by_ganeti_rule(config: &ExportConfig) -> Self {
        let read = |section, key| config.get(section, key).and_then(|text| text.parse::<u8>().ok());
        let first_slot = read(HYPERVISOR, "kvm_pci_reservations").unwrap_or(GANETI_FIRST_SLOT);
        let n_disks = read(INSTANCE, "disk_count").unwrap_or(0);
        let disk_type = config.get(HYPERVISOR, "disk_type").and_then(DiskType::from_name);
        let disk_type = disk_type.unwrap_or(DiskType::Paravirtual);
        let is_virtio = disk_type == DiskType::Paravirtual;
        let is_ide = disk_type == DiskType::Ide;

        let mut slots = (first_slot..=u8::MAX).map(PciAddress::Slot);
        // IDE disks have QEMU's serial numbers, which the guest's links contain.
        let mut machine = Self { keeps_serials: is_ide, ..Self::default() };
        for position in 0..u32::from(n_disks) {
            let pci = if is_virtio { slots.next() } else { None };
            let attachment = Attachment { position, pci, boots: false };
            machine.disks.push(Some(DiskDevice { attachment, ..DiskDevice::default() }));
        }
        for (position, slot) in (0..).zip(slots.take(NICS_MAX)) {
            let attachment = Attachment { position, pci: Some(slot), boots: false };
            machine.nics.push(Some(NicDevice { attachment, ..NicDevice::default() }));
        }
        if !is_virtio && !is_ide {
            let controllers = GANETI_SCSI_SLOTS.into();
            machine.board = Some(Board { controllers, ..Board::default() });
        }
        machine
    }

    /// Reorders the devices from their indexes in the export to those in the new instance.
    fn follow_new_order(&mut self, config: &ExportConfig, import: &CompletedImport) {
        let exported_disks = std::mem::take(&mut self.disks);
        for dump in &import.dumps {
            let has_dump = |index: &usize| {
                dump.is_some()
                    && config.get(INSTANCE, &format!("disk{index}_dump")) == dump.as_deref()
            };
            let index = (0..exported_disks.len()).find(has_dump);
            self.disks.push(index.and_then(|index| exported_disks[index].clone()));
        }
        let keeps_communication = import.op.nics.iter().any(NicRequest::is_for_communication);
        for (index, device) in std::mem::take(&mut self.nics).into_iter().enumerate() {
            let value = |key: &str| config.get(INSTANCE, &format!("nic{index}_{key}"));
            let is_left_out = !keeps_communication
                && value("name").is_some_and(|name| name.starts_with(NIC_PREFIX));
            if value("mac").is_some() && !is_left_out {
                self.nics.push(device);
            }
        }
    }

    /// Forgets the address of an interface that the new instance does not get.
    pub(crate) fn remove_nic(&mut self, index: usize) {
        if index < self.nics.len() {
            self.nics.remove(index);
        }
    }

    /// Whether the instance gets the identity of the export.
    pub(crate) fn keeps_identity(&self) -> bool {
        self.identity.is_some()
    }

    /// Returns a line for the job log if another instance has the identity that this one keeps.
    pub(crate) fn duplicate_warning(&self, state: &ClusterState) -> Option<String> {
        let other = find_by_identity(state, self.identity.as_ref()?)?;
        Some(format!(
            " - WARNING: Instance {} has the same machine UUID, so software that relies on it may \
             confuse the two guests; --identity new avoids that",
            other.name
        ))
    }

    /// Changes the machine of the new instance, whose effective parameters are `hvparams`. It keeps
    /// its new generation id.
    pub(crate) fn apply(&self, instance: &mut Instance, hvparams: &HvParams) {
        let mut devices = Devices::default();
        for (disk, device) in instance.disks.iter().zip(&self.disks) {
            devices.disks.extend(device.clone().map(|device| (disk.stable_id(), device)));
        }
        for (nic, device) in instance.nics.iter().zip(&self.nics) {
            devices.nics.extend(device.map(|device| (nic.uuid, device)));
        }
        let follows_ganeti = instance.machine.board.follows_ganeti;
        if !self.keeps_serials && !follows_ganeti {
            devices.renew_serials();
        }
        let machine = &mut instance.machine;
        machine.devices = devices;
        // Ganeti's board has these slots without listing them.
        let is_implied =
            |board: &Board| follows_ganeti && board.controllers == GANETI_SCSI_SLOTS.into();
        if let Some(board) = self.board.as_ref().filter(|board| !is_implied(board)) {
            machine.board = board.clone();
        }
        if let Some(identity) = self.identity {
            machine.identity = Identity { generation: machine.identity.generation, ..identity };
        }
        instance.machine = instance.placed_machine(hvparams);
    }
}

/// Whether the new instance takes the place of the exported one: it has the same name or is being
/// moved, and the original is not in this cluster under any name.
fn is_same_machine(
    state: &ClusterState,
    op: &InstanceCreate,
    old_name: &str,
    exported: &Identity,
) -> bool {
    let has_original = find_by_identity(state, exported).is_some();
    !has_original && (op.instance_name.as_str() == old_name || op.mode == CreateMode::RemoteImport)
}

fn find_by_identity<'a>(state: &'a ClusterState, identity: &Identity) -> Option<&'a Instance> {
    let mut instances = state.instances.values().map(|instance| &**instance);
    instances.find(|other| Some(other.machine.identity.effective_uuid(other.uuid)) == identity.uuid)
}
