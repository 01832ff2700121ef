//! The stored machine on QEMU's command line: PCI addresses, the board and the generation id.
//!
//! A device that is neither a disk nor a NIC needs no address: QEMU gives it a free slot below
//! those of the disks. Add it after the controllers, or it may take one of their slots. If it must
//! keep its slot, make it a [`Controller`] and append [`controller_address`] to its option. On a
//! foreign machine all controllers have an address; list a new one in `place_controllers`.

use gantry_host::Command;
use gantry_model::config::machine::{
    Board, Bridge, BridgeModel, Buses, Controller, Machine, PciAddress, Q35_USB_SLOT, UsbModel,
};
use gantry_model::config::{GuestSpec, Volume};
use gantry_model::params::{DiskType, GraphicsCard, HvParams, KvmParams};

use super::firmware::is_firmware_store;
use super::{LaunchPlan, devices, invalid, is_q35, netdev};
use crate::error::HvError;

/// The position of the second IDE channel's first drive, where QEMU puts its default CD drive.
const DEFAULT_CD_POSITION: u32 = 2;

/// The slot of the ISA bridge and the IDE controller of `pc`.
const PC_CHIPSET_SLOT: u8 = 1;

/// The slot of the ISA bridge and the SATA controller of q35.
const Q35_CHIPSET_SLOT: u8 = 31;

/// The slot of the bridge that Gantry adds for disks and NICs on q35.
pub(super) const Q35_BRIDGE_SLOT: u8 = 30;

/// Returns the guest's machine with an entry for exactly its disks and NICs.
///
/// The master has normally placed them all. It does not know the parameters that apply to one start
/// only, or which controllers are narrow.
pub(crate) fn placed_machine(spec: &GuestSpec) -> Machine {
    let buses = match &spec.hvparams {
        HvParams::Kvm(params) => Buses {
            n_disk_positions: devices::n_disks_max(params),
            n_nic_positions: netdev::n_nics_max(params),
            ..Buses::new(params)
        },
        _ => Buses::new(&KvmParams::default()),
    };
    let disks: Vec<_> = spec.disks.iter().map(|disk| disk.uuid).collect();
    let nics: Vec<_> = spec.nics.iter().map(|nic| nic.uuid).collect();
    let mut machine = spec.machine.clone();
    machine.place(&buses, &disks, &nics);
    let HvParams::Kvm(params) = &spec.hvparams else { return machine };
    // Firmware disks are not on the bus, so they give way to a disk that has found no room there.
    let (stores, on_bus): (Vec<&Volume>, Vec<&Volume>) =
        spec.disks.iter().partition(|disk| is_firmware_store(params, disk));
    let mut placed = on_bus.iter().map(|disk| &machine.devices.disks[&disk.uuid]);
    if placed.any(|disk| {
        disk.port.is_none() && disk.attachment.position as usize >= buses.n_disk_positions
    }) {
        for store in stores {
            machine.devices.disks.remove(&store.uuid);
        }
        machine.place(&buses, &disks, &nics);
    }
    machine
}

/// Checks that the machine can exist and suits the parameters, and that every PCI device has an
/// address.
pub(crate) fn check(spec: &GuestSpec, params: &KvmParams) -> Result<(), HvError> {
    spec.machine.validate().map_err(|error| HvError::Invalid {
        field: "machine",
        value: error.field,
        reason: error.problem,
    })?;
    let board = &spec.machine.board;
    if !board.bridges.is_empty() && board.has_q35_bridges() != is_q35(params) {
        let chipset = if board.has_q35_bridges() { "q35" } else { "pc" };
        let accepted = format!("{chipset} or a version of it, because of the machine's bridges");
        return Err(invalid("machine_version", &params.machine_version, &accepted));
    }
    if board.usb == Some(UsbModel::Ich9) && !board.controllers.contains_key(&Controller::Usb) {
        return Err(invalid("USB controller", "ich9", "stored together with its PCI address"));
    }
    let buses = Buses::new(params);
    let machine = placed_machine(spec);
    check_builtin_slots(&machine, params)?;
    if machine.board.controllers.contains_key(&Controller::Sound)
        && devices::n_pci_sound_cards(params) > 1
    {
        let accepted = "at most one PCI card, because the machine has one address for it";
        return Err(invalid("soundhw", &params.soundhw, accepted));
    }
    let placed = machine.devices;
    let accepted = "lower, because the machine has no free PCI slot";
    if placed.disks.values().any(|disk| disk.is_pci(&buses) && disk.attachment.pci.is_none()) {
        return Err(invalid("number of disks", spec.disks.len(), accepted));
    }
    if buses.has_pci_nics && placed.nics.values().any(|nic| nic.attachment.pci.is_none()) {
        return Err(invalid("number of interfaces", spec.nics.len(), accepted));
    }
    if netdev::n_queues(params) > 1 && placed.nics.values().any(|nic| nic.model.is_some()) {
        let accepted = "1, because the machine has an interface that is not virtio";
        return Err(invalid("virtio_net_queues", params.virtio_net_queues, accepted));
    }
    Ok(())
}

/// Checks that no stored address is the slot of the chipset or the graphics card.
fn check_builtin_slots(machine: &Machine, params: &KvmParams) -> Result<(), HvError> {
    let board = &machine.board;
    let mut used: Vec<PciAddress> = board.controllers.values().copied().collect();
    used.extend(board.bridges.iter().map(|bridge| bridge.address));
    let mut chipset_slots = vec![if is_q35(params) { Q35_CHIPSET_SLOT } else { PC_CHIPSET_SLOT }];
    if is_q35(params) && board.has_chipset_usb() {
        chipset_slots.push(Q35_USB_SLOT);
    }
    if has_bridge(params, board) {
        chipset_slots.push(Q35_BRIDGE_SLOT);
    } else {
        used.extend(machine.devices.disks.values().filter_map(|disk| disk.attachment.pci));
        used.extend(machine.devices.nics.values().filter_map(|nic| nic.attachment.pci));
    }
    let is_used = |slot: u8| used.contains(&PciAddress::Slot(slot));
    if let Some(slot) = chipset_slots.into_iter().find(|slot| is_used(*slot)) {
        let accepted = format!("another chipset, because the machine has a device in slot {slot}");
        return Err(invalid("machine_version", &params.machine_version, &accepted));
    }
    let card_slot = Board::graphics_slot(is_q35(params));
    let card = params.vga.unwrap_or(GraphicsCard::Std);
    if card != GraphicsCard::None && is_used(card_slot) {
        let accepted = format!("none, because the machine has another device in slot {card_slot}");
        return Err(invalid("vga", card.as_str(), &accepted));
    }
    Ok(())
}

/// Whether the disks and NICs are on Gantry's bridge. The root bus of q35 has no hotplug.
pub(crate) fn has_bridge(params: &KvmParams, board: &Board) -> bool {
    is_q35(params) && board.bridges.is_empty()
}

fn address_properties(address: Option<PciAddress>, slot_bus: &str) -> String {
    match address {
        Some(PciAddress::Slot(slot)) => format!("{slot_bus},addr={slot:#x}"),
        Some(PciAddress::Bridged { bus, slot }) => format!(",bus=pci.{bus},addr={slot:#x}"),
        None => String::new(),
    }
}

/// Returns the `-device` properties with the address of a disk or NIC, each after a comma.
pub(crate) fn device_address(
    params: &KvmParams,
    board: &Board,
    address: Option<PciAddress>,
) -> String {
    address_properties(address, if has_bridge(params, board) { ",bus=pci.1" } else { "" })
}

/// Like [`device_address`], for a controller. Empty if QEMU chooses its slot.
pub(crate) fn controller_address(spec: &GuestSpec, controller: Controller) -> String {
    let address = match &spec.hvparams {
        HvParams::Kvm(params) if spec.machine.board.follows_ganeti && !is_q35(params) => {
            find_ganeti_slot(params, controller)
        }
        _ => placed_machine(spec).board.controllers.get(&controller).copied(),
    };
    address_properties(address, "")
}

/// Returns the slot that a controller gets under Ganeti, whose command line has another order than
/// ours. Controllers that Ganeti lacks come last.
fn find_ganeti_slot(params: &KvmParams, wanted: Controller) -> Option<PciAddress> {
    // Several cards cannot share the address, so QEMU has to choose all slots.
    if devices::n_pci_sound_cards(params) > 1 {
        return None;
    }
    let is_scsi = |kind| !matches!(kind, DiskType::Paravirtual | DiskType::Ide);
    let controllers = [
        (Controller::Sound, devices::n_pci_sound_cards(params) == 1),
        (
            Controller::Scsi,
            is_scsi(params.disk_type) || params.cdrom_disk_type.is_some_and(is_scsi),
        ),
        (Controller::Balloon, true),
        (Controller::SpiceSerial, !params.spice_bind.is_empty() && params.spice_use_vdagent),
        (Controller::Serial, params.use_guest_agent),
        (Controller::Watchdog, params.watchdog),
    ];
    let first_slot = if params.vga == Some(GraphicsCard::None) { 2 } else { 3 };
    let present = controllers.into_iter().filter(|(_, is_present)| *is_present);
    let (_, slot) = present.zip(first_slot..).find(|((controller, _), _)| *controller == wanted)?;
    Some(PciAddress::Slot(slot))
}

/// Adds the generation id and the devices of the board. Call it before adding any PCI device,
/// because that may be behind a bridge.
pub(crate) fn with_board(mut command: Command, plan: &LaunchPlan<'_>) -> Command {
    let Machine { identity, board, .. } = &plan.spec.machine;
    // The guest finds this device through ACPI.
    if let Some(generation) =
        identity.generation.filter(|_| plan.params.acpi && !board.follows_ganeti)
    {
        command = command.args(["-device", &format!("vmgenid,id=vmgenid0,guid={generation}")]);
    }
    if board.has_native_hotplug {
        command = command.args(["-global", "ICH9-LPC.acpi-pci-hotplug-with-bridge-support=off"]);
    }
    for (index, bridge) in board.bridges.iter().enumerate() {
        command = command.args(["-device", &bridge_device(bridge, index + 1)]);
    }
    command = with_usb_controller(command, plan.spec);
    if board.has_default_devices { with_default_devices(command, plan) } else { command }
}

/// Returns the `-device` value for the bridge in front of `bus`.
fn bridge_device(bridge: &Bridge, bus: usize) -> String {
    let model = match bridge.model {
        BridgeModel::RootPort { chassis, port } => {
            format!("pcie-root-port,port={port},chassis={chassis}")
        }
        BridgeModel::PcieToPci => "pcie-pci-bridge".to_owned(),
        BridgeModel::DmiToPci => "i82801b11-bridge".to_owned(),
        BridgeModel::Pci { chassis } => format!("pci-bridge,chassis_nr={chassis}"),
    };
    let address = address_properties(Some(bridge.address), "");
    let multifunction = if bridge.is_multifunction { ",multifunction=on" } else { "" };
    format!("{model},id=pci.{bus}{address}.{}{multifunction}", bridge.function)
}

fn with_usb_controller(mut command: Command, spec: &GuestSpec) -> Command {
    let address = controller_address(spec, Controller::Usb);
    match spec.machine.board.usb {
        None => command,
        Some(UsbModel::Chipset) => command.arg("-usb"),
        Some(UsbModel::Xhci) => {
            command.args(["-device", &format!("qemu-xhci,id=usb,p2=15,p3=15{address}")])
        }
        Some(UsbModel::Ich9) => {
            // The address ends with the slot, to which each device appends its function.
            command = command.args(["-device", &format!("ich9-usb-ehci1,id=usb{address}.7")]);
            for function in 0..3 {
                let multifunction = if function == 0 { ",multifunction=on" } else { "" };
                command = command.arg("-device").arg(format!(
                    "ich9-usb-uhci{},masterbus=usb.0,firstport={}{address}.{function}\
                     {multifunction}",
                    function + 1,
                    function * 2
                ));
            }
            command
        }
    }
}

/// Adds what QEMU creates without `-nodefaults`, except where the guest has configured drives.
fn with_default_devices(mut command: Command, plan: &LaunchPlan<'_>) -> Command {
    let params = plan.params;
    command = command.args(["-parallel", "null"]);
    if is_q35(params) {
        return command;
    }
    let disks = placed_machine(plan.spec).devices.disks;
    let is_taken = params.disk_type == DiskType::Ide
        && disks.values().any(|disk| disk.attachment.position == DEFAULT_CD_POSITION);
    // QEMU leaves its default CD drive out if the command line has this device.
    let has_scsi_hd = params.disk_type == DiskType::ScsiHd;
    if !is_taken && !has_scsi_hd && params.cdroms().iter().all(|path| path.is_empty()) {
        command = command.args(["-device", "ide-cd,bus=ide.1,unit=0"]);
    }
    if params.floppy_image_path.is_empty() {
        command = command.args(["-device", "floppy"]);
    }
    command
}
