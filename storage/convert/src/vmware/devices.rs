//! The disks and interfaces of a VMware machine, on the emulated devices closest to its own.

use std::path::Path;

use gantry_model::config::MacAddress;
use gantry_model::config::exports::Section;
use gantry_model::config::machine::{
    Board, Controller, DeviceLabel, DiskDevice, DiskPort, PciAddress,
};
use gantry_model::params::{NicType, ScsiController};
use gantry_model::units::MiB;

use super::vmx::Vmx;
use super::{VmxError, vmdk};
use crate::error::ConvertError;
use crate::layout::{Layout, LayoutDisk, LayoutNic};
use crate::machine::Machine;

/// The buses in the order in which VMware's firmware tries them.
const BUSES: [&str; 4] = ["ide", "scsi", "sata", "nvme"];

/// The number of interfaces that a machine can have.
const ETHERNETS_MAX: u32 = 10;

/// The number of disks on a narrow SCSI bus.
const NARROW_TARGETS: u8 = 7;

/// Free slots of both chipsets, below those of disks and interfaces.
const CONTROLLER_SLOTS: [(Controller, PciAddress); 2] =
    [(Controller::Sata, PciAddress::Slot(10)), (Controller::Scsi, PciAddress::Slot(11))];

/// A device such as `scsi0:1`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Drive<'a> {
    /// The index in [`BUSES`].
    bus: usize,
    controller: u8,
    unit: u8,
    key: &'a str,
}

impl<'a> Drive<'a> {
    fn parse(key: &'a str) -> Option<Self> {
        let bus = BUSES.iter().position(|bus| key.starts_with(bus))?;
        let (controller, unit) = key[BUSES[bus].len()..].split_once(':')?;
        Some(Self { bus, controller: controller.parse().ok()?, unit: unit.parse().ok()?, key })
    }

    /// The model of its SCSI controller, if QEMU has it.
    fn scsi_controller(&self, vmx: &Vmx) -> Option<ScsiController> {
        match vmx.get(&format!("{}{}.virtualdev", BUSES[self.bus], self.controller))? {
            "pvscsi" => Some(ScsiController::Pvscsi),
            "lsisas1068" => Some(ScsiController::Mptsas1068),
            _ => None,
        }
    }
}

pub(super) fn read(
    dir: &Path,
    file: &str,
    vmx: &Vmx,
    machine: &mut Machine,
) -> Result<(), ConvertError> {
    let is_q35 = vmx.has_uefi();
    machine.set_kvm("machine_version", if is_q35 { "q35" } else { "pc" });
    let drives = find_disks(vmx, machine);
    let mut layout = Layout {
        board: Board { controllers: CONTROLLER_SLOTS.into(), ..Board::default() },
        is_q35,
        has_uefi: vmx.has_uefi(),
        scsi_controller: (drives.iter().find_map(|drive| drive.scsi_controller(vmx)))
            .unwrap_or(ScsiController::VirtioScsiPci),
        disks: Vec::new(),
        nics: Vec::new(),
    };
    for drive in drives {
        let key = drive.key;
        let name = vmx.get(&format!("{key}.filename")).unwrap_or_default();
        let (disk, uuid) = vmdk::read(dir, name)?;
        let size = MiB::from_bytes_floor(disk.capacity_bytes).in_words();
        machine.report.keep(key, format!("disk {}: {size} from {name}", layout.disks.len()));
        // Without this setting, VMware shows the guest no serial number.
        let serial = uuid.filter(|_| vmx.flag("disk.enableuuid"));
        let serial = serial.and_then(|uuid| DeviceLabel::try_from(uuid).ok());
        let port = choose_port(&drive, vmx, &layout);
        let device = DiskDevice { serial, port, ..DiskDevice::default() };
        layout.disks.push(LayoutDisk { key: key.to_owned(), disk, device });
    }
    read_nics(vmx, &mut layout, machine).map_err(|error| ConvertError::invalid(file, error))?;
    machine.report.change("devices", "the links in /dev/disk/by-id and by-path change");
    layout.apply(machine);
    Ok(())
}

/// Returns the drives that have a disk, with the one that boots first.
fn find_disks<'a>(vmx: &'a Vmx, machine: &mut Machine) -> Vec<Drive<'a>> {
    let mut drives: Vec<_> = vmx.present_devices().filter_map(Drive::parse).collect();
    drives.retain(|drive| {
        let file = vmx.get(&format!("{}.filename", drive.key)).unwrap_or_default();
        let kind = vmx.get(&format!("{}.devicetype", drive.key)).unwrap_or("disk").to_lowercase();
        if kind.contains("cdrom") {
            machine.report.lose(drive.key, "a CD drive; `gantry instance set --cdrom` adds one");
        } else if kind.contains("passthru") {
            machine.report.lose(drive.key, format!("{file} belongs to the host"));
        }
        !kind.contains("cdrom") && !kind.contains("passthru")
    });
    drives.sort();
    let preferred = vmx.get("bios.hddorder").and_then(|order| order.split(',').next());
    if let Some(position) = drives.iter().position(|drive| Some(drive.key) == preferred) {
        drives[..=position].rotate_right(1);
    }
    drives
}

/// Returns `None` unless the instance has the disk's controller, and room on it.
fn choose_port(drive: &Drive<'_>, vmx: &Vmx, layout: &Layout) -> Option<DiskPort> {
    let is_free = |port: &DiskPort| layout.is_free(*port);
    let controller = layout.scsi_controller;
    let same = match BUSES[drive.bus] {
        "ide" if drive.controller < 2 && drive.unit < 2 && !layout.is_q35 => {
            Some(DiskPort::Ide { bus: drive.controller, unit: drive.unit })
        }
        "scsi" if drive.scsi_controller(vmx) == Some(controller) => {
            let n_targets = if controller.is_narrow() { NARROW_TARGETS } else { 16 };
            let targets = [drive.unit].into_iter().chain(0..n_targets);
            let targets = targets.filter(|target| *target < n_targets);
            targets.map(|target| DiskPort::Scsi { target, lun: 0 }).find(is_free)
        }
        "sata" => layout.find_sata_port(),
        _ => None,
    };
    same.filter(is_free)
}

fn read_nics(vmx: &Vmx, layout: &mut Layout, machine: &mut Machine) -> Result<(), VmxError> {
    for key in (0..ETHERNETS_MAX).map(|index| format!("ethernet{index}")) {
        let get = |name: &str| vmx.get(&format!("{key}.{name}"));
        if !vmx.flag(&format!("{key}.present")) {
            continue;
        }
        if get("startconnected").is_some_and(|flag| flag.eq_ignore_ascii_case("false")) {
            machine.report.lose(&key, "it was disconnected, so it is left out");
            continue;
        }
        let model = match get("virtualdev") {
            Some("vmxnet3") => NicType::Vmxnet3,
            Some("e1000e") => NicType::E1000e,
            Some("e1000") => NicType::E1000Server,
            _ => NicType::Pcnet,
        };
        let is_static = get("addresstype") == Some("static");
        let mac_key = format!("{key}.{}", if is_static { "address" } else { "generatedaddress" });
        let parse = |text: &str| text.to_ascii_lowercase().parse::<MacAddress>();
        let mac = vmx.get(&mac_key).map(parse).transpose();
        let mac = mac.map_err(|_| vmx.invalid(&mac_key, "a unicast MAC address"))?;
        let index = layout.nics.len();
        let address = mac.map_or("a new MAC".to_owned(), |mac| mac.to_string());
        machine.report.keep(&key, format!("interface {index}: {model}, {address}"));
        machine.report.change(&key, "Linux gives it another name than one such as ens192");
        let network = get("networkname").or(get("dvs.portgroupid")).or(get("vnet"));
        let network = network.or(get("connectiontype")).unwrap_or("bridged");
        machine.networks.insert(index, network.to_owned());
        let fields = Section::from_iter(mac.map(|mac| ("mac".to_owned(), mac.to_string())));
        layout.nics.push(LayoutNic { fields, model, pci: None });
    }
    Ok(())
}
