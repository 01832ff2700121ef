//! The drives of a Proxmox guest, its boot order, and the disks of its firmware.

use gantry_model::config::FirmwareDisk;
use gantry_model::config::machine::{Attachment, DeviceLabel, DiskDevice, DiskPort, PciAddress};
use gantry_model::params::{DiskCache, DiskType, Firmware, ScsiController};
use gantry_model::units::MiB;

use super::board::Chipset;
use super::config::{Config, Properties, decode};
use super::{Origin, ProxmoxError, Version, invalid};
use crate::firmware;
use crate::layout::{Layout, LayoutDisk, SATA_PORTS};
use crate::machine::{Disk, Machine};
use crate::settings::Settings;

/// From this machine version on, a SCSI disk is identified by its drive even if it has a serial.
const DRIVE_ID_SINCE: Version = (10, 0);

/// The number of disks on one LSI controller. An instance has only the first controller.
const LSI_DISKS: u8 = 7;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bus {
    Ide,
    Scsi,
    Virtio,
    Sata,
}

/// The prefix of each bus and its number of drives, in the order in which Proxmox adds them.
const BUSES: [(Bus, &str, u8); 4] = [
    (Bus::Ide, "ide", 4),
    (Bus::Scsi, "scsi", 31),
    (Bus::Virtio, "virtio", 16),
    (Bus::Sata, "sata", SATA_PORTS),
];

/// Where Proxmox keeps the content of a disk.
pub(super) struct Volume {
    /// The key in the configuration, such as `scsi0`.
    pub(super) drive: String,
    /// Such as `local-lvm:vm-100-disk-0`.
    pub(super) id: String,
    /// QEMU's name for its format. It comes from the name, never from the content.
    pub(super) format: &'static str,
}

struct Drive {
    bus: Bus,
    index: u8,
    volume: Volume,
    disk: Disk,
    properties: Properties,
}

/// Adds the disks to `layout`, and returns their volumes in the same order.
pub(super) fn read(
    config: &mut Config,
    chipset: &Chipset,
    origin: &Origin<'_>,
    layout: &mut Layout,
    machine: &mut Machine,
) -> Result<Vec<Volume>, ProxmoxError> {
    layout.scsi_controller = read_controller(config, &mut machine.report)?;
    let mut drives = Vec::new();
    for (bus, prefix, n_drives) in BUSES {
        for index in 0..n_drives {
            let key = format!("{prefix}{index}");
            let Some(mut properties) = config.take_properties(&key, "file") else { continue };
            if let Some((volume, disk)) = read_volume(&mut properties, origin, &mut machine.report)?
            {
                drives.push(Drive { bus, index, volume, disk, properties });
            }
        }
    }
    read_boot_order(config, &mut drives, machine);
    for (number, drive) in drives.iter_mut().enumerate() {
        let size = match MiB::from_bytes_floor(drive.disk.capacity_bytes) {
            MiB(0) => String::new(),
            size => format!("{} ", size.in_words()),
        };
        let key = drive.volume.drive.clone();
        machine.report.keep(&key, format!("disk {number}: {size}from {}", drive.volume.id));
        let device = read_device(drive, chipset, layout.scsi_controller, &mut machine.report)?;
        layout.disks.push(LayoutDisk { key, disk: std::mem::take(&mut drive.disk), device });
    }
    read_tuning(&mut drives, layout.disk_type(), machine)?;
    Ok(drives.into_iter().map(|drive| drive.volume).collect())
}

fn read_controller(
    config: &mut Config,
    report: &mut Settings,
) -> Result<ScsiController, ProxmoxError> {
    let Some(name) = config.take("scsihw") else { return Ok(ScsiController::Lsi) };
    report.keep("scsihw", &name);
    if name == "virtio-scsi-single" {
        return Ok(ScsiController::VirtioScsiPci);
    }
    ScsiController::from_name(&name).ok_or_else(|| invalid("scsihw", &name, "a SCSI controller"))
}

/// Returns `None`, and reports why, unless the drive has a disk whose content can be copied.
fn read_volume(
    properties: &mut Properties,
    origin: &Origin<'_>,
    report: &mut Settings,
) -> Result<Option<(Volume, Disk)>, ProxmoxError> {
    let key = properties.key.clone();
    let id = properties.take("file").or_else(|| properties.take("volume"));
    let id = id.ok_or_else(|| invalid(&key, "", "a volume"))?;
    let is_cdrom = properties.take("media").as_deref() == Some("cdrom");
    let storage = id.split_once(':').map(|(storage, _)| storage).filter(|name| is_storage(name));
    let loss = match storage {
        _ if id.contains("cloudinit") && is_cdrom => {
            "the drive of cloud-init; the guest keeps what that has set up".to_owned()
        }
        None if id == "none" => "an empty drive".to_owned(),
        _ if is_cdrom || id == "cdrom" => {
            format!("a CD drive with {id}; `gantry instance set --cdrom` adds one")
        }
        None => format!("{id} belongs to the host, and its DATA IS NOT COPIED"),
        Some(_) if origin.saved_drives.is_some_and(|saved| !saved.contains(&key)) => {
            format!("{id} is not in the backup, and its DATA IS NOT COPIED")
        }
        Some(storage) => {
            let size = properties.take("size");
            let capacity_bytes = size.map(|text| parse_size(&key, &text)).transpose()?;
            let disk = Disk {
                capacity_bytes: capacity_bytes.unwrap_or_default(),
                storage: Some(storage.to_owned()),
                ..Disk::default()
            };
            let mut formats = ["qcow2", "vmdk"].into_iter();
            let format = formats.find(|format| id.rsplit('.').next() == Some(format));
            let format = format.unwrap_or("raw");
            if let Some(named) = properties.take("format").filter(|named| named != format) {
                return Err(invalid(&key, &named, "the format that the volume's name has"));
            }
            return Ok(Some((Volume { drive: key, id, format }, disk)));
        }
    };
    report.lose(&key, loss);
    Ok(None)
}

fn is_storage(name: &str) -> bool {
    name.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter))
}

/// Parses a size such as `32G`, `1.5T` or `4096`, which is in bytes.
fn parse_size(key: &str, text: &str) -> Result<u64, ProxmoxError> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let power = ["", "K", "M", "G", "T"].iter().position(|known| *known == unit);
    let bytes = power.zip(number.parse::<f64>().ok());
    let bytes = bytes.map(|(power, number)| number * 1024_f64.powi(power as i32));
    let bytes = bytes.filter(|bytes| (0.0..1e18).contains(bytes));
    bytes.map(|bytes| bytes as u64).ok_or_else(|| invalid(key, text, "a size such as 32G"))
}

/// Puts the disk that boots first. An instance has one boot device; the firmware then tries others.
fn read_boot_order(config: &mut Config, drives: &mut [Drive], machine: &mut Machine) {
    let mut boot = config.take_properties("boot", "legacy").unwrap_or_default();
    let boot_disk = config.take("bootdisk");
    let mut order: Vec<String> = match boot.take("order") {
        Some(list) => list.split([';', ' ']).map(str::to_owned).collect(),
        None => {
            let letters = boot.take("legacy").unwrap_or_else(|| "cdn".to_owned());
            let device = |letter| match letter {
                'c' => boot_disk.clone().or(drives.first().map(|drive| drive.volume.drive.clone())),
                'n' => Some("net0".to_owned()),
                _ => None,
            };
            letters.chars().filter_map(device).collect()
        }
    };
    let find = |key: &String| drives.iter().position(|drive| drive.volume.drive == *key);
    order
        .retain(|key| find(key).is_some() || (key.starts_with("net") && config.get(key).is_some()));
    let n_boot_disks = order.iter().filter_map(find).count();
    if let Some(position) = order.iter().find_map(find) {
        drives[..=position].rotate_right(1);
    }
    let from_network = order.first().is_some_and(|key| key.starts_with("net"));
    machine.set_kvm("boot_order", if from_network { "network" } else { "disk" });
    let report = &mut machine.report;
    match (order.first(), drives.first()) {
        _ if from_network => {
            report.change("boot", "from interface 0, then as the firmware chooses");
        }
        (Some(key), _) if n_boot_disks == 1 => report.keep("boot", format!("from {key}")),
        (Some(key), _) => {
            report.change("boot", format!("from {key}, then as the firmware chooses"));
        }
        (None, Some(first)) => report.change("boot", format!("from {}", first.volume.drive)),
        (None, None) => report.lose("boot", "the instance has no disk to boot from"),
    }
}

fn find_port(
    drive: &Drive,
    chipset: &Chipset,
    controller: ScsiController,
) -> (Option<DiskPort>, Option<PciAddress>) {
    let index = drive.index;
    let port = match drive.bus {
        Bus::Virtio => return (Some(DiskPort::Virtio), Some(chipset.virtio_address(index))),
        Bus::Scsi if chipset.has_single_scsi => {
            let address = chipset.single_scsi_address(index);
            return (Some(DiskPort::OwnScsi { lun: index }), Some(address));
        }
        Bus::Scsi if controller.is_narrow() && index >= LSI_DISKS => return (None, None),
        Bus::Scsi if controller.is_narrow() || controller == ScsiController::Pvscsi => {
            DiskPort::Scsi { target: index, lun: 0 }
        }
        Bus::Scsi => DiskPort::Scsi { target: 0, lun: index },
        Bus::Sata => DiskPort::Sata { port: index },
        Bus::Ide if chipset.is_q35 => DiskPort::Ide { bus: index / 2 + index % 2 * 2, unit: 0 },
        Bus::Ide => DiskPort::Ide { bus: index / 2, unit: index % 2 },
    };
    (Some(port), None)
}

fn read_device(
    drive: &mut Drive,
    chipset: &Chipset,
    controller: ScsiController,
    report: &mut Settings,
) -> Result<DiskDevice, ProxmoxError> {
    let (port, pci) = find_port(drive, chipset, controller);
    let key = &drive.volume.drive;
    let properties = &mut drive.properties;
    let is_behind_first_bridge = match drive.bus {
        Bus::Scsi => chipset.has_single_scsi && chipset.is_q35,
        Bus::Virtio => drive.index >= 6,
        Bus::Ide | Bus::Sata => false,
    };
    if is_behind_first_bridge && chipset.may_lack_fourth_bridge() {
        report.change(
            key,
            "its link in /dev/disk/by-path changes if the host had QEMU 11.1 or later",
        );
    }

    let mut serial = None;
    if let Some(text) = properties.take("serial") {
        serial = DeviceLabel::try_from(decode(&text)).ok();
        match &serial {
            Some(label) => report.keep(&properties.label("serial"), label.to_string()),
            None => report.lose(&properties.label("serial"), "it has unusual characters"),
        }
    }
    let is_named_by_serial = serial.is_some() && chipset.version < DRIVE_ID_SINCE;
    if drive.bus == Bus::Scsi && is_named_by_serial && !chipset.is_version_known {
        report.change(key, "its link in /dev/disk/by-id changes if the host had QEMU 10 or later");
    }
    let device_id = DeviceLabel::try_from(format!("drive-{key}")).ok();
    let parse_wwn = |text: String| {
        let wwn = u64::from_str_radix(text.trim_start_matches("0x"), 16);
        wwn.map_err(|_| invalid(key, &text, "a wwn of 16 hexadecimal digits"))
    };
    Ok(DiskDevice {
        attachment: Attachment { pci, ..Attachment::default() },
        device_id: device_id.filter(|_| drive.bus == Bus::Scsi && !is_named_by_serial),
        serial,
        port,
        wwn: properties.take("wwn").map(parse_wwn).transpose()?,
        is_ssd: properties.take_flag("ssd")? == Some(true),
    })
}

/// An instance has one value for all its disks. Reports the properties that remain after that.
fn read_tuning(
    drives: &mut [Drive],
    disk_type: DiskType,
    machine: &mut Machine,
) -> Result<(), ProxmoxError> {
    let caches: Vec<_> = drives.iter().map(|drive| drive.properties.get("cache")).collect();
    let shared_cache = caches.first().filter(|first| caches.iter().all(|cache| cache == *first));
    let shared_cache = shared_cache.and_then(|cache| DiskCache::from_name((*cache)?));
    if let Some(cache) = shared_cache {
        machine.set_kvm("disk_cache", cache.as_str());
        machine.report.keep("cache", cache.as_str());
    }
    let mut n_discarding = 0;
    for Drive { properties, bus, .. } in drives.iter_mut() {
        if shared_cache.is_some() {
            properties.take("cache");
        }
        n_discarding += usize::from(properties.take("discard").as_deref() == Some("on"));
        if properties.take_flag("iothread")? == Some(true) {
            if *bus == Bus::Virtio && disk_type == DiskType::Paravirtual {
                machine.set_kvm("disk_iothread", "True");
                machine.report.change(&properties.label("iothread"), "all disks share one thread");
            } else {
                machine.report.lose(&properties.label("iothread"), "QEMU's main thread serves it");
            }
        }
        for (name, value) in properties.rest() {
            machine.report.lose(&properties.label(name), explain_loss(name, value));
        }
    }
    if n_discarding > 0 {
        machine.set_kvm("disk_discard", "unmap");
        if n_discarding == drives.len() {
            machine.report.keep("discard", "on");
        } else {
            machine.report.change("discard", "it is on for all disks");
        }
    }
    Ok(())
}

fn explain_loss(name: &str, value: &str) -> String {
    let advice = match name {
        "ro" => "the guest can write to the disk",
        "backup" | "replicate" => "backups and replicas have all disks of an instance",
        "shared" => "the instance gets a copy of its own",
        "model" | "product" | "vendor" => "its link in /dev/disk/by-id changes",
        "cache" | "aio" => "-H sets one value for all disks",
        _ if name.starts_with("mbps") || name.starts_with("iops") || name.starts_with("bps") => {
            "--limit-disk-read and its like set limits"
        }
        _ => return value.to_owned(),
    };
    format!("{value}; {advice}")
}

/// Adds the disks of UEFI and of the TPM behind the others, and returns their volumes.
pub(super) fn read_firmware(
    config: &mut Config,
    chipset: &Chipset,
    origin: &Origin<'_>,
    machine: &mut Machine,
) -> Result<Vec<Volume>, ProxmoxError> {
    let has_uefi = config.take("bios").as_deref() == Some("ovmf");
    let variables = config.take_properties("efidisk0", "file");
    let has_property =
        |name, value| variables.as_ref().is_some_and(|disk| disk.get(name) == Some(value));
    // On q35, Proxmox runs the build with secure boot whether or not keys are enrolled.
    let firmware = match (has_uefi, chipset.is_q35 && has_property("efitype", "4m")) {
        (false, _) => Firmware::Bios,
        (true, false) => Firmware::Uefi,
        (true, true) => Firmware::UefiSecure,
    };
    machine.set_kvm("firmware", firmware.as_str());
    machine.set_kvm("kernel_path", "");
    machine.report.keep("bios", firmware.as_str());
    if firmware == Firmware::Uefi && has_property("pre-enrolled-keys", "1") {
        machine.report.lose("secure boot", "it needs the chipset q35");
    }

    let mut volumes = Vec::new();
    let tpm = config.take_properties("tpmstate0", "file");
    for (kind, properties) in [(FirmwareDisk::Variables, variables), (FirmwareDisk::Tpm, tpm)] {
        let Some(mut properties) = properties else { continue };
        let key = properties.key.clone();
        if kind == FirmwareDisk::Variables && !has_uefi {
            machine.report.lose(&key, "the guest boots with a BIOS, and does not use it");
        } else if kind == FirmwareDisk::Tpm && properties.get("version") != Some("v2.0") {
            machine.report.lose(&key, "a TPM 1.2; encrypted disks need their recovery keys");
        } else if let Some((volume, disk)) =
            read_volume(&mut properties, origin, &mut machine.report)?
        {
            if kind == FirmwareDisk::Tpm {
                machine.set_kvm("tpm", "True");
                let detail = "it keeps its keys but measures other firmware, so encrypted disks \
                              may need their recovery keys";
                machine.report.change(&key, detail);
            } else {
                machine.report.keep(&key, format!("boot entries and keys from {}", volume.id));
            }
            machine.disks.push(Disk { storage: disk.storage, ..firmware::disk(kind) });
            volumes.push(volume);
        }
    }
    Ok(volumes)
}
