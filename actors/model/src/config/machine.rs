//! The stored machine of an instance: what its guest recognizes it and its devices by.
//!
//! Parameters say which kinds of devices a guest has. The machine says where they are and what they
//! are called, which depends on the past of the instance and so cannot be derived.

mod placement;
mod ports;
#[cfg(test)]
mod tests;
mod topology;

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::placement::{Buses, DISK_SLOTS_END, NIC_SLOTS, Q35_USB_SLOT};
pub use self::ports::{DeviceTypes, DiskPort};
pub use self::topology::{Bridge, BridgeModel, InvalidMachine};
use crate::config::{Disk, Instance};
use crate::ids::{DiskUuid, InstanceUuid, NicUuid};
use crate::params::{HvParams, NicType};

/// The slot of a new machine's SCSI controller: the last one below the disks. If QEMU chose it, the
/// path of every SCSI disk would change with the display.
const SCSI_CONTROLLER_SLOT: u8 = 11;

/// Maximum length of a [`DeviceLabel`], which is QEMU's limit for SCSI disks.
const LABEL_BYTES_MAX: usize = 36;

/// The length of the serial numbers that Gantry chooses. Virtio and IDE truncate longer ones.
const SERIAL_BYTES: usize = 20;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The identity of a machine and the addresses of its devices. Only kvm uses it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Machine {
    pub identity: Identity,
    #[serde(default, skip_serializing_if = "is_default")]
    pub board: Board,
    #[serde(default, skip_serializing_if = "is_default")]
    pub devices: Devices,
}

/// The ids by which a guest tells whether it is still the same machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Identity {
    /// The UUID in the SMBIOS tables. `None` is the UUID of the instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uuid: Option<Uuid>,
    /// cloud-init's instance id. `None` is the UUID of the machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloud_init_id: Option<Uuid>,
    /// The VM generation id, which changes whenever the disks go back in time. With `None` the
    /// guest has no such device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<Uuid>,
}

impl Identity {
    /// The identity of a new machine.
    #[must_use]
    pub fn new(generation: Uuid) -> Self {
        Self { uuid: None, cloud_init_id: None, generation: Some(generation) }
    }

    /// The UUID that the guest of `instance` sees.
    #[must_use]
    pub fn effective_uuid(&self, instance: InstanceUuid) -> Uuid {
        self.uuid.unwrap_or(instance.0)
    }

    /// The id that cloud-init in the guest of `instance` sees.
    #[must_use]
    pub fn effective_cloud_init_id(&self, instance: InstanceUuid) -> Uuid {
        self.cloud_init_id.unwrap_or_else(|| self.effective_uuid(instance))
    }
}

/// The parts of a machine other than its disks and NICs. Most of them describe a machine that
/// another program has started, because a migration needs the same one on both sides.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Board {
    /// QEMU gives a controller that is not listed the first free slot. Where that could be the slot
    /// of another device, [`Machine::place`] lists them all, including those that the guest lacks.
    pub controllers: BTreeMap<Controller, PciAddress>,
    /// The PCI bridges, in the order in which QEMU creates them. Without any, the disks and NICs of
    /// a q35 machine are on one bridge that Gantry adds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bridges: Vec<Bridge>,
    /// A USB controller that is present even without USB devices. With `None`, the chipset's is
    /// added if a device needs it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usb: Option<UsbModel>,
    /// Whether it has QEMU's default devices: a parallel port and, on `pc`, empty CD and floppy
    /// drives.
    #[serde(skip_serializing_if = "is_default")]
    pub has_default_devices: bool,
    /// Whether the memory has exactly the configured size even under emulation.
    #[serde(skip_serializing_if = "is_default")]
    pub has_exact_memory: bool,
    /// Whether the sound card `hda` is the ICH9 model, which virt-install chooses for q35.
    #[serde(skip_serializing_if = "is_default")]
    pub has_ich9_sound: bool,
    /// Whether SPICE's agent uses [`Controller::Serial`] too, as with libvirt.
    #[serde(skip_serializing_if = "is_default")]
    pub has_shared_serial_bus: bool,
    /// Whether it has only what Ganeti would give it: QEMU's default CPU model, no random number
    /// generator and no generation id. New disks and NICs get the lowest free slots, and no serial
    /// numbers.
    #[serde(skip_serializing_if = "is_default")]
    pub follows_ganeti: bool,
    /// Whether q35 leaves hotplug to its bridges instead of ACPI, as it did before QEMU 6.1. Linux
    /// then names interfaces differently.
    #[serde(skip_serializing_if = "is_default")]
    pub has_native_hotplug: bool,
    /// The parameters with which the machine was imported. [`DiskDevice::port`] and
    /// [`NicDevice::model`] hold only until the operator chooses others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub imported_types: Option<DeviceTypes>,
}

impl Board {
    /// The slot of the graphics card. QEMU creates it right after the chipset, so it cannot move.
    #[must_use]
    pub fn graphics_slot(is_q35: bool) -> u8 {
        if is_q35 { 1 } else { 2 }
    }

    /// The board of a guest that Ganeti starts. QEMU gives the controllers their slots in the order
    /// of the command line.
    pub fn for_ganeti() -> Self {
        Self {
            usb: Some(UsbModel::Chipset),
            has_default_devices: true,
            has_exact_memory: true,
            follows_ganeti: true,
            ..Self::default()
        }
    }

    /// Whether USB devices use the controller of the chipset.
    #[must_use]
    pub fn has_chipset_usb(&self) -> bool {
        matches!(self.usb, None | Some(UsbModel::Chipset))
    }
}

/// A PCI device of which a machine has at most one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Controller {
    /// The memory balloon.
    Balloon,
    /// The random number generator.
    Rng,
    /// The controller of disks with [`DiskPort::Sata`]. It is added even if the chipset has one.
    Sata,
    /// The controller of SCSI disks and CD drives.
    Scsi,
    /// The controller of cloud-init's seed.
    Seed,
    /// The serial bus of the guest agent.
    Serial,
    /// The PCI sound card.
    Sound,
    /// The serial bus of SPICE's agent, unless [`Board::has_shared_serial_bus`].
    SpiceSerial,
    /// The controller that [`Board::usb`] selects, unless it is the chipset's.
    Usb,
    /// The watchdog.
    Watchdog,
}

impl fmt::Display for Controller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Balloon => "balloon",
            Self::Rng => "rng",
            Self::Sata => "sata",
            Self::Scsi => "scsi",
            Self::Seed => "seed",
            Self::Serial => "serial",
            Self::Sound => "sound",
            Self::SpiceSerial => "spice_serial",
            Self::Usb => "usb",
            Self::Watchdog => "watchdog",
        })
    }
}

/// A kind of USB controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum UsbModel {
    /// The one that is part of the chipset, as with Ganeti.
    Chipset,
    /// USB 2 with three companions in the same slot, as virt-install creates for older systems.
    /// It needs an address in [`Board::controllers`].
    Ich9,
    /// USB 3 with 15 ports of each speed, as virt-install creates for current systems.
    Xhci,
}

/// Where a PCI device is plugged in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum PciAddress {
    /// A slot of the root bus, or of the bridge that Gantry adds for disks and NICs on q35.
    Slot(u8),
    /// A slot behind one of [`Board::bridges`], whose buses count from 1.
    Bridged { bus: u8, slot: u8 },
}

impl PciAddress {
    /// The slot on its bus.
    #[must_use]
    pub fn slot(self) -> u8 {
        match self {
            Self::Slot(slot) | Self::Bridged { slot, .. } => slot,
        }
    }
}

impl fmt::Display for PciAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Slot(slot) => write!(f, "slot {slot}"),
            Self::Bridged { bus, slot } => write!(f, "bus {bus} slot {slot}"),
        }
    }
}

/// The disks and NICs of a machine. [`Machine::place`] adds those that are missing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Devices {
    /// By [`Disk::stable_id`] in an instance, and by the id of the volume in a guest spec.
    pub disks: BTreeMap<DiskUuid, DiskDevice>,
    pub nics: BTreeMap<NicUuid, NicDevice>,
}

/// The address of a disk or NIC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Attachment {
    /// Unique among the disks, or among the NICs. It selects the SCSI id, IDE port or ISA card.
    pub position: u32,
    /// `None` if it is not a PCI device.
    pub pci: Option<PciAddress>,
    /// Whether the firmware boots from this one, if it boots from such a device at all.
    #[serde(default, skip_serializing_if = "is_default")]
    pub boots: bool,
}

impl Attachment {
    /// Whether two disks, or two NICs, cannot have these two addresses at the same time.
    #[must_use]
    pub fn collides_with(&self, other: &Self) -> bool {
        self.position == other.position || self.shares_pci_address(other)
    }

    /// Whether both are PCI devices with the same address.
    #[must_use]
    pub fn shares_pci_address(&self, other: &Self) -> bool {
        self.pci.is_some() && self.pci == other.pci
    }
}

impl fmt::Display for Attachment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.pci {
            Some(address) => write!(f, "{address}"),
            None => write!(f, "unit {}", self.position),
        }
    }
}

/// How a guest sees a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskDevice {
    pub attachment: Attachment,
    /// `None` leaves it to QEMU, as Ganeti does.
    pub serial: Option<DeviceLabel>,
    /// The device identification of a SCSI disk. `None` is the serial number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device_id: Option<DeviceLabel>,
    /// With `None`, `disk_type` chooses the bus and the position chooses the address. If a position
    /// would select this port, the disk must have it, so that no new disk gets the port too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<DiskPort>,
    /// The World Wide Name of an IDE or SCSI disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wwn: Option<u64>,
    /// Whether an IDE or SCSI disk reports that it does not rotate.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_ssd: bool,
}

impl DiskDevice {
    /// Whether its attachment needs a PCI address.
    #[must_use]
    pub fn is_pci(&self, buses: &Buses) -> bool {
        self.port.map_or(buses.has_pci_disks, DiskPort::is_pci)
    }

    /// Where the guest sees it, such as `slot 12`, `unit 1` or `SATA 0`.
    #[must_use]
    pub fn describe_address(&self) -> String {
        match self.port {
            None | Some(DiskPort::Virtio) => self.attachment.to_string(),
            Some(port @ DiskPort::OwnScsi { .. }) => format!("{} {port}", self.attachment),
            Some(port) => port.to_string(),
        }
    }
}

/// How a guest sees a NIC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NicDevice {
    pub attachment: Attachment,
    /// Whether it has its boot ROM even if the guest does not boot from it, as QEMU's default is.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_rom: bool,
    /// Whether a virtio NIC offers a VLAN filter, as QEMU's default is.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_vlan_filter: bool,
    /// `None` is the instance's `nic_type`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<NicType>,
}

/// A serial number or device identification. It is safe to use on QEMU's command line.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "String")]
pub struct DeviceLabel(String);

/// A text is not a [`DeviceLabel`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a serial number must have 1 to {LABEL_BYTES_MAX} letters, digits, dots, `-` or `_`")]
pub struct InvalidDeviceLabel;

impl DeviceLabel {
    /// The serial number of a new disk: the beginning of its UUID.
    #[must_use]
    pub fn for_disk(disk: DiskUuid) -> Self {
        Self(disk.to_string().chars().take(SERIAL_BYTES).collect())
    }
}

impl TryFrom<String> for DeviceLabel {
    type Error = InvalidDeviceLabel;

    fn try_from(text: String) -> Result<Self, InvalidDeviceLabel> {
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
        if (1..=LABEL_BYTES_MAX).contains(&text.len()) && text.chars().all(is_allowed) {
            Ok(Self(text))
        } else {
            Err(InvalidDeviceLabel)
        }
    }
}

impl fmt::Display for DeviceLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl Devices {
    /// Makes the firmware boot from this disk or NIC, and from no other.
    pub fn set_boot_devices(&mut self, disk: Option<DiskUuid>, nic: Option<NicUuid>) {
        for (id, device) in &mut self.disks {
            device.attachment.boots = Some(*id) == disk;
        }
        for (id, device) in &mut self.nics {
            device.attachment.boots = Some(*id) == nic;
        }
    }

    /// Gives the address and serial number of a disk to the disk that replaces it.
    pub fn replace_disk(&mut self, old: DiskUuid, new: DiskUuid) {
        if let Some(device) = self.disks.remove(&old) {
            self.disks.insert(new, device);
        }
    }

    /// Gives each disk the serial number of a new one.
    pub fn renew_serials(&mut self) {
        for (id, device) in &mut self.disks {
            device.serial = Some(DeviceLabel::for_disk(*id));
            device.device_id = None;
            device.wwn = None;
        }
    }
}

impl Machine {
    /// The machine of a guest that Ganeti starts, whose disks and NICs are not placed yet.
    pub fn for_ganeti() -> Self {
        Self { board: Board::for_ganeti(), ..Self::default() }
    }

    /// A machine with a new identity, whose disks and NICs are not placed yet.
    #[must_use]
    pub fn new(generation: Uuid) -> Self {
        let controllers = [(Controller::Scsi, PciAddress::Slot(SCSI_CONTROLLER_SLOT))].into();
        Self {
            identity: Identity::new(generation),
            board: Board { controllers, ..Board::default() },
            devices: Devices::default(),
        }
    }
}

impl Instance {
    /// Returns the machine with an address for exactly the instance's disks and NICs. `hvparams`
    /// are the instance's effective parameters. Store the result after changing the devices.
    #[must_use]
    pub fn placed_machine(&self, hvparams: &HvParams) -> Machine {
        let mut machine = self.machine.clone();
        let HvParams::Kvm(params) = hvparams else {
            return Machine { devices: Devices::default(), ..machine };
        };
        let disks: Vec<DiskUuid> = self.disks.iter().map(Disk::stable_id).collect();
        let nics: Vec<NicUuid> = self.nics.iter().map(|nic| nic.uuid).collect();
        machine.place(&Buses::new(params), &disks, &nics);
        machine.devices.set_boot_devices(disks.first().copied(), nics.first().copied());
        machine
    }

    /// Returns the machine for a guest spec, in which disks have their present ids.
    #[must_use]
    pub fn guest_machine(&self, hvparams: &HvParams) -> Machine {
        let mut machine = self.placed_machine(hvparams);
        for disk in &self.disks {
            machine.devices.replace_disk(disk.stable_id(), disk.uuid);
        }
        machine
    }
}
