//! Tests of how a stored machine appears on the command line and in cloud-init's seed.

use gantry_model::config::machine::{
    Board, Bridge, BridgeModel, Controller, DeviceLabel, DeviceTypes, DiskPort, Identity, Machine,
    PciAddress, UsbModel,
};
use gantry_model::config::{GuestSpec, Nic};
use gantry_model::ids::NicUuid;
use gantry_model::params::{DiskType, GraphicsCard, KvmParams};
use uuid::Uuid;

use super::{assert_contains_all, check_error, command_line, nic, read_seed_file, spec};
use crate::kvm::cmdline::machine::placed_machine;

/// A guest with two disks and two NICs, which all have stored addresses.
fn placed(params: KvmParams, board: Board) -> GuestSpec {
    let mut spec = spec(2, params);
    let numbered =
        |number| Nic { uuid: NicUuid(Uuid::from_u128(number)), ..nic("aa:00:00:12:34:56") };
    spec.nics = (0..2).map(numbered).collect();
    spec.machine.board = board;
    spec.machine = placed_machine(&spec);
    spec
}

#[test]
fn remaining_devices_keep_their_slots_and_names() {
    let mut spec = placed(KvmParams::default(), Board::default());
    spec.cloud_init = Some(Box::default());
    spec.disks.remove(0);
    spec.nics.remove(0);
    let parts = ["virtio-blk-pci,addr=0xd,", ",serial=d15c0000-0000-0000-0", "net-pci,addr=0x1d,"];
    assert_contains_all(&command_line(&spec), &parts);
    assert_contains_all(&read_seed_file(&spec, "network-config"), &[r#""name":"ens29""#]);
}

#[test]
fn the_guest_gets_the_stored_identity() {
    let [uuid, cloud_init_id, generation] = [1, 2, 3].map(Uuid::from_u128);
    let mut spec = spec(0, KvmParams::default());
    spec.cloud_init = Some(Box::default());
    spec.machine.identity = Identity {
        uuid: Some(uuid),
        cloud_init_id: Some(cloud_init_id),
        generation: Some(generation),
    };
    let uuid_option = format!("-uuid {uuid} ");
    let generation_device = format!("vmgenid,id=vmgenid0,guid={generation} ");
    assert_contains_all(&command_line(&spec), &[&uuid_option, &generation_device]);
    assert_contains_all(&read_seed_file(&spec, "meta-data"), &[&cloud_init_id.to_string()]);
}

#[test]
fn scsi_disks_have_a_device_id_on_a_controller_that_does_not_move() {
    let params = KvmParams { disk_type: DiskType::ScsiHd, ..KvmParams::default() };
    let mut spec = placed(params, Machine::new(Uuid::nil()).board);
    let second = spec.machine.devices.disks.get_mut(&spec.disks[1].uuid).expect("placed");
    second.serial = None;
    second.device_id = Some(DeviceLabel::try_from("drive-scsi1".to_owned()).expect("valid"));
    let parts = [
        "lsi53c895a,id=scsi,addr=0xb ",
        ",bootindex=1,serial=d15c0000-0000-0000-0,device_id=d15c0000-0000-0000-0 ",
        "drive=node-disk1,id=disk-d15c0000-0000-0000,device_id=drive-scsi1 ",
    ];
    assert_contains_all(&command_line(&spec), &parts);
}

#[test]
fn a_machine_that_ganeti_has_started_can_be_expressed() {
    let board = Board {
        usb: Some(UsbModel::Chipset),
        has_default_devices: true,
        has_exact_memory: true,
        ..Board::default()
    };
    let mut spec = placed(KvmParams::default(), board);
    let first = spec.machine.devices.nics.get_mut(&spec.nics[0].uuid).expect("placed");
    first.attachment.pci = Some(PciAddress::Slot(14));
    first.has_rom = true;
    first.has_vlan_filter = true;
    let parts = [
        " -usb -parallel null -device ide-cd,bus=ide.1,unit=0 -device floppy ",
        " -m size=128M ",
        "virtio-net-pci,addr=0xe,netdev=",
    ];
    assert_contains_all(&command_line(&spec), &parts);
}

fn q35() -> KvmParams {
    KvmParams { machine_version: "q35".into(), ..KvmParams::default() }
}

/// Five root ports in one slot, as libvirt numbers them.
fn root_ports(slot: u8) -> Vec<Bridge> {
    let port = |function: u8| Bridge {
        model: BridgeModel::RootPort { chassis: function + 1, port: slot * 8 + function },
        address: PciAddress::Slot(slot),
        function,
        is_multifunction: function == 0,
    };
    (0..5).map(port).collect()
}

fn bridge(model: BridgeModel, address: PciAddress) -> Bridge {
    Bridge { model, address, function: 0, is_multifunction: false }
}

#[test]
fn a_machine_with_root_ports_has_no_bridge_and_needs_q35() {
    let board = Board {
        bridges: root_ports(2),
        controllers: [(Controller::Balloon, PciAddress::Bridged { bus: 5, slot: 0 })].into(),
        ..Board::default()
    };
    let mut spec = placed(q35(), board.clone());
    let line = command_line(&spec);
    let parts = [
        "pcie-root-port,port=16,chassis=1,id=pci.1,addr=0x2.0,multifunction=on ",
        "virtio-blk-pci,bus=pci.1,addr=0x0,",
        "virtio-net-pci,bus=pci.3,addr=0x0,",
        "id=balloon0,bus=pci.5,addr=0x0 ",
    ];
    assert_contains_all(&line, &parts);
    assert!(!line.contains("pcie-pci-bridge"), "{line}");
    assert!(check_error(&placed(KvmParams::default(), board)).starts_with("machine_version"));
    spec.cloud_init = Some(Box::default());
    assert_contains_all(&read_seed_file(&spec, "network-config"), &[r#""name":"enp3s0""#]);
}

#[test]
fn a_bridge_behind_a_root_port_shifts_the_names_of_later_nics() {
    let mut bridges = root_ports(2);
    bridges.push(bridge(BridgeModel::PcieToPci, PciAddress::Bridged { bus: 1, slot: 0 }));
    let mut spec = placed(q35(), Board { bridges, ..Board::default() });
    spec.cloud_init = Some(Box::default());
    let parts = ["pcie-pci-bridge,id=pci.6,bus=pci.1,addr=0x0.0 ", "virtio-net-pci,bus=pci.4,"];
    assert_contains_all(&command_line(&spec), &parts);
    let names = [r#""name":"enp5s0""#, r#""name":"enp6s0""#];
    assert_contains_all(&read_seed_file(&spec, "network-config"), &names);
}

#[test]
fn qemu_chooses_no_slot_if_a_nic_is_among_the_controllers() {
    let params = KvmParams { soundhw: "hda".into(), ..KvmParams::default() };
    let mut spec = placed(params, Board::default());
    spec.cloud_init = Some(Box::default());
    let first = spec.machine.devices.nics.get_mut(&spec.nics[0].uuid).expect("placed");
    first.attachment.pci = Some(PciAddress::Slot(3));
    let parts = [
        "virtio-net-pci,addr=0x3,",
        "id=balloon0,addr=0x4 ",
        "id=gantry-rng,addr=0x5 ",
        "id=seed-bus,num_queues=1,addr=0x7 ",
        " intel-hda,addr=0x9 ",
    ];
    assert_contains_all(&command_line(&spec), &parts);
}

#[test]
fn the_agents_of_libvirt_share_one_controller() {
    for use_guest_agent in [false, true] {
        let params = KvmParams { use_guest_agent, spice_bind: "/run/x".into(), ..q35() };
        let controllers = [(Controller::Serial, PciAddress::Slot(6))].into();
        let board = Board { controllers, has_shared_serial_bus: true, ..Board::default() };
        let line = command_line(&placed(params, board));
        let parts = ["id=serial-bus0,addr=0x6 ", "bus=serial-bus0.0,chardev=vdagent0"];
        assert_contains_all(&line, &parts);
        assert_eq!(line.matches("virtio-serial-pci").count(), 1, "{line}");
    }
}

#[test]
fn a_machine_that_does_not_suit_the_parameters_is_refused() {
    let with_bridges = |params, bridges| placed(params, Board { bridges, ..Board::default() });
    let pci = |slot| vec![bridge(BridgeModel::Pci { chassis: 1 }, PciAddress::Slot(slot))];
    let two_cards = KvmParams { soundhw: "ac97,hda".into(), ..q35() };
    let cases = [
        (with_bridges(q35(), pci(3)), "machine_version"),
        (with_bridges(KvmParams::default(), pci(1)), "machine_version"),
        (with_bridges(q35(), root_ports(31)), "machine_version"),
        (with_bridges(KvmParams::default(), pci(2)), "vga"),
        (with_bridges(q35(), root_ports(1)), "vga"),
        (with_bridges(two_cards, root_ports(2)), "soundhw"),
        (with_bridges(KvmParams::default(), pci(32)), "machine \"board.bridges[0].address\""),
    ];
    for (spec, field) in cases {
        let error = check_error(&spec);
        assert!(error.starts_with(field), "{error}");
    }
    let headless = KvmParams { vga: Some(GraphicsCard::None), ..q35() };
    crate::kvm::cmdline::check(&with_bridges(headless, root_ports(1))).expect("accepted");
}

#[test]
fn the_usb_controllers_and_the_watchdog_of_libvirt_can_be_expressed() {
    let params = KvmParams { watchdog: true, usb_devices: "tablet".into(), ..KvmParams::default() };
    let controllers =
        [(Controller::Usb, PciAddress::Slot(5)), (Controller::Watchdog, PciAddress::Slot(8))];
    let ich9 = "ich9-usb-uhci3,masterbus=usb.0,firstport=4,addr=0x5.2 ";
    let xhci = "qemu-xhci,id=usb,p2=15,p3=15,addr=0x5 ";
    for (model, device) in [(UsbModel::Ich9, ich9), (UsbModel::Xhci, xhci)] {
        let board = Board { usb: Some(model), controllers: controllers.into(), ..Board::default() };
        let line = command_line(&placed(params.clone(), board));
        assert_contains_all(&line, &[device, "usb-tablet", "i6300esb,id=watchdog0,addr=0x8"]);
        assert!(!line.contains(" -usb "), "{line}");
    }
    let without_address = Board { usb: Some(UsbModel::Ich9), ..Board::default() };
    assert!(check_error(&placed(params, without_address)).starts_with("USB controller"));
}

#[test]
fn devices_without_an_address_cannot_take_the_slot_of_a_controller() {
    let params = KvmParams {
        disk_type: DiskType::ScsiHd,
        spice_bind: "127.0.0.1".into(),
        spice_use_vdagent: true,
        ..KvmParams::default()
    };
    let controllers =
        [(Controller::Scsi, PciAddress::Slot(3)), (Controller::Rng, PciAddress::Slot(5))];
    let mut spec = placed(params, Board { controllers: controllers.into(), ..Board::default() });
    spec.network_port = Some(11000);
    spec.cloud_init = Some(Box::default());
    let line = command_line(&spec);
    let ids = ["id=scsi,addr=0x3", "id=gantry-rng,addr=0x5", "id=spice-bus0", "id=seed-bus"];
    assert!(ids.map(|id| line.find(id).expect(id)).is_sorted(), "{line}");
}

#[test]
fn a_cd_drive_avoids_the_port_of_an_imported_disk() {
    let params = KvmParams { cdrom_image_path: "empty".into(), ..KvmParams::default() };
    let board = Board { imported_types: Some(DeviceTypes::new(&params)), ..Board::default() };
    let mut spec = placed(params, board);
    let second = spec.machine.devices.disks.get_mut(&spec.disks[1].uuid).expect("placed");
    second.port = Some(DiskPort::Ide { bus: 1, unit: 1 });
    let parts = ["ide-hd,bus=ide.1,unit=1,", "ide-cd,bus=ide.1,unit=0,"];
    assert_contains_all(&command_line(&spec), &parts);
}
