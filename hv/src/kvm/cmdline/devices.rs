//! The devices of a guest on QEMU's command line: disks, CD and floppy drives, USB, sound.

use std::mem::discriminant;

use gantry_host::Command;
use gantry_model::config::machine::{
    Board, Controller, DISK_SLOTS_END, DiskDevice, DiskPort, Machine,
};
use gantry_model::config::{DiskMode, FirmwareDisk, GuestSpec, Volume};
use gantry_model::params::{
    BootDevice, CdMedium, DiskAio, DiskCache, DiskDiscard, DiskErrorPolicy, DiskType, KvmParams,
    ScsiController,
};

use super::firmware::{STORE_BYTES, is_firmware_store};
use super::machine::{
    Q35_BRIDGE_SLOT, controller_address, device_address, has_bridge, placed_machine,
};
use super::{DiskPath, LaunchPlan, device_id, escape_commas, invalid, is_q35};
use crate::error::HvError;
use crate::kvm::qmp::blockdev::{BlockDriver, Blockdev, CacheOptions, Discard};
use crate::kvm::qmp::to_json;

/// The maximum number of disks of a guest, as in Ganeti.
const DISKS_MAX: usize = 16;

/// Returns the number of PCI slots for disks. NICs that overflow their own slots also use these.
pub(crate) fn n_disk_slots(params: &KvmParams) -> usize {
    usize::from(DISK_SLOTS_END).saturating_sub(params.kvm_pci_reservations as usize)
}

/// Limit on a disk's queues if vCPUs can be hot-plugged. Each costs an interrupt and a descriptor.
const QUEUES_MAX: u32 = 16;

/// The number of drives that fit on the two IDE channels of the default machine.
const IDE_DRIVES_MAX: usize = 4;

/// The last port of q35's AHCI controller, which has one drive per port.
const LAST_AHCI_PORT: usize = 5;

/// QEMU's id of the I/O thread that serves all virtio disks.
const IOTHREAD_ID: &str = "io0";

/// The number of disks on a narrow SCSI bus: it has eight ids, and the controller uses one.
const LSI_DISKS_MAX: usize = 7;

/// USB devices that need no backend. Others need a drive, a character device or a directory on the
/// node.
const USB_DEVICES: [&str; 6] =
    ["usb-ccid", "usb-hub", "usb-kbd", "usb-mouse", "usb-tablet", "usb-wacom-tablet"];

/// QEMU's sound devices for each value of Ganeti's `soundhw` parameter.
const SOUND_CARDS: [(&str, &[&str]); 6] = [
    ("ac97", &["AC97"]),
    ("adlib", &["adlib"]),
    ("cs4231a", &["cs4231a"]),
    ("es1370", &["ES1370"]),
    ("hda", &["intel-hda", "hda-duplex"]),
    ("sb16", &["sb16"]),
];

/// The devices in [`SOUND_CARDS`] that need a PCI slot.
const PCI_SOUND_CARDS: [&str; 3] = ["AC97", "ES1370", "intel-hda"];

/// How the disks of a guest are attached to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bus {
    /// Each disk is a PCI device.
    Virtio,
    /// On the machine's built-in controller.
    Ide,
    /// On a SCSI controller, with this QEMU device type.
    Scsi(&'static str),
}

fn bus(disk_type: DiskType) -> Bus {
    match disk_type {
        DiskType::Ide => Bus::Ide,
        DiskType::Scsi => Bus::Scsi("scsi-hd"),
        DiskType::ScsiHd | DiskType::ScsiCd | DiskType::ScsiBlock | DiskType::ScsiGeneric => {
            Bus::Scsi(disk_type.as_str())
        }
        DiskType::Paravirtual => Bus::Virtio,
    }
}

/// Returns the port that a position selects on the bus of `disk_type`.
fn port_at(params: &KvmParams, position: usize) -> DiskPort {
    let position = u8::try_from(position).unwrap_or(u8::MAX);
    match bus(params.disk_type) {
        Bus::Virtio => DiskPort::Virtio,
        Bus::Ide if is_q35(params) => DiskPort::Ide { bus: position, unit: 0 },
        Bus::Ide => DiskPort::Ide { bus: position / 2, unit: position % 2 },
        Bus::Scsi(_) => DiskPort::Scsi { target: position, lun: 0 },
    }
}

fn disk_port(params: &KvmParams, disk: &DiskDevice) -> DiskPort {
    disk.port.unwrap_or_else(|| port_at(params, disk.attachment.position as usize))
}

/// Whether the disk is on the bus of `disk_type`, whose controller the guest has even without it.
pub(crate) fn is_on_usual_bus(params: &KvmParams, disk: &DiskDevice) -> bool {
    discriminant(&disk_port(params, disk)) == discriminant(&port_at(params, 0))
}

/// Returns the bus and the unit of each IDE port without a disk. CD drives take the highest ones,
/// because disks fill the buses from the lowest.
fn free_ide_ports(spec: &GuestSpec, params: &KvmParams) -> Vec<(u8, u8)> {
    let placed = placed_machine(spec).devices.disks;
    let on_bus = spec.disks.iter().filter(|disk| !is_firmware_store(params, disk));
    let used: Vec<DiskPort> = on_bus.map(|disk| disk_port(params, &placed[&disk.uuid])).collect();
    let mut ports: Vec<(u8, u8)> = if is_q35(params) {
        (0..=LAST_AHCI_PORT as u8).rev().map(|bus| (bus, 0)).collect()
    } else {
        vec![(1, 1), (1, 0), (0, 1), (0, 0)]
    };
    ports.retain(|&(bus, unit)| !used.contains(&DiskPort::Ide { bus, unit }));
    ports
}

/// Whether CD drives use SCSI rather than IDE. A guest does not see a virtio disk as a CD, so
/// `paravirtual` means IDE here.
fn cdrom_is_scsi(params: &KvmParams) -> bool {
    matches!(bus(params.cdrom_disk_type.unwrap_or(params.disk_type)), Bus::Scsi(_))
}

fn cdroms(params: &KvmParams) -> impl Iterator<Item = (usize, &str)> {
    params.cdroms().into_iter().enumerate().filter(|(_, path)| !path.is_empty())
}

/// Returns QEMU's id of the CD drive with this index.
pub(crate) fn cdrom_id(drive: usize) -> String {
    format!("cdrom{drive}")
}

/// Returns the SCSI id of a CD drive, above the ids of the disks.
fn cdrom_scsi_id(params: &KvmParams, nth: usize) -> usize {
    if params.scsi_controller_type.is_narrow() { LSI_DISKS_MAX - 1 - nth } else { DISKS_MAX + nth }
}

/// Returns how many disks fit on their bus.
pub(crate) fn n_disks_max(params: &KvmParams) -> usize {
    let n_cdroms = cdroms(params).count();
    let n_ide_drives = if is_q35(params) { LAST_AHCI_PORT + 1 } else { IDE_DRIVES_MAX };
    match bus(params.disk_type) {
        Bus::Ide if cdrom_is_scsi(params) => n_ide_drives,
        Bus::Ide => n_ide_drives - n_cdroms,
        Bus::Scsi(_) if params.scsi_controller_type.is_narrow() && cdrom_is_scsi(params) => {
            LSI_DISKS_MAX - n_cdroms
        }
        Bus::Scsi(_) if params.scsi_controller_type.is_narrow() => LSI_DISKS_MAX,
        Bus::Scsi(_) => DISKS_MAX,
        Bus::Virtio => n_disk_slots(params),
    }
}

/// Checks the number and kind of the disks, and the USB and sound devices.
pub(crate) fn check(spec: &GuestSpec, params: &KvmParams) -> Result<(), HvError> {
    let disks = &spec.disks;
    let placed = placed_machine(spec).devices.disks;
    let n_disks_max = n_disks_max(params);
    // Firmware disks are not on the bus, but they move the disks behind them to later addresses.
    let n_trailing = disks.iter().rev().take_while(|disk| is_firmware_store(params, disk)).count();
    let is_ide = bus(params.disk_type) == Bus::Ide;
    let n_disks = if is_ide { disks.len() - n_trailing } else { disks.len() };
    let is_elsewhere = |disk: &&DiskDevice| {
        disk.port.is_some() && disk.attachment.position as usize >= n_disks_max
    };
    let n_disks = n_disks.saturating_sub(placed.values().filter(is_elsewhere).count());
    if n_disks > n_disks_max {
        let accepted = format!("at most {n_disks_max} with disk_type={}", params.disk_type);
        return Err(invalid("number of disks", n_disks, &accepted));
    }
    if !cdrom_is_scsi(params) && cdroms(params).count() > free_ide_ports(spec, params).len() {
        return Err(invalid("cdrom_disk_type", "ide", "scsi-cd, because the disks fill the bus"));
    }
    if let Some(disk) = disks.iter().find(|disk| disk.mode == DiskMode::Ro) {
        let value = format!("ro (disk {})", disk.index);
        return Err(invalid("disk mode", value, "rw, because kvm guests need to write"));
    }
    let is_file = |disk: &Volume| disk.template().is_file_based();
    if params.disk_type.is_passthrough() && disks.iter().any(is_file) {
        let accepted = "another type: this one needs SCSI devices of the node, not files";
        return Err(invalid("disk_type", params.disk_type, accepted));
    }
    if params.disk_type == DiskType::ScsiGeneric && params.disk_error != DiskErrorPolicy::Enospc {
        return Err(invalid("disk_error", params.disk_error, "enospc with disk_type=scsi-generic"));
    }
    usb_devices(params)?;
    parse_sound_cards(params).map(|_| ())
}

/// Adds the disks, the CD and floppy drives, and the USB and sound devices.
pub(crate) fn with_devices(mut command: Command, plan: &LaunchPlan<'_>) -> Command {
    let params = plan.params;
    let machine = placed_machine(plan.spec);
    if has_bridge(params, &machine.board) {
        let bridge = format!("pcie-pci-bridge,id=pci.1,addr={Q35_BRIDGE_SLOT:#x}");
        command = command.args(["-device", &bridge]);
    }
    if params.disk_iothread {
        command = command.args(["-object", &format!("iothread,id={IOTHREAD_ID}")]);
    }
    command = with_disk_controllers(command, plan, &machine);
    let mut disks: Vec<_> = disks_with_positions(plan.spec).zip(plan.disks).collect();
    disks.sort_by_key(|((slot, _), _)| *slot);
    for ((slot, disk), path) in disks {
        if params.tpm && disk.firmware == Some(FirmwareDisk::Tpm) {
            continue;
        }
        command = command
            .args(["-blockdev", &to_json(&blockdev_options(params, disk, path, slot)).to_string()]);
        if !is_firmware_store(params, disk) {
            command = command.args(["-device", &disk_device(params, &machine, disk)]);
        }
    }
    command = with_cdroms(command, plan.spec, params);
    if !params.floppy_image_path.is_empty() {
        command = with_floppy(command, params);
    }
    with_sound(with_usb(command, params, &machine.board), plan)
}

fn with_disk_controllers(
    mut command: Command,
    plan: &LaunchPlan<'_>,
    machine: &Machine,
) -> Command {
    let params = plan.params;
    let ports = || machine.devices.disks.values().filter_map(|disk| disk.port);
    // The controller is added even without disks, because disks may be hot-plugged.
    if matches!(bus(params.disk_type), Bus::Scsi(_))
        || (cdrom_is_scsi(params) && cdroms(params).next().is_some())
        || ports().any(|port| matches!(port, DiskPort::Scsi { .. }))
    {
        let address = controller_address(plan.spec, Controller::Scsi);
        command =
            command.args(["-device", &format!("{},id=scsi{address}", scsi_controller(params))]);
    }
    if ports().any(|port| matches!(port, DiskPort::Sata { .. })) {
        let address = controller_address(plan.spec, Controller::Sata);
        command = command.args(["-device", &format!("ahci,id=sata,multifunction=on{address}")]);
    }
    for disk in machine.devices.disks.values() {
        if let Some(DiskPort::OwnScsi { .. }) = disk.port {
            let position = disk.attachment.position;
            let address = device_address(params, &machine.board, disk.attachment.pci);
            let controller = format!("{},id=scsi{position}{address}", scsi_controller(params));
            command = command.args(["-device", &controller]);
        }
    }
    command
}

/// Adds the floppy drive. The default machine already has a controller, and a second one would hide
/// the drive from the guest. The boot index is a property of the controller, not of the drive.
fn with_floppy(mut command: Command, params: &KvmParams) -> Command {
    if is_q35(params) {
        command = command.args(["-device", "isa-fdc,id=fdc0"]);
    }
    if !boot_index(params, BootDevice::Floppy, true).is_empty() {
        command = command.args(["-global", "isa-fdc.bootindexA=1"]);
    }
    // With auto-read-only, a migration opens the image again, which an isolated QEMU cannot.
    let file = escape_commas(&params.floppy_image_path);
    command
        .args(["-drive", &format!("if=none,id=fd0,format=raw,file={file},auto-read-only=off")])
        .args(["-device", "floppy,drive=fd0"])
}

fn scsi_controller(params: &KvmParams) -> String {
    match params.scsi_controller_type {
        ScsiController::Lsi => "lsi53c895a".to_owned(),
        ScsiController::VirtioScsiPci => {
            format!("virtio-scsi-pci{}", queues_property(params, "num_queues"))
        }
        other => other.to_string(),
    }
}

/// Pins the number of queues if vCPUs can be hot-plugged. QEMU defaults to one queue per vCPU at
/// start, so after a hotplug a migration target would choose another number and reject the guest.
fn queues_property(params: &KvmParams, property: &str) -> String {
    match params.max_vcpus {
        0 => String::new(),
        max_vcpus => format!(",{property}={}", max_vcpus.min(QUEUES_MAX)),
    }
}

/// Returns the `bootindex` property if the firmware should boot from this device.
pub(crate) fn boot_index(params: &KvmParams, order: BootDevice, first: bool) -> &'static str {
    let boots = params.kernel_path.is_empty() && params.boot_order == order && first;
    if boots { ",bootindex=1" } else { "" }
}

/// Returns the disks of a guest, each with its position on its bus.
pub(crate) fn disks_with_positions(spec: &GuestSpec) -> impl Iterator<Item = (usize, &Volume)> {
    let devices = placed_machine(spec).devices.disks;
    spec.disks.iter().map(move |disk| (devices[&disk.uuid].attachment.position as usize, disk))
}

/// Returns the name of the block node for the disk at this position.
pub(crate) fn disk_node_name(position: usize) -> String {
    format!("node-disk{position}")
}

/// Returns the `-device` properties that identify a disk to the guest. A passthrough disk has the
/// identity of the node's device.
fn identity_properties(params: &KvmParams, device: &DiskDevice) -> String {
    let mut properties = String::new();
    if params.disk_type.is_passthrough() {
        return properties;
    }
    if let Some(serial) = &device.serial {
        properties.push_str(&format!(",serial={serial}"));
    }
    // Without this, QEMU uses the serial number, and refuses one of more than 20 characters.
    let scsi_id = device.device_id.as_ref().or(device.serial.as_ref());
    let port = disk_port(params, device);
    let is_scsi = matches!(port, DiskPort::Scsi { .. } | DiskPort::OwnScsi { .. });
    if let Some(id) = scsi_id.filter(|_| is_scsi) {
        properties.push_str(&format!(",device_id={id}"));
    }
    if let Some(wwn) = device.wwn.filter(|_| port != DiskPort::Virtio) {
        properties.push_str(&format!(",wwn={wwn}"));
    }
    if device.is_ssd && port != DiskPort::Virtio && params.disk_type != DiskType::ScsiCd {
        properties.push_str(",rotation_rate=1");
    }
    properties
}

/// Returns the `-device` value for a disk, which must be placed in `machine`.
pub(crate) fn disk_device(params: &KvmParams, machine: &Machine, disk: &Volume) -> String {
    let stored = &machine.devices.disks[&disk.uuid];
    let disk_idx = stored.attachment.position as usize;
    let node = disk_node_name(disk_idx);
    let id = device_id("disk", &disk.uuid.to_string());
    let scsi_disk = match bus(params.disk_type) {
        Bus::Scsi(device) => device,
        Bus::Ide | Bus::Virtio => "scsi-hd",
    };
    let device = match disk_port(params, stored) {
        DiskPort::Ide { bus, unit } => format!("ide-hd,bus=ide.{bus},unit={unit}"),
        DiskPort::Sata { port } => format!("ide-hd,bus=sata.{port}"),
        DiskPort::Scsi { target, lun: 0 } => format!("{scsi_disk},bus=scsi.0,scsi-id={target}"),
        DiskPort::Scsi { target, lun } => {
            format!("{scsi_disk},bus=scsi.0,scsi-id={target},lun={lun}")
        }
        DiskPort::OwnScsi { lun } => {
            format!("{scsi_disk},bus=scsi{disk_idx}.0,scsi-id=0,lun={lun}")
        }
        DiskPort::Virtio => {
            let is_unreliable = disk.template().features().ignores_write_zeroes;
            let zeroes = if is_unreliable { ",write-zeroes=off" } else { "" };
            let iothread = if params.disk_iothread {
                format!(",iothread={IOTHREAD_ID}")
            } else {
                String::new()
            };
            format!(
                "virtio-blk-pci{}{}{zeroes}{iothread}",
                device_address(params, &machine.board, stored.attachment.pci),
                queues_property(params, "num-queues")
            )
        }
    };
    let boot = boot_index(params, BootDevice::Disk, stored.attachment.boots);
    let write_cache = match params.disk_cache {
        DiskCache::Writethrough => ",write-cache=off",
        DiskCache::None | DiskCache::Writeback => ",write-cache=on",
        DiskCache::Default => "",
    };
    let errors = match params.disk_error {
        DiskErrorPolicy::Enospc if disk.template().features().full_pool_looks_broken => {
            ",werror=stop".to_owned()
        }
        DiskErrorPolicy::Enospc => String::new(),
        action => format!(",rerror={action},werror={action}"),
    };
    let identity = identity_properties(params, stored);
    format!("{device},drive={node},id={id}{write_cache}{errors}{boot}{identity}")
}

/// Returns the options of a disk's image for `-blockdev` and `blockdev-add`.
pub(crate) fn blockdev_options(
    params: &KvmParams,
    disk: &Volume,
    disk_path: &DiskPath,
    position: usize,
) -> Blockdev {
    let aio = (params.disk_aio != DiskAio::Threads).then(|| params.disk_aio.as_str());
    let driver = match disk_path {
        DiskPath::File(path) => BlockDriver::File { filename: path.display().to_string(), aio },
        DiskPath::BlockDevice(path) => {
            BlockDriver::HostDevice { filename: path.display().to_string(), aio }
        }
        DiskPath::Rbd(image) => {
            let gantry_host::RbdImage { pool, namespace, name, user, conf } = image.clone();
            BlockDriver::Rbd { pool, image: name, namespace, user, conf }
        }
    };
    // Shared disks bypass the page cache, so that two nodes never see different content.
    let template = disk.template();
    let is_shared = template.is_reachable_everywhere() || template.is_mirrored();
    let direct =
        params.disk_cache == DiskCache::None || is_shared || template.features().needs_direct_io;
    let cache = direct.then_some(CacheOptions { direct, no_flush: false });
    let discard = (params.disk_discard == DiskDiscard::Unmap).then_some(Discard::Unmap);
    let file = Box::new(Blockdev { cache, discard, ..Blockdev::new(driver) });
    let size = is_firmware_store(params, disk).then_some(STORE_BYTES);
    Blockdev {
        read_only: Some(disk.mode == DiskMode::Ro),
        cache,
        discard,
        ..Blockdev::new(BlockDriver::Raw { file, size }).with_name(&disk_node_name(position))
    }
}

fn with_cdroms(mut command: Command, spec: &GuestSpec, params: &KvmParams) -> Command {
    let scsi = cdrom_is_scsi(params);
    for (nth, (cd_idx, path)) in cdroms(params).enumerate() {
        let file = match CdMedium::parse(path) {
            CdMedium::Empty => String::new(),
            _ => format!(",format=raw,file={}", escape_commas(path)),
        };
        let device = if scsi {
            format!("scsi-cd,bus=scsi.0,scsi-id={}", cdrom_scsi_id(params, nth))
        } else {
            let (bus, unit) = free_ide_ports(spec, params)[nth];
            format!("ide-cd,bus=ide.{bus},unit={unit}")
        };
        let boot = if params.cdrom_boot_once && cd_idx == 0 {
            ",bootindex=0"
        } else {
            boot_index(params, BootDevice::Cdrom, nth == 0)
        };
        let id = cdrom_id(cd_idx);
        command = command
            .arg("-drive")
            .arg(format!("if=none,id=cd{cd_idx},media=cdrom,readonly=on{file}"))
            .args(["-device", &format!("{device},drive=cd{cd_idx}{boot},id={id}")]);
    }
    command
}

/// Translates `usb_devices` to QEMU devices. It accepts legacy names and QEMU's device names.
fn usb_devices(params: &KvmParams) -> Result<Vec<String>, HvError> {
    let words = params.usb_devices.split([',', ' ']).filter(|word| !word.is_empty());
    words
        .map(|word| match word {
            "mouse" => Ok("usb-mouse".to_owned()),
            "tablet" => Ok("usb-tablet".to_owned()),
            "keyboard" => Ok("usb-kbd".to_owned()),
            device if USB_DEVICES.contains(&device) => Ok(device.to_owned()),
            other => parse_host_device(other).ok_or_else(|| {
                let device_names = USB_DEVICES.join(", ");
                let accepted =
                    format!("one of mouse, tablet, keyboard, host:VENDOR:PRODUCT, {device_names}");
                invalid("usb_devices", other, &accepted)
            }),
        })
        .collect()
}

fn parse_host_device(word: &str) -> Option<String> {
    let (vendor, product) = word.strip_prefix("host:")?.split_once(':')?;
    let is_id = |id: &str| id.len() == 4 && id.bytes().all(|b| b.is_ascii_hexdigit());
    (is_id(vendor) && is_id(product))
        .then(|| format!("usb-host,vendorid=0x{vendor},productid=0x{product}"))
}

fn with_usb(mut command: Command, params: &KvmParams, board: &Board) -> Command {
    let mut devices = usb_devices(params).unwrap_or_default();
    match params.usb_mouse {
        // A tablet reports absolute positions, so the guest's pointer follows the viewer's.
        None if params.has_display() => devices.insert(0, "usb-tablet".to_owned()),
        None => {}
        Some(pointer) => devices.insert(0, format!("usb-{pointer}")),
    }
    if devices.is_empty() {
        return command;
    }
    if board.usb.is_none() {
        command = command.arg("-usb");
    }
    devices.iter().fold(command, |command, device| command.args(["-device", device]))
}

fn parse_sound_cards(params: &KvmParams) -> Result<Vec<&'static str>, HvError> {
    let mut devices = Vec::new();
    for word in params.soundhw.split(',').filter(|word| !word.is_empty()) {
        let Some((_, card_devices)) = SOUND_CARDS.iter().find(|(name, _)| *name == word) else {
            let known: Vec<&str> = SOUND_CARDS.iter().map(|(name, _)| *name).collect();
            return Err(invalid("soundhw", word, &format!("one of {}", known.join(", "))));
        };
        devices.extend(*card_devices);
    }
    Ok(devices)
}

/// Returns how many of the guest's sound cards need a PCI slot.
pub(super) fn n_pci_sound_cards(params: &KvmParams) -> usize {
    let devices = parse_sound_cards(params).unwrap_or_default();
    devices.into_iter().filter(|device| PCI_SOUND_CARDS.contains(device)).count()
}

fn with_sound(mut command: Command, plan: &LaunchPlan<'_>) -> Command {
    let params = plan.params;
    let devices = parse_sound_cards(params).unwrap_or_default();
    if devices.is_empty() {
        return command;
    }
    // Only a SPICE viewer can play sound.
    let driver = if params.spice_bind.is_empty() { "none" } else { "spice" };
    command = command.args(["-audiodev", &format!("{driver},id=audio0")]);
    for device in devices {
        let audiodev = if device == "intel-hda" { "" } else { ",audiodev=audio0" };
        let is_ich9 = device == "intel-hda" && plan.spec.machine.board.has_ich9_sound;
        let model = if is_ich9 { "ich9-intel-hda" } else { device };
        let address = if PCI_SOUND_CARDS.contains(&device) {
            controller_address(plan.spec, Controller::Sound)
        } else {
            String::new()
        };
        command = command.args(["-device", &format!("{model}{address}{audiodev}")]);
    }
    command
}
