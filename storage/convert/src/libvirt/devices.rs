//! The disks, interfaces and other devices of a domain.

use gantry_model::config::exports::Section;
use gantry_model::config::machine::{
    Attachment, Board, DeviceLabel, DiskDevice, NicDevice, PciAddress,
};
use gantry_model::params::NicType;
use serde_json::json;

use super::board::{number, pci_address};
use super::{DomainError, DomainFiles};
use crate::args::DiskFormat;
use crate::element::Element;
use crate::machine::{Disk, IDE_DISKS_MAX, Image, Machine};

/// The devices that are taken over elsewhere, or that every instance has.
#[rustfmt::skip]
const KNOWN_DEVICES: &[&str] = &[
    "emulator", "controller", "interface", "serial", "console", "input", "audio", "memballoon",
    "rng", "tpm",
];

const GRAPHICS_CARD: &str = "The graphics card";

pub(super) fn read(
    devices: Element<'_>,
    files: &DomainFiles<'_>,
    machine: &mut Machine,
) -> Result<(), DomainError> {
    let disks: Vec<_> = devices.children().filter(|device| is_hard_disk(*device)).collect();
    // Without an explicit order, the first one boots.
    let boot_order = |disk: Element<'_>| number(disk.child("boot"), "order").unwrap_or(u8::MAX);
    if let Some(boot_index) = (0..disks.len()).min_by_key(|index| boot_order(disks[*index])) {
        choose_disk_type(devices, &disks, bus(disks[boot_index]), machine);
        // An instance boots from its first disk. Each disk still keeps its place on the bus.
        let mut ordered: Vec<(u32, Element<'_>)> = (0..).zip(disks.iter().copied()).collect();
        ordered[..=boot_index].rotate_right(1);
        if boot_index > 0 {
            let name = target_name(disks[boot_index]);
            machine.changes.push(format!("Disk {name:?} boots, so it becomes disk 0"));
        }
        for (position, disk) in ordered {
            let boots = machine.disks.is_empty();
            read_disk(
                disk,
                Attachment { position, pci: pci_address(disk), boots },
                files,
                machine,
            )?;
        }
    }
    let first_model = nic_model(devices.child("interface"));
    for (position, nic) in (0..).zip(devices.children_named("interface")) {
        read_nic(nic, position, first_model, machine);
    }
    // Another device may have the slot of the graphics card.
    machine.set_kvm("vga", "none");
    for device in devices.children() {
        if !is_hard_disk(device) && !KNOWN_DEVICES.contains(&device.name()) {
            read_other_device(device, machine);
        }
    }
    Ok(())
}

/// Leaves the graphics card out if a device that is kept has its slot. The guest could not start.
pub(super) fn check_graphics_slot(
    devices: Element<'_>,
    board: &Board,
    is_q35: bool,
    machine: &mut Machine,
) {
    let slot = Board::graphics_slot(is_q35);
    let mut used: Vec<PciAddress> = board.controllers.values().copied().collect();
    used.extend(board.bridges.iter().map(|bridge| bridge.address));
    let kept =
        devices.children().filter(|device| is_hard_disk(*device) || device.name() == "interface");
    used.extend(kept.filter_map(pci_address));
    let has_card = machine.hv_params.get("vga").is_some_and(|card| card != "none");
    if has_card && used.contains(&PciAddress::Slot(slot)) {
        machine.set_kvm("vga", "none");
        machine.changes.retain(|change| !change.starts_with(GRAPHICS_CARD));
        machine.changes.push(format!(
            "{GRAPHICS_CARD} is left out, because another device has slot {slot}; use the \
             serial console"
        ));
    }
}

/// Lists the loss if the domain tries another kind of device before its disks.
pub(super) fn check_boot_device(domain: Element<'_>, machine: &mut Machine) {
    let devices = domain.child("devices").children();
    let ordered =
        devices.filter_map(|device| Some((number(device.child("boot"), "order")?, device)));
    let first = match ordered.min_by_key(|(order, _)| *order) {
        Some((_, device)) if is_hard_disk(device) => None,
        Some((_, device)) => device.attribute("device").or(Some(device.name())),
        None => domain.child("os").child("boot").attribute("dev").filter(|kind| *kind != "hd"),
    };
    if let Some(kind) = first {
        machine.changes.push(format!("The guest boots from its disk, and no longer from {kind:?}"));
    }
}

pub(super) fn is_hard_disk(device: Element<'_>) -> bool {
    device.name() == "disk" && matches!(device.attribute("device"), None | Some("disk" | "lun"))
}

fn bus(disk: Element<'_>) -> &str {
    disk.child("target").attribute("bus").unwrap_or("ide")
}

pub(super) fn target_name(disk: Element<'_>) -> &str {
    disk.child("target").attribute("dev").unwrap_or_default()
}

/// An instance has one kind of bus for all its disks.
fn choose_disk_type(
    devices: Element<'_>,
    disks: &[Element<'_>],
    boot_bus: &str,
    machine: &mut Machine,
) {
    let scsi_model = devices.find("controller", "type", Some("scsi")).attribute("model");
    let (kept_bus, disk_type) = match boot_bus {
        "ide" | "sata" if disks.len() <= IDE_DISKS_MAX => (boot_bus, "ide"),
        "scsi" => {
            let controller = match scsi_model {
                None | Some("lsilogic") => "lsi",
                Some("lsisas1078") => "megasas",
                Some(model) => {
                    if !model.starts_with("virtio") {
                        machine
                            .changes
                            .push(format!("The controller {model:?} becomes virtio-scsi"));
                    }
                    "virtio-scsi-pci"
                }
            };
            machine.set_kvm("scsi_controller_type", controller);
            (boot_bus, "scsi-hd")
        }
        _ => ("virtio", "paravirtual"),
    };
    machine.set_kvm("disk_type", disk_type);
    for disk in disks.iter().filter(|disk| bus(**disk) != kept_bus) {
        machine.changes.push(format!("Disk {:?} moves to the {kept_bus} bus", target_name(*disk)));
    }
    if kept_bus != "virtio" {
        machine.changes.push("The links in /dev/disk/by-path may change".to_owned());
    }
}

fn read_disk(
    disk: Element<'_>,
    attachment: Attachment,
    files: &DomainFiles<'_>,
    machine: &mut Machine,
) -> Result<(), DomainError> {
    let name = target_name(disk);
    let source = disk.child("source");
    let is_encrypted = disk.child("encryption").exists() || source.child("encryption").exists();
    let path = source.attribute("file").or(source.attribute("dev")).filter(|_| !is_encrypted);
    let path = path.ok_or_else(|| DomainError::DiskSource(name.to_owned()))?;
    let format = match disk.child("driver").attribute("type") {
        None | Some("raw") => DiskFormat::Raw.uri(),
        Some(other) => other,
    };
    machine.disks.push(Disk {
        image: Some(Image { format: format.to_owned(), ..files.locate(path) }),
        ..Disk::default()
    });

    let serial = DeviceLabel::try_from(disk.text("serial").to_owned()).ok();
    let lost = ["readonly", "wwn", "iotune", "shareable", "blockio"]
        .into_iter()
        .chain(serial.is_none().then_some("serial"));
    for setting in lost.filter(|setting| disk.child(setting).exists()) {
        machine.changes.push(format!("Disk {name:?} loses its setting {setting:?}"));
    }
    // Without a serial number, libvirt's name for the drive is in the guest's /dev/disk/by-id.
    let address = ["controller", "bus", "target", "unit"]
        .map(|part| disk.child("address").attribute(part).unwrap_or("0"));
    let device_id = DeviceLabel::try_from(format!("drive-scsi{}", address.join("-"))).ok();
    let device_id = device_id.filter(|_| bus(disk) == "scsi" && serial.is_none());
    let device = DiskDevice { attachment, serial, device_id };
    machine.stored.insert(format!("disk{}", machine.disks.len() - 1), json!(device).to_string());
    Ok(())
}

fn nic_model(nic: Element<'_>) -> &str {
    match nic.child("model").attribute("type").unwrap_or("rtl8139") {
        model if model.starts_with("virtio") => "paravirtual",
        model => model,
    }
}

/// An instance has one model for all its interfaces.
fn read_nic(nic: Element<'_>, position: u32, first_model: &str, machine: &mut Machine) {
    // A guest that needs an emulated card has no virtio drivers.
    let nic_type = NicType::from_name(first_model).unwrap_or(NicType::E1000).as_str();
    machine.set_kvm("nic_type", nic_type);
    let mut note = |text: &str| machine.changes.push(format!("Interface {position} {text}"));
    if nic_model(nic) != nic_type {
        note(&format!("changes from {:?} to {nic_type}", nic_model(nic)));
    }
    let pci = pci_address(nic);
    if pci.is_none() || nic.child("acpi").exists() {
        note("gets another name in the guest");
    }
    for setting in ["filterref", "bandwidth", "mtu", "link", "port"] {
        if nic.child(setting).exists() {
            note(&format!("loses its setting {setting:?}"));
        }
    }
    let link = nic.child("source").attribute("bridge");
    if link.is_none() {
        note("is connected to the cluster's default link");
    }
    let is_switch = nic.child("virtualport").attribute("type") == Some("openvswitch");
    let vlans = read_vlans(nic.child("vlan"));
    let mut fields = Section::new();
    for (key, value) in [
        ("mac", nic.child("mac").attribute("address")),
        ("mode", link.map(|_| if is_switch { "openvswitch" } else { "bridged" })),
        ("link", link),
        ("vlan", vlans.as_deref()),
    ] {
        fields.extend(value.map(|value| (key.to_owned(), value.to_owned())));
    }
    machine.nics.push(fields);
    let attachment = Attachment { position, pci, boots: position == 0 };
    let device = NicDevice { attachment, ..NicDevice::default() };
    machine.stored.insert(format!("nic{position}"), json!(device).to_string());
}

/// Returns `.UNTAGGED:TAGGED:TAGGED`.
fn read_vlans(vlan: Element<'_>) -> Option<String> {
    let is_trunk = vlan.attribute("trunk") == Some("yes") || vlan.children().count() > 1;
    let mut parts = Vec::new();
    for tag in vlan.children_named("tag") {
        let is_tagged = is_trunk && tag.attribute("nativeMode") != Some("untagged");
        parts.push(format!("{}{}", if is_tagged { ':' } else { '.' }, tag.attribute("id")?));
    }
    parts.sort();
    vlan.exists().then(|| parts.concat())
}

fn read_other_device(device: Element<'_>, machine: &mut Machine) {
    let model = device.child("model").attribute("type").unwrap_or("vga");
    let is_agent = device.child("target").attribute("name") == Some("org.qemu.guest_agent.0");
    match device.name() {
        "channel" if is_agent => machine.set_kvm("use_guest_agent", "True"),
        "video" if ["cirrus", "none"].contains(&model) => machine.set_kvm("vga", model),
        "video" => {
            machine.set_kvm("vga", "std");
            if model != "vga" {
                machine.changes.push(format!("{GRAPHICS_CARD} {model:?} becomes a plain VGA"));
            }
        }
        "graphics" => {
            machine.changes.push("The display has the cluster's address and password".to_owned());
        }
        name => {
            let name = device.attribute("device").unwrap_or(name);
            machine.changes.push(match device.child("source").attribute("file") {
                Some(medium) => format!("Device {name:?} is left out, with its medium {medium:?}"),
                None => format!("Device {name:?} is left out"),
            });
        }
    }
}
