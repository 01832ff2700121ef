//! Gives a machine whose disks and interfaces each have a bus or a model of their own the
//! parameters and the stored addresses that reproduce them.

use std::collections::BTreeSet;

use gantry_model::config::DISKS_MAX;
use gantry_model::config::exports::Section;
use gantry_model::config::machine::{
    Attachment, Board, Controller, DISK_SLOTS_END, DeviceTypes, DiskDevice, DiskPort, NicDevice,
    PciAddress,
};
use gantry_model::params::{DiskType, NicType, ScsiController};
use serde_json::json;

use crate::machine::{Disk, Machine};
use crate::settings::Settings;

/// The number of ports of an AHCI controller.
pub(crate) const SATA_PORTS: u8 = 6;

/// The devices of a machine. A disk without a port moves to SATA, which every guest can use.
pub(crate) struct Layout {
    pub(crate) board: Board,
    pub(crate) is_q35: bool,
    pub(crate) has_uefi: bool,
    pub(crate) scsi_controller: ScsiController,
    /// The first one boots.
    pub(crate) disks: Vec<LayoutDisk>,
    pub(crate) nics: Vec<LayoutNic>,
}

pub(crate) struct LayoutDisk {
    /// The name in the source.
    pub(crate) key: String,
    pub(crate) disk: Disk,
    pub(crate) device: DiskDevice,
}

pub(crate) struct LayoutNic {
    pub(crate) fields: Section,
    pub(crate) model: NicType,
    pub(crate) pci: Option<PciAddress>,
}

impl Layout {
    /// The bus for new disks, for which the guest certainly has a driver.
    pub(crate) fn disk_type(&self) -> DiskType {
        match self.disks.first().and_then(|disk| disk.device.port) {
            None | Some(DiskPort::Virtio) => DiskType::Paravirtual,
            Some(DiskPort::Scsi { .. } | DiskPort::OwnScsi { .. }) => DiskType::ScsiHd,
            Some(DiskPort::Ide { .. } | DiskPort::Sata { .. }) => DiskType::Ide,
        }
    }

    /// The first port of the SATA controller that no disk has.
    pub(crate) fn find_sata_port(&self) -> Option<DiskPort> {
        let mut ports = (0..SATA_PORTS).map(|port| DiskPort::Sata { port });
        ports.find(|port| self.is_free(*port))
    }

    pub(crate) fn is_free(&self, port: DiskPort) -> bool {
        self.disks.iter().all(|disk| disk.device.port != Some(port))
    }

    /// Moves to SATA the disks without a port, and the first one if the firmware could not boot
    /// from it. Of the SCSI controllers, Debian's OVMF has a driver only for virtio.
    fn move_to_sata(&mut self, report: &mut Settings) {
        let controller = self.scsi_controller;
        let lacks_driver = self.has_uefi && controller != ScsiController::VirtioScsiPci;
        for index in 0..self.disks.len() {
            let reason = match self.disks[index].device.port {
                None => "an instance cannot have its controller".to_owned(),
                Some(DiskPort::Scsi { .. }) if index == 0 && lacks_driver => {
                    format!("UEFI cannot boot from {controller}")
                }
                Some(_) => continue,
            };
            let port = self.find_sata_port();
            let bus = if port.is_some() { "SATA" } else { "the bus of disk_type" };
            report.change(&self.disks[index].key, format!("it moves to {bus}, because {reason}"));
            self.disks[index].device.port = port;
        }
    }

    /// Without an address, QEMU would give the SATA controller the slot of a later device.
    fn place_sata_controller(&mut self) {
        let is_sata = |disk: &LayoutDisk| matches!(disk.device.port, Some(DiskPort::Sata { .. }));
        if self.board.controllers.contains_key(&Controller::Sata) || !self.disks.iter().any(is_sata)
        {
            return;
        }
        let mut used: BTreeSet<PciAddress> = self.board.controllers.values().copied().collect();
        used.extend(self.board.bridges.iter().map(|bridge| bridge.address));
        used.extend(self.disks.iter().filter_map(|disk| disk.device.attachment.pci));
        used.extend(self.nics.iter().filter_map(|nic| nic.pci));
        let free =
            (3..DISK_SLOTS_END).rev().map(PciAddress::Slot).find(|slot| !used.contains(slot));
        self.board.controllers.extend(free.map(|slot| (Controller::Sata, slot)));
    }

    /// Adds the devices to `machine`, which must not have any yet.
    pub(crate) fn apply(mut self, machine: &mut Machine) {
        self.move_to_sata(&mut machine.report);
        self.place_sata_controller();
        let types = DeviceTypes {
            disk: self.disk_type(),
            scsi_controller: self.scsi_controller,
            nic: self.nics.first().map_or(NicType::Paravirtual, |nic| nic.model),
        };
        machine.set_kvm("disk_type", types.disk.as_str());
        machine.set_kvm("scsi_controller_type", types.scsi_controller.as_str());
        machine.set_kvm("nic_type", types.nic.as_str());
        machine.set_kvm("cdrom_disk_type", DiskType::Ide.as_str());
        self.board.imported_types = Some(types);
        machine.stored.insert("board".to_owned(), json!(self.board).to_string());

        let positions = self.choose_positions(types.disk);
        for (index, (placed, position)) in self.disks.into_iter().zip(positions).enumerate() {
            let attachment = Attachment { position, boots: index == 0, ..placed.device.attachment };
            let device = DiskDevice { attachment, ..placed.device };
            machine.stored.insert(format!("disk{index}"), json!(device).to_string());
            machine.disks.push(placed.disk);
        }
        for (position, nic) in (0..).zip(self.nics) {
            let device = NicDevice {
                attachment: Attachment { position, pci: nic.pci, boots: position == 0 },
                model: Some(nic.model).filter(|model| *model != types.nic),
                ..NicDevice::default()
            };
            machine.stored.insert(format!("nic{position}"), json!(device).to_string());
            machine.nics.push(nic.fields);
        }
    }

    /// A disk gets the position that selects its port, if there is one. The others get the highest
    /// positions, which leaves the low ones, and so the free ports, to new disks.
    fn choose_positions(&self, disk_type: DiskType) -> Vec<u32> {
        let own_position = |disk: &LayoutDisk| match (disk_type, disk.device.port?) {
            (DiskType::Ide, DiskPort::Ide { bus, .. }) if self.is_q35 => Some(u32::from(bus)),
            (DiskType::Ide, DiskPort::Ide { bus, unit }) => Some(u32::from(bus * 2 + unit)),
            (DiskType::ScsiHd, DiskPort::Scsi { target, lun: 0 }) => Some(u32::from(target)),
            _ => None,
        };
        let taken: BTreeSet<u32> = self.disks.iter().filter_map(own_position).collect();
        let mut free = (0..DISKS_MAX).rev().filter(|position| !taken.contains(position));
        let position = |disk| own_position(disk).or_else(|| free.next()).unwrap_or_default();
        self.disks.iter().map(position).collect()
    }
}
