//! Chooses the addresses of disks and NICs.
//!
//! | PCI slots | are for |
//! | --- | --- |
//! | below `kvm_pci_reservations` (12) | all other devices; QEMU or [`Board::controllers`] choose |
//! | from there to 27 | virtio disks, and from the top downwards the fifth and later NICs |
//! | 28 to 31 | the first four NICs |
//!
//! A q35 machine with [`Board::bridges`] uses those first, because its root bus has no hotplug.

use std::collections::BTreeSet;

use super::topology::{LAST_SLOT, find_bridge};
use super::{
    Attachment, Board, Bridge, BridgeModel, Controller, DeviceLabel, DeviceTypes, Devices,
    DiskDevice, Machine, NicDevice, PciAddress, UsbModel,
};
use crate::config::{DISKS_MAX, NICS_MAX};
use crate::ids::{DiskUuid, NicUuid};
use crate::params::{DiskType, KvmParams, NicType};

/// The lowest slot that is not part of a chipset.
const FIRST_USABLE_SLOT: u8 = 2;

/// The lowest value of `kvm_pci_reservations`. Only foreign machines have disks or NICs below it.
const RESERVATIONS_MIN: u8 = 12;

/// The first PCI slot after the disk slots.
pub const DISK_SLOTS_END: u8 = 28;

/// The PCI slots of the first NICs.
pub const NIC_SLOTS: [u8; 4] = [28, 29, 30, 31];

/// The slot of the USB controller in q35's chipset.
pub const Q35_USB_SLOT: u8 = 29;

/// The lowest slot that QEMU never gives to the graphics card.
const FIRST_CONTROLLER_SLOT: u8 = 3;

/// The addresses that a guest's parameters offer to its disks and NICs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Buses {
    /// The lowest PCI slot for new disks and NICs.
    pub first_slot: u8,
    pub has_pci_disks: bool,
    pub has_pci_nics: bool,
    /// How many disks the controller has room for.
    pub n_disk_positions: usize,
    /// How many NICs of this type a guest can have.
    pub n_nic_positions: usize,
    pub types: DeviceTypes,
}

impl Buses {
    /// Assumes the widest controllers. The hypervisor knows which ones have fewer positions.
    #[must_use]
    pub fn new(params: &KvmParams) -> Self {
        Self {
            first_slot: u8::try_from(params.kvm_pci_reservations).unwrap_or(DISK_SLOTS_END),
            has_pci_disks: params.disk_type == DiskType::Paravirtual,
            has_pci_nics: params.nic_type != NicType::Ne2kIsa,
            n_disk_positions: DISKS_MAX as usize,
            n_nic_positions: NICS_MAX,
            types: DeviceTypes::new(params),
        }
    }
}

impl Machine {
    /// Gives each of these disks and NICs an address, and forgets all others.
    ///
    /// A device keeps its address unless `buses` lack it or an earlier device in the list has it
    /// too. A PCI device is left without an address if none is free.
    pub fn place(&mut self, buses: &Buses, disks: &[DiskUuid], nics: &[NicUuid]) {
        let mut old = std::mem::take(&mut self.devices);
        forget_overruled_choices(&mut old, self.board.imported_types, buses.types);
        let old_disks: Vec<_> =
            disks.iter().map(|id| old.disks.get(id).map(|disk| disk.attachment)).collect();
        let old_nics: Vec<_> =
            nics.iter().map(|id| old.nics.get(id).map(|nic| nic.attachment)).collect();
        let has_port = |index: usize| old.disks[&disks[index]].port.is_some();
        let mut new_disks = assign_positions(&old_disks, |index, position| {
            position < buses.n_disk_positions || has_port(index)
        });
        let mut new_nics =
            assign_positions(&old_nics, |_, position| position < buses.n_nic_positions);
        let is_pci = |id| old.disks.get(id).map_or(buses.has_pci_disks, |disk| disk.is_pci(buses));

        // All known devices claim their addresses before any new one gets a free address.
        let mut pci = PciAddresses::new(&self.board, buses.first_slot);
        for (id, disk) in disks.iter().zip(&mut new_disks) {
            disk.pci = disk.pci.filter(|address| is_pci(id) && pci.claim(*address));
        }
        for nic in &mut new_nics {
            nic.pci = nic.pci.filter(|address| buses.has_pci_nics && pci.claim(*address));
        }
        let kept = new_disks.iter().chain(&new_nics).filter_map(|attachment| attachment.pci);
        if needs_fixed_controllers(&self.board, kept) {
            place_controllers(&mut self.board, &mut pci);
        }
        let follows_ganeti = self.board.follows_ganeti;
        for (id, mut attachment) in disks.iter().zip(new_disks) {
            if is_pci(id) && attachment.pci.is_none() {
                let usual = usual_disk_slot(buses, attachment.position);
                attachment.pci = pci.claim_free(usual.filter(|_| !follows_ganeti));
            }
            let device = old.disks.get(id).cloned().unwrap_or_else(|| DiskDevice {
                serial: (!follows_ganeti).then(|| DeviceLabel::for_disk(*id)),
                ..DiskDevice::default()
            });
            self.devices.disks.insert(*id, DiskDevice { attachment, ..device });
        }
        for (id, mut attachment) in nics.iter().zip(new_nics) {
            if buses.has_pci_nics && attachment.pci.is_none() {
                let usual = usual_nic_slot(attachment.position);
                attachment.pci = pci.claim_free(usual.filter(|_| !follows_ganeti));
            }
            let device = old.nics.get(id).copied().unwrap_or_default();
            self.devices.nics.insert(*id, NicDevice { attachment, ..device });
        }
    }
}

/// An operator who changes `disk_type` or `nic_type` means all disks or NICs.
fn forget_overruled_choices(
    devices: &mut Devices,
    imported: Option<DeviceTypes>,
    now: DeviceTypes,
) {
    let disk_types = |types: DeviceTypes| (types.disk, types.scsi_controller);
    if imported.map(disk_types) != Some(disk_types(now)) {
        devices.disks.values_mut().for_each(|disk| disk.port = None);
    }
    if imported.map(|types| types.nic) != Some(now.nic) {
        devices.nics.values_mut().for_each(|nic| nic.model = None);
    }
}

/// Whether QEMU must not choose any slot. It takes the lowest free one, which on a foreign machine
/// may belong to a later device on the command line, or change when a disk or NIC is unplugged.
fn needs_fixed_controllers(board: &Board, mut devices: impl Iterator<Item = PciAddress>) -> bool {
    // These two are first on the command line, so no other device can take their slots.
    let is_early =
        |controller: &Controller| matches!(controller, Controller::Balloon | Controller::Scsi);
    !board.bridges.is_empty()
        || !board.controllers.keys().all(is_early)
        || devices.any(|address| address.slot() < RESERVATIONS_MIN)
}

/// Gives each controller without an address a slot of the root bus. Those that the guest lacks get
/// one too, because a parameter can add them for a single start.
fn place_controllers(board: &mut Board, pci: &mut PciAddresses) {
    let mut controllers = vec![
        Controller::Balloon,
        Controller::Rng,
        Controller::Scsi,
        Controller::Seed,
        Controller::Serial,
        Controller::Sound,
        Controller::Watchdog,
    ];
    if !board.has_shared_serial_bus {
        controllers.push(Controller::SpiceSerial);
    }
    if board.usb == Some(UsbModel::Xhci) {
        controllers.push(Controller::Usb);
    }
    controllers.retain(|controller| !board.controllers.contains_key(controller));
    for controller in controllers {
        let mut slots = (FIRST_CONTROLLER_SLOT..DISK_SLOTS_END).map(PciAddress::Slot);
        if let Some(address) = slots.find(|address| pci.taken.insert(*address)) {
            board.controllers.insert(controller, address);
        }
    }
}

/// Keeps the valid positions, and gives the other devices the lowest free ones. At most one device
/// boots: the one that did before, or else the first one if it is new. `is_valid` gets the index
/// of a device and its position.
fn assign_positions(
    old: &[Option<Attachment>],
    is_valid: impl Fn(usize, usize) -> bool,
) -> Vec<Attachment> {
    let mut taken = BTreeSet::new();
    let mut kept = Vec::new();
    for (index, attachment) in old.iter().enumerate() {
        let position = attachment.map(|attachment| attachment.position);
        let position = position.filter(|position| is_valid(index, *position as usize));
        kept.push(position.filter(|position| taken.insert(*position)));
    }
    let booted = old.iter().position(|known| known.is_some_and(|known| known.boots));
    let boot_index = booted.or(old.first().is_some_and(Option::is_none).then_some(0));
    let mut free = 0;
    let mut attachments = Vec::new();
    for (index, (known, position)) in old.iter().zip(kept).enumerate() {
        let position = position.unwrap_or_else(|| {
            while !taken.insert(free) {
                free += 1;
            }
            free
        });
        let pci = known.and_then(|known| known.pci);
        attachments.push(Attachment { position, pci, boots: boot_index == Some(index) });
    }
    attachments
}

fn usual_disk_slot(buses: &Buses, position: u32) -> Option<u8> {
    let slot = buses.first_slot.checked_add(u8::try_from(position).ok()?)?;
    (slot < DISK_SLOTS_END).then_some(slot)
}

fn usual_nic_slot(position: u32) -> Option<u8> {
    let below_nic_slots = (0..DISK_SLOTS_END).rev();
    NIC_SLOTS.into_iter().chain(below_nic_slots).nth(position as usize)
}

/// Tracks which PCI addresses of a machine are in use.
struct PciAddresses {
    first_slot: u8,
    bridges: Vec<Bridge>,
    has_root_hotplug: bool,
    taken: BTreeSet<PciAddress>,
}

impl PciAddresses {
    fn new(board: &Board, first_slot: u8) -> Self {
        let mut taken: BTreeSet<PciAddress> = board.controllers.values().copied().collect();
        taken.extend(board.bridges.iter().map(|bridge| bridge.address));
        let has_root_hotplug = !board.has_q35_bridges();
        if board.has_q35_bridges() {
            taken.insert(PciAddress::Slot(LAST_SLOT));
            if board.has_chipset_usb() {
                taken.insert(PciAddress::Slot(Q35_USB_SLOT));
            }
        }
        Self { first_slot, bridges: board.bridges.clone(), has_root_hotplug, taken }
    }

    /// Takes an address. Returns false if it does not exist, is reserved or is in use.
    fn claim(&mut self, address: PciAddress) -> bool {
        let is_usable = match address {
            PciAddress::Slot(slot) => {
                (FIRST_USABLE_SLOT..=LAST_SLOT).contains(&slot)
                    && !(RESERVATIONS_MIN..self.first_slot).contains(&slot)
            }
            PciAddress::Bridged { bus, slot } => find_bridge(&self.bridges, bus)
                .is_some_and(|bridge| bridge.model.slots().contains(&slot)),
        };
        is_usable && self.taken.insert(address)
    }

    /// Takes a free address, if possible one with hotplug. Root ports come before other bridges.
    fn claim_free(&mut self, usual_slot: Option<u8>) -> Option<PciAddress> {
        let mut ports = Vec::new();
        let mut bridged = Vec::new();
        for (bus, bridge) in (1..=u8::MAX).zip(&self.bridges) {
            let addresses = bridge.model.slots().map(|slot| PciAddress::Bridged { bus, slot });
            match bridge.model {
                BridgeModel::RootPort { .. } => ports.extend(addresses),
                BridgeModel::PcieToPci | BridgeModel::Pci { .. } => bridged.extend(addresses),
                BridgeModel::DmiToPci => {}
            }
        }
        let slots = usual_slot.into_iter().chain(self.first_slot..=LAST_SLOT);
        let root: Vec<PciAddress> = slots.map(PciAddress::Slot).collect();
        let groups =
            if self.has_root_hotplug { [root, ports, bridged] } else { [ports, bridged, root] };
        groups.into_iter().flatten().find(|address| self.claim(*address))
    }
}
