//! Tests of how disks and NICs get their addresses and keep them.

use super::PciAddress::{Bridged, Slot};
use super::*;
use crate::params::{DiskType, KvmParams, NicType};

fn disk(number: u128) -> DiskUuid {
    DiskUuid(Uuid::from_u128(number << 96))
}

fn nic(number: u128) -> NicUuid {
    NicUuid(Uuid::from_u128(number))
}

fn place(machine: &mut Machine, params: &KvmParams, disks: &[u128], nics: &[u128]) {
    let disks: Vec<_> = disks.iter().copied().map(disk).collect();
    let nics: Vec<_> = nics.iter().copied().map(nic).collect();
    machine.place(&Buses::new(params), &disks, &nics);
}

fn placed(disks: &[u128], nics: &[u128]) -> Machine {
    let mut machine = Machine::default();
    place(&mut machine, &KvmParams::default(), disks, nics);
    machine
}

/// The PCI addresses of the disks and then of the NICs, each in the order of their numbers.
fn addresses(machine: &Machine) -> Vec<PciAddress> {
    let disks = machine.devices.disks.values().map(|disk| disk.attachment);
    let nics = machine.devices.nics.values().map(|nic| nic.attachment);
    disks.chain(nics).filter_map(|attachment| attachment.pci).collect()
}

#[test]
fn devices_keep_their_slots_when_others_come_and_go() {
    let mut machine = placed(&[1, 2], &[1, 2]);
    assert_eq!(addresses(&machine), [12, 13, 28, 29].map(Slot));
    place(&mut machine, &KvmParams::default(), &[2], &[2]);
    assert_eq!(addresses(&machine), [13, 29].map(Slot));
    place(&mut machine, &KvmParams::default(), &[3, 4, 2], &[3, 4, 2]);
    assert_eq!(addresses(&machine), [13, 12, 14, 29, 28, 30].map(Slot));
}

#[test]
fn a_new_disk_avoids_the_slot_of_a_foreign_nic() {
    let mut machine = placed(&[1], &[1]);
    machine.devices.nics.get_mut(&nic(1)).expect("placed").attachment.pci = Some(Slot(13));
    place(&mut machine, &KvmParams::default(), &[1, 2], &[1]);
    assert_eq!(addresses(&machine), [12, 14, 13].map(Slot));
}

#[test]
fn a_disk_keeps_its_position_and_serial_on_another_bus() {
    let mut machine = placed(&[1, 2], &[]);
    let scsi = KvmParams { disk_type: DiskType::ScsiHd, ..KvmParams::default() };
    place(&mut machine, &scsi, &[2], &[]);
    let device = &machine.devices.disks[&disk(2)];
    assert_eq!(device.attachment.to_string(), "unit 1");
    assert_eq!(device.serial.as_ref().expect("has one").to_string(), "00000002-0000-0000-0");
}

#[test]
fn more_reserved_slots_move_only_the_devices_in_them() {
    let mut machine = placed(&[1], &[1]);
    let params = KvmParams { kvm_pci_reservations: 20, ..KvmParams::default() };
    place(&mut machine, &params, &[1], &[1]);
    assert_eq!(addresses(&machine), [20, 28].map(Slot));
}

#[test]
fn duplicate_and_impossible_addresses_are_replaced() {
    for pci in [Slot(12), Slot(0), Slot(200), Bridged { bus: 1, slot: 0 }] {
        let mut machine = placed(&[1, 2], &[]);
        let second = machine.devices.disks.get_mut(&disk(2)).expect("placed");
        second.attachment = Attachment { position: 0, pci: Some(pci), boots: true };
        place(&mut machine, &KvmParams::default(), &[1, 2], &[]);
        assert_eq!(machine, placed(&[1, 2], &[]), "{pci}");
    }
}

fn behind(bus: u8, slot: u8) -> PciAddress {
    Bridged { bus, slot }
}

fn bridge(model: BridgeModel, address: PciAddress) -> Bridge {
    Bridge { model, address, function: 0, is_multifunction: false }
}

/// A machine with root ports in slot 2, and these bridges after them.
fn with_root_ports(n_ports: u8, others: &[Bridge]) -> Machine {
    let mut machine = Machine::default();
    for function in 0..n_ports {
        let model = BridgeModel::RootPort { chassis: function + 1, port: 16 + function };
        let port = Bridge { model, address: Slot(2), function, is_multifunction: function == 0 };
        machine.board.bridges.push(port);
    }
    machine.board.bridges.extend(others);
    machine
}

#[test]
fn free_root_ports_are_used_first() {
    let mut machine = with_root_ports(3, &[]);
    machine.board.controllers.insert(Controller::Balloon, behind(2, 0));
    place(&mut machine, &KvmParams::default(), &[1, 2], &[1, 2]);
    // Slot 29 belongs to the chipset's USB controller.
    assert_eq!(addresses(&machine), [behind(1, 0), behind(3, 0), Slot(28), Slot(12)]);
    assert_eq!(machine.validate(), Ok(()));
}

#[test]
fn q35_uses_its_other_bridges_with_hotplug_before_the_root_bus() {
    let others =
        [bridge(BridgeModel::DmiToPci, Slot(30)), bridge(BridgeModel::PcieToPci, behind(1, 0))];
    let mut machine = with_root_ports(2, &others);
    machine.board.controllers.insert(Controller::Watchdog, behind(4, 1));
    place(&mut machine, &KvmParams::default(), &[1, 2], &[1]);
    assert_eq!(addresses(&machine), [behind(2, 0), behind(4, 2), behind(4, 3)]);
    let has_hotplug = |address| machine.board.has_hotplug_at(address);
    let tried = [behind(2, 0), behind(4, 2), behind(3, 1), Slot(12)];
    assert_eq!(tried.map(has_hotplug), [true, true, false, false]);
}

#[test]
fn pc_uses_its_bridge_when_the_root_bus_is_full() {
    let mut machine = with_root_ports(0, &[bridge(BridgeModel::Pci { chassis: 1 }, Slot(12))]);
    let disks: Vec<u128> = (1..=16).collect();
    place(&mut machine, &KvmParams::default(), &disks, &[1, 2, 3, 4]);
    let addresses = addresses(&machine);
    assert_eq!(addresses[0], Slot(13));
    assert_eq!(addresses[19], behind(1, 1));
}

#[test]
fn controllers_stay_when_a_nic_in_a_low_slot_is_removed() {
    let mut machine = placed(&[], &[1]);
    assert_eq!(machine.board, Board::default());
    machine.devices.nics.get_mut(&nic(1)).expect("placed").attachment.pci = Some(Slot(3));
    place(&mut machine, &KvmParams::default(), &[], &[1]);
    let board = machine.board.clone();
    assert_eq!(board.controllers[&Controller::Balloon], Slot(4));
    place(&mut machine, &KvmParams::default(), &[], &[]);
    assert_eq!(machine.board, board);
}

#[test]
fn the_guest_counts_buses_depth_first() {
    let others =
        [bridge(BridgeModel::PcieToPci, behind(1, 0)), bridge(BridgeModel::DmiToPci, Slot(1))];
    let board = with_root_ports(2, &others).board;
    assert_eq!([1, 2, 3, 4].map(|bus| board.guest_bus_number(bus)), [2, 4, 3, 1]);
}

#[test]
fn an_impossible_bridge_is_refused_with_its_field() {
    let pci = BridgeModel::Pci { chassis: 1 };
    let port = |chassis| BridgeModel::RootPort { chassis, port: 0 };
    let cases = [
        (bridge(pci, Slot(2)), "address: slot 2 is already used by board.bridges[0].address"),
        (bridge(pci, Slot(0)), "address: slot 0 is not among"),
        (bridge(pci, behind(1, 1)), "address: bus 1 slot 1 is not among"),
        (bridge(pci, behind(0, 1)), "address: no earlier bridge provides bus 0"),
        (bridge(pci, behind(9, 1)), "address: no earlier bridge provides bus 9"),
        // Behind itself, and behind the last bridge, which is behind this one.
        (bridge(pci, behind(3, 2)), "address: no earlier bridge provides bus 3"),
        (bridge(pci, behind(4, 1)), "address: no earlier bridge provides bus 4"),
        (bridge(port(9), behind(1, 0)), "address: a root port must be on the root bus"),
        (bridge(port(2), Slot(3)), "model: another root port has chassis 2"),
        (bridge(BridgeModel::Pci { chassis: 0 }, Slot(3)), "model: the chassis"),
        (Bridge { function: 8, ..bridge(pci, Slot(2)) }, "function: it is above 7"),
        (Bridge { function: 1, ..bridge(pci, Slot(3)) }, "function: its slot needs"),
    ];
    for (wrong, expected) in cases {
        let mut machine = with_root_ports(2, &[wrong, bridge(pci, behind(3, 1))]);
        let error = machine.validate().expect_err(expected).to_string();
        assert!(error.starts_with(&format!("board.bridges[2].{expected}")), "{error}");
        // The master places devices without validating the board again.
        place(&mut machine, &KvmParams::default(), &[1, 2, 3], &[1]);
    }
    let too_many = with_root_ports(65, &[]);
    assert_eq!(too_many.validate().expect_err("too many").field, "board.bridges");
}

#[test]
fn a_device_on_a_used_or_missing_address_is_refused_with_its_field() {
    let mut valid = with_root_ports(2, &[]);
    place(&mut valid, &KvmParams::default(), &[1], &[1]);
    let balloon = valid.board.controllers[&Controller::Balloon];
    for address in [Slot(2), balloon, behind(1, 0), behind(2, 1), behind(3, 0)] {
        let mut machine = valid.clone();
        machine.devices.nics.get_mut(&nic(1)).expect("placed").attachment.pci = Some(address);
        let field = machine.validate().expect_err("refused").field;
        assert_eq!(field, format!("devices.nics.{}.attachment.pci", nic(1)));
    }
    valid.board.controllers.insert(Controller::SpiceSerial, balloon);
    assert_eq!(valid.validate().expect_err("refused").field, "board.controllers.spice_serial");
}

#[test]
fn a_serial_number_cannot_add_an_option_of_qemu() {
    let parse = |text: &str| serde_json::from_value::<DeviceLabel>(text.into());
    assert!(parse("disk-59039c98-eace-4d8e").is_ok());
    for text in ["", "a,drive=b", "a b", &"a".repeat(37)] {
        assert!(parse(text).is_err(), "{text}");
    }
}

/// A machine whose disk is on SATA, and whose NIC is an e1000.
fn imported(params: &KvmParams) -> Machine {
    let mut machine = Machine::default();
    machine.board.imported_types = Some(DeviceTypes::new(params));
    let port = Some(DiskPort::Sata { port: 2 });
    let attachment = Attachment { position: 15, ..Attachment::default() };
    machine.devices.disks.insert(disk(1), DiskDevice { attachment, port, ..DiskDevice::default() });
    let model = Some(NicType::E1000);
    machine.devices.nics.insert(nic(1), NicDevice { model, ..NicDevice::default() });
    machine
}

#[test]
fn an_imported_disk_keeps_its_port_and_a_new_one_follows_disk_type() {
    let params = KvmParams::default();
    let mut machine = imported(&params);
    place(&mut machine, &params, &[1, 2], &[1]);
    let disks = machine.devices.disks.values().map(DiskDevice::describe_address);
    assert_eq!(disks.collect::<Vec<_>>(), ["SATA 2", "slot 12"]);
    assert_eq!(addresses(&machine), [12, 28].map(Slot));
}

#[test]
fn another_disk_type_moves_imported_disks_but_leaves_the_nics() {
    let mut machine = imported(&KvmParams::default());
    let scsi = KvmParams { disk_type: DiskType::ScsiHd, ..KvmParams::default() };
    place(&mut machine, &scsi, &[1], &[1]);
    assert_eq!(machine.devices.disks[&disk(1)].port, None);
    assert_eq!(machine.devices.nics[&nic(1)].model, Some(NicType::E1000));
}
