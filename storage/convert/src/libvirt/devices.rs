//! The disks, interfaces and other devices of a domain.

use gantry_model::config::exports::Section;
use gantry_model::config::machine::{
    Attachment, Board, DeviceLabel, DiskDevice, DiskPort, PciAddress,
};
use gantry_model::params::{NicType, ScsiController};

use super::board::{number, pci_address};
use super::{DomainError, DomainFiles};
use crate::args::DiskFormat;
use crate::element::Element;
use crate::layout::{Layout, LayoutDisk, LayoutNic, SATA_PORTS};
use crate::machine::{Disk, Image, Machine};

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
    layout: &mut Layout,
    machine: &mut Machine,
) -> Result<(), DomainError> {
    let mut disks: Vec<_> = devices.children().filter(|device| is_hard_disk(*device)).collect();
    // Without an explicit order, the first one boots.
    let boot_order = |disk: Element<'_>| number(disk.child("boot"), "order").unwrap_or(u8::MAX);
    let boot_index = (0..disks.len()).min_by_key(|index| boot_order(disks[*index]));
    if let Some(boot_index) = boot_index.filter(|index| *index > 0) {
        // An instance boots from its first disk. Each disk still keeps its place on the bus.
        disks[..=boot_index].rotate_right(1);
        let name = target_name(disks[0]);
        machine.report.change("boot order", format!("Disk {name:?} boots, so it becomes disk 0"));
    }
    if disks.iter().any(|disk| bus(*disk) == "scsi") {
        layout.scsi_controller = read_scsi_controller(devices, machine);
    }
    for disk in disks {
        read_disk(disk, files, layout, machine)?;
    }
    for nic in devices.children_named("interface") {
        if nic.child("link").attribute("state") == Some("down") {
            let mac = nic.child("mac").attribute("address").unwrap_or_default();
            let detail = format!("Interface {mac:?} was disconnected, so it is left out");
            machine.report.lose("interfaces", detail);
        } else {
            read_nic(nic, layout, machine);
        }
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
        machine.report.0.retain(|setting| !setting.detail.starts_with(GRAPHICS_CARD));
        machine.report.lose(
            "graphics card",
            format!(
                "{GRAPHICS_CARD} is left out, because another device has slot {slot}; use the \
             serial console"
            ),
        );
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
        machine.report.change(
            "boot order",
            format!("The guest boots from its disk, and no longer from {kind:?}"),
        );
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

fn read_scsi_controller(devices: Element<'_>, machine: &mut Machine) -> ScsiController {
    match devices.find("controller", "type", Some("scsi")).attribute("model") {
        None | Some("lsilogic") => ScsiController::Lsi,
        Some("lsisas1068") => ScsiController::Mptsas1068,
        Some("lsisas1078") => ScsiController::Megasas,
        Some("vmpvscsi") => ScsiController::Pvscsi,
        Some(model) => {
            if !model.starts_with("virtio") {
                let detail = format!("The controller {model:?} becomes virtio-scsi");
                machine.report.change("SCSI controller", detail);
            }
            ScsiController::VirtioScsiPci
        }
    }
}

/// Returns `None` if the disk is on a controller that an instance lacks.
fn find_port(disk: Element<'_>, layout: &Layout) -> Option<DiskPort> {
    let [controller, channel, target, unit] = ["controller", "bus", "target", "unit"]
        .map(|part| number(disk.child("address"), part).unwrap_or(0));
    // On q35, the first SATA controller is part of the chipset.
    let added_sata = u8::from(layout.is_q35);
    let port = match (bus(disk), controller) {
        ("virtio", _) => return Some(DiskPort::Virtio),
        ("ide", 0) if channel < 2 && unit < 2 => DiskPort::Ide { bus: channel, unit },
        ("sata", 0) if layout.is_q35 && unit < SATA_PORTS => DiskPort::Ide { bus: unit, unit: 0 },
        ("sata", _) if controller == added_sata && unit < SATA_PORTS => {
            DiskPort::Sata { port: unit }
        }
        ("scsi", 0) if layout.scsi_controller == ScsiController::Lsi => {
            DiskPort::Scsi { target: unit, lun: 0 }
        }
        ("scsi", 0) => DiskPort::Scsi { target, lun: unit },
        _ => return None,
    };
    Some(port).filter(|port| layout.is_free(*port))
}

fn read_disk(
    disk: Element<'_>,
    files: &DomainFiles<'_>,
    layout: &mut Layout,
    machine: &mut Machine,
) -> Result<(), DomainError> {
    let name = target_name(disk);
    let source = disk.child("source");
    let is_encrypted = disk.child("encryption").exists() || source.child("encryption").exists();
    let is_whole = !is_encrypted && !source.child("slices").exists();
    let path = source.attribute("file").or(source.attribute("dev")).filter(|_| is_whole);
    let path = path.ok_or_else(|| DomainError::DiskSource(name.to_owned()))?;
    let format = match disk.child("driver").attribute("type") {
        None | Some("raw") => DiskFormat::Raw.uri(),
        Some(other) => other,
    };
    let image = Image { format: format.to_owned(), ..files.locate(path) };

    let port = find_port(disk, layout);
    let wwn = u64::from_str_radix(disk.text("wwn").trim_start_matches("0x"), 16).ok();
    let serial = DeviceLabel::try_from(disk.text("serial").to_owned()).ok();
    let lost = ["readonly", "iotune", "shareable", "blockio"]
        .into_iter()
        .chain(serial.is_none().then_some("serial"));
    for setting in lost.filter(|setting| disk.child(setting).exists()) {
        machine.report.lose("disks", format!("Disk {name:?} loses its setting {setting:?}"));
    }
    // Without a serial number, libvirt's name for the drive is in the guest's /dev/disk/by-id.
    let address = ["controller", "bus", "target", "unit"]
        .map(|part| disk.child("address").attribute(part).unwrap_or("0"));
    let device_id = DeviceLabel::try_from(format!("drive-scsi{}", address.join("-"))).ok();
    let device_id = device_id.filter(|_| bus(disk) == "scsi" && serial.is_none());
    let device = DiskDevice {
        attachment: Attachment { pci: pci_address(disk), ..Attachment::default() },
        is_ssd: disk.child("target").attribute("rotation_rate") == Some("1"),
        serial,
        device_id,
        port,
        wwn,
    };
    let disk = Disk { image: Some(image), ..Disk::default() };
    layout.disks.push(LayoutDisk { key: name.to_owned(), disk, device });
    Ok(())
}

fn nic_model(nic: Element<'_>) -> &str {
    match nic.child("model").attribute("type").unwrap_or("rtl8139") {
        model if model.starts_with("virtio") => "paravirtual",
        model => model,
    }
}

fn read_nic(nic: Element<'_>, layout: &mut Layout, machine: &mut Machine) {
    let position = layout.nics.len();
    // A guest that needs an emulated card has no virtio drivers.
    let model = NicType::from_name(nic_model(nic)).unwrap_or(NicType::E1000);
    let mut note =
        |text: &str| machine.report.change("interfaces", format!("Interface {position} {text}"));
    if nic_model(nic) != model.as_str() {
        note(&format!("changes from {:?} to {model}", nic_model(nic)));
    }
    let pci = pci_address(nic);
    if pci.is_none() || nic.child("acpi").exists() {
        note("gets another name in the guest");
    }
    for setting in ["filterref", "bandwidth", "mtu", "port"] {
        if nic.child(setting).exists() {
            note(&format!("loses its setting {setting:?}"));
        }
    }
    let link = nic.child("source").attribute("bridge");
    if link.is_none() {
        note("is on no bridge, so by default it is connected to the cluster's default link");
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
    let network = nic.child("source").attribute("network").filter(|_| link.is_none());
    machine.networks.extend(network.map(|name| (position, name.to_owned())));
    layout.nics.push(LayoutNic { fields, model, pci });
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
                machine.report.change(
                    "graphics card",
                    format!("{GRAPHICS_CARD} {model:?} becomes a plain VGA"),
                );
            }
        }
        "graphics" => {
            machine.report.change("display", "The display has the cluster's address and password");
        }
        name => {
            let name = device.attribute("device").unwrap_or(name);
            machine.report.lose(
                "devices",
                match device.child("source").attribute("file") {
                    Some(medium) => {
                        format!("Device {name:?} is left out, with its medium {medium:?}")
                    }
                    None => format!("Device {name:?} is left out"),
                },
            );
        }
    }
}
