//! The chipset of a Proxmox guest, its PCI bridges, and the address of each device.
//!
//! Guests name their interfaces and the paths of their disks by bus numbers, which the firmware
//! counts over all bridges. So even the empty bridges are reproduced.

use gantry_model::config::machine::{Board, Bridge, BridgeModel, Controller, PciAddress, UsbModel};

use super::config::{Config, Properties};
use super::{ProxmoxError, Version, invalid};
use crate::machine::Machine;

/// From this machine version on, `pci.4` exists even without a device on it.
const FOURTH_BRIDGE_SINCE: Version = (11, 1);

/// Linux guests on q35 that are older keep the hotplug, and so the interface names, of their time.
const ACPI_HOTPLUG_SINCE: Version = (6, 1);

/// From this version on, a Windows guest without a machine version keeps the one it was created
/// with. Older guests stay at 5.1, because a later change of ACPI resets their network settings.
const WINDOWS_CREATION_SINCE: Version = (9, 1);
const OLD_WINDOWS_VERSION: Version = (5, 1);

/// The number of `hostpci` devices, of which the first four always have a root port on q35.
const HOSTPCI_MAX: u8 = 16;

pub(super) struct Chipset {
    pub(super) is_q35: bool,
    /// The version of the machine type that the guest has last run with, or a lower bound.
    pub(super) version: Version,
    /// Whether `version` is exact.
    pub(super) is_version_known: bool,
    /// Whether each SCSI disk has a controller of its own.
    pub(super) has_single_scsi: bool,
    has_native_hotplug: bool,
    has_fourth_bridge: bool,
    has_legacy_igd: bool,
    /// The numbers of the `hostpci` devices that have added a root port.
    extra_ports: Vec<u8>,
}

/// Parses the start of a text such as `9.0.2`.
pub(super) fn parse_version(text: &str) -> Option<Version> {
    let mut numbers = text.split(|letter: char| !letter.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

impl Chipset {
    pub(super) fn read(
        config: &mut Config,
        qemu: Option<Version>,
        machine: &mut Machine,
    ) -> Result<Self, ProxmoxError> {
        let mut properties = config.take_properties("machine", "type").unwrap_or_default();
        let name = properties.take("type").unwrap_or_else(|| "pc".to_owned());
        // `+pve1` and `.pxe` are Proxmox's own revisions, which only a running guest would notice.
        let model = name.split('+').next().unwrap_or_default().trim_end_matches(".pxe");
        let is_q35 = model.contains("q35");
        if !model.starts_with("pc") && model != "q35" {
            return Err(invalid("machine", &name, "pc, q35 or a version of them"));
        }
        for (property, value) in properties.rest() {
            machine.report.lose(&properties.label(property), value);
        }

        let pinned = model.rsplit('-').next().and_then(parse_version);
        let meta = config.take_properties("meta", "").unwrap_or_default();
        let created = meta.get("creation-qemu").and_then(parse_version).unwrap_or_default();
        let is_linux = config.get("ostype") == Some("l26");
        let is_windows = config.get("ostype").is_some_and(|name| name.starts_with('w'));
        let implied = if created < WINDOWS_CREATION_SINCE { OLD_WINDOWS_VERSION } else { created };
        let implied = (is_windows && pinned.is_none()).then_some(implied);
        let family = if is_q35 { "q35" } else { "i440fx" };
        let model = implied
            .map_or(model.to_owned(), |(major, minor)| format!("pc-{family}-{major}.{minor}"));
        machine.set_kvm("machine_version", &model);
        machine.report.keep("machine", model);
        let exact = pinned.or(implied).or(qemu);
        let version = exact.unwrap_or(created);

        let hostpci = |index: u8| {
            let text = config.get(&format!("hostpci{index}"));
            Properties::parse("", text.unwrap_or_default(), "host")
        };
        let has_flag = |index: &u8, name| hostpci(*index).get(name) == Some("1");
        let controller = config.get("scsihw").unwrap_or("lsi");
        let has_third_lsi = controller.starts_with("lsi")
            && (14..=30).any(|index| config.get(&format!("scsi{index}")).is_some());
        Ok(Self {
            is_q35,
            version,
            is_version_known: exact.is_some(),
            has_single_scsi: controller == "virtio-scsi-single",
            has_native_hotplug: is_q35
                && is_linux
                && pinned.is_none()
                && created < ACPI_HOTPLUG_SINCE,
            has_fourth_bridge: version >= FOURTH_BRIDGE_SINCE || has_third_lsi,
            has_legacy_igd: (0..HOSTPCI_MAX).any(|index| has_flag(&index, "legacy-igd")),
            extra_ports: (4..HOSTPCI_MAX).filter(|index| has_flag(index, "pcie")).collect(),
        })
    }

    /// Whether the guest may have had a bridge that shifts the buses behind `pci.1`.
    pub(super) fn may_lack_fourth_bridge(&self) -> bool {
        !self.has_fourth_bridge && !self.is_version_known
    }

    /// The address of a slot on Proxmox's bus `pci.N`, for N up to 3.
    pub(super) fn address(&self, bus: u8, slot: u8) -> PciAddress {
        match bus {
            // Bus 1 is behind the DMI bridge, which carries the other bridges.
            _ if self.is_q35 => PciAddress::Bridged { bus: bus + 2, slot },
            0 => PciAddress::Slot(slot),
            _ => PciAddress::Bridged { bus, slot },
        }
    }

    pub(super) fn nic_address(&self, index: u8) -> PciAddress {
        if index < 6 { self.address(0, 18 + index) } else { self.address(1, index - 5) }
    }

    pub(super) fn virtio_address(&self, index: u8) -> PciAddress {
        if index < 6 { self.address(0, 10 + index) } else { self.address(2, index - 5) }
    }

    /// The address of the controller that `virtio-scsi-single` gives to a disk.
    pub(super) fn single_scsi_address(&self, index: u8) -> PciAddress {
        self.address(3, index + 1)
    }

    pub(super) fn board(&self) -> Board {
        // New disks share a controller. With `virtio-scsi-single` on pc, a bridge has its slot.
        let scsi_slot = if self.has_single_scsi { 6 } else { 5 };
        let controllers = [
            (Controller::Balloon, self.address(0, 3)),
            (Controller::Watchdog, self.address(0, 4)),
            (Controller::Scsi, self.address(0, scsi_slot)),
            (Controller::Sata, self.address(0, 7)),
            (Controller::Serial, self.address(0, 8)),
            (Controller::SpiceSerial, self.address(0, 9)),
            (Controller::Rng, self.address(1, 29)),
            (Controller::Sound, self.address(2, 12)),
        ];
        let mut bridges = if self.is_q35 { self.q35_bridges() } else { self.pc_bridges() };
        if self.has_fourth_bridge {
            bridges.push(pci_bridge(4, self.address(1, 28)));
        }
        Board {
            controllers: controllers.into(),
            bridges,
            usb: Some(UsbModel::Chipset),
            has_native_hotplug: self.has_native_hotplug,
            ..Board::default()
        }
    }

    fn pc_bridges(&self) -> Vec<Bridge> {
        let second = if self.has_legacy_igd { self.address(1, 30) } else { self.address(0, 31) };
        let mut bridges = vec![pci_bridge(1, self.address(0, 30)), pci_bridge(2, second)];
        if self.has_single_scsi {
            bridges.push(pci_bridge(3, self.address(0, 5)));
        }
        bridges
    }

    fn q35_bridges(&self) -> Vec<Bridge> {
        let dmi = Bridge { model: BridgeModel::DmiToPci, ..pci_bridge(0, PciAddress::Slot(30)) };
        let mut bridges = vec![dmi];
        bridges.extend((1..=4).map(|slot| pci_bridge(slot, PciAddress::Bridged { bus: 1, slot })));
        bridges.extend((0..4).map(|index| root_port(index, 28, index)));
        // Firmware finds the functions of a slot only if function 0 exists.
        let place = |index: u8| (16 + (index - 4) / 8, (index - 4) % 8);
        for &index in &self.extra_ports {
            let (slot, function) = place(index);
            if self.extra_ports.iter().any(|other| place(*other) == (slot, 0)) {
                bridges.push(root_port(index, slot, function));
            }
        }
        bridges
    }
}

fn pci_bridge(chassis: u8, address: PciAddress) -> Bridge {
    Bridge { model: BridgeModel::Pci { chassis }, address, function: 0, is_multifunction: false }
}

fn root_port(index: u8, slot: u8, function: u8) -> Bridge {
    Bridge {
        model: BridgeModel::RootPort { chassis: index + 1, port: index + 1 },
        address: PciAddress::Slot(slot),
        function,
        is_multifunction: true,
    }
}
