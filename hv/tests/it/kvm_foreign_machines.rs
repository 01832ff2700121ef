//! Tests that a described machine has the PCI devices of one that libvirt or Ganeti has started.
//!
//! The arguments of those programs are in `foreign_machines/`.

use std::collections::BTreeSet;

use gantry_host::{Command, CommandRunner, RealRunner};
use gantry_hv::conformance::Fixture;
use gantry_hv::kvm::{QmpClient, RunDir};
use gantry_hv::test_guest::TINY_GUEST_UP;
use gantry_hv::{Device, DeviceId, HvError, NewDevice};
use gantry_model::config::machine::PciAddress::Slot;
use gantry_model::config::machine::{
    Attachment, Board, Bridge, BridgeModel, Controller, DiskDevice, NicDevice, PciAddress, UsbModel,
};
use gantry_model::config::{GuestSpec, Nic, Volume};
use gantry_model::ids::{DiskUuid, NicUuid};
use gantry_model::params::{GraphicsCard, KvmParams};
use serde_json::Value;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;
use uuid::Uuid;

use crate::kvm_fixture::KvmFixture;
use crate::kvm_guest::{TEST_TIMEOUT, boot};

/// The description of a machine with one disk and one NIC.
struct Description {
    params: KvmParams,
    board: Board,
    disk: PciAddress,
    nic: PciAddress,
}

fn behind(bus: u8, slot: u8) -> PciAddress {
    PciAddress::Bridged { bus, slot }
}

fn bridge(model: BridgeModel, address: PciAddress) -> Bridge {
    Bridge { model, address, function: 0, is_multifunction: false }
}

/// Appends root ports as libvirt does: eight to a slot, from slot 2.
fn add_root_ports(bridges: &mut Vec<Bridge>, n_ports: u8) {
    for index in 0..n_ports {
        let chassis = u8::try_from(bridges.len() + 1).expect("few");
        bridges.push(Bridge {
            model: BridgeModel::RootPort { chassis, port: 16 + index },
            address: Slot(2 + index / 8),
            function: index % 8,
            is_multifunction: index.is_multiple_of(8),
        });
    }
}

fn libvirt_params(fixture: &KvmFixture, machine: &str, card: GraphicsCard) -> KvmParams {
    KvmParams {
        machine_version: machine.into(),
        vga: Some(card),
        spice_bind: fixture.base().to_string_lossy().into_owned(),
        soundhw: "hda".into(),
        use_guest_agent: true,
        watchdog: true,
        ..KvmParams::default()
    }
}

fn libvirt_q35(fixture: &KvmFixture) -> Description {
    let mut bridges = Vec::new();
    add_root_ports(&mut bridges, 15);
    bridges.push(bridge(BridgeModel::PcieToPci, behind(1, 0)));
    let controllers = [
        (Controller::Usb, behind(3, 0)),
        (Controller::Serial, behind(4, 0)),
        (Controller::Balloon, behind(6, 0)),
        (Controller::Rng, behind(7, 0)),
        (Controller::Watchdog, behind(16, 1)),
        (Controller::Sound, Slot(27)),
    ];
    let board = Board {
        bridges,
        controllers: controllers.into(),
        usb: Some(UsbModel::Xhci),
        has_ich9_sound: true,
        has_shared_serial_bus: true,
        ..Board::default()
    };
    let params = libvirt_params(fixture, "pc-q35-7.2", GraphicsCard::Virtio);
    Description { params, board, disk: behind(5, 0), nic: behind(2, 0) }
}

fn libvirt_dmi(fixture: &KvmFixture) -> Description {
    let mut bridges = vec![
        bridge(BridgeModel::DmiToPci, Slot(30)),
        bridge(BridgeModel::Pci { chassis: 2 }, behind(1, 0)),
    ];
    add_root_ports(&mut bridges, 5);
    let controllers = [
        (Controller::Usb, Slot(29)),
        (Controller::Sound, behind(2, 1)),
        (Controller::Watchdog, behind(2, 2)),
        (Controller::Serial, behind(4, 0)),
        (Controller::Balloon, behind(6, 0)),
        (Controller::Rng, behind(7, 0)),
    ];
    let board = Board {
        bridges,
        controllers: controllers.into(),
        usb: Some(UsbModel::Ich9),
        has_shared_serial_bus: true,
        ..Board::default()
    };
    let params = libvirt_params(fixture, "pc-q35-7.2", GraphicsCard::Std);
    Description { params, board, disk: behind(5, 0), nic: behind(3, 0) }
}

fn libvirt_pc(fixture: &KvmFixture) -> Description {
    let controllers = [
        (Controller::Sound, Slot(5)),
        (Controller::Usb, Slot(6)),
        (Controller::Balloon, Slot(8)),
        (Controller::Rng, Slot(9)),
        (Controller::Watchdog, Slot(10)),
        (Controller::Serial, behind(1, 1)),
    ];
    let board = Board {
        bridges: vec![bridge(BridgeModel::Pci { chassis: 1 }, Slot(3))],
        controllers: controllers.into(),
        usb: Some(UsbModel::Ich9),
        has_shared_serial_bus: true,
        ..Board::default()
    };
    let params = libvirt_params(fixture, "pc-i440fx-7.2", GraphicsCard::Qxl);
    Description { params, board, disk: Slot(7), nic: Slot(4) }
}

async fn boot_described(fixture: &mut KvmFixture, description: Description) -> GuestSpec {
    let (mut spec, disks) = fixture.guest();
    let nic =
        Nic::new(NicUuid(Uuid::from_u128(1 << 96)), "52:54:00:00:00:01".parse().expect("valid"));
    let attach = |address| Attachment { position: 0, pci: Some(address), boots: true };
    let disk = DiskDevice { attachment: attach(description.disk), ..DiskDevice::default() };
    let card = NicDevice {
        attachment: attach(description.nic),
        has_rom: true,
        has_vlan_filter: true,
        model: None,
    };
    spec.machine.devices.disks.insert(spec.disks[0].uuid, disk);
    spec.machine.devices.nics.insert(nic.uuid, card);
    spec.machine.board = description.board;
    spec.hvparams = description.params.into();
    spec.nics.push(nic);
    boot(fixture, &spec, &disks).await;
    spec
}

/// Adds a line for each device, and for those behind it: its address, ids and region sizes.
fn describe_devices(devices: &Value, lines: &mut BTreeSet<String>) {
    for device in devices.as_array().into_iter().flatten() {
        let regions = device["regions"].as_array().expect("a list");
        let sizes: Vec<_> = regions.iter().filter_map(|region| region["size"].as_u64()).collect();
        let address = format!("{}:{}.{}", device["bus"], device["slot"], device["function"]);
        lines.insert(format!("{address} {} {sizes:?}", device["id"]));
        describe_devices(&device["pci_bridge"]["devices"], lines);
    }
}

/// The guest must have booted: QEMU omits the buses that the firmware has not numbered.
async fn query_pci(monitor: &QmpClient) -> BTreeSet<String> {
    let buses = monitor.execute_raw("query-pci", None, TEST_TIMEOUT).await.expect("answers");
    let mut lines = BTreeSet::new();
    describe_devices(&buses[0]["devices"], &mut lines);
    lines
}

/// Lists the devices of a guest of ours. This restarts the daemon: the monitor allows one client.
async fn list_own_devices(fixture: &mut KvmFixture, spec: &GuestSpec) -> BTreeSet<String> {
    fixture.crash();
    let socket = RunDir::new(fixture.base(), spec.instance).qmp_socket();
    let (monitor, _) = QmpClient::connect(&socket, TEST_TIMEOUT).await.expect("connects");
    let lines = query_pci(&monitor).await;
    drop(monitor);
    fixture.restart();
    lines
}

/// Boots a QEMU with `arguments`, which have one option in each line, and lists its devices.
async fn list_foreign_devices(arguments: &str) -> BTreeSet<String> {
    // The fixture provides the disk, and kills a QEMU whose pid file is in this directory.
    let mut fixture = KvmFixture::new();
    fixture.crash();
    let (_, disks) = fixture.guest();
    let Device::Path(image) = &disks[0] else { panic!("a file") };
    let dir = fixture.base().join("run/kvm/foreign");
    std::fs::create_dir_all(&dir).expect("creates");
    let socket = |name: &str| format!("unix:{},server=on,wait=off", dir.join(name).display());
    let options = arguments.lines().filter(|line| !line.starts_with('#'));
    let command = Command::new(KvmParams::default().kvm_path)
        .args(["-accel", "tcg", "-m", "16", "-display", "none", "-S", "-daemonize", "-pidfile"])
        .arg(dir.join("pid"))
        .args(["-qmp", &socket("qmp"), "-serial", &socket("serial"), "-blockdev"])
        .arg(format!("driver=file,node-name=image,filename={}", image.display()))
        .args(options.flat_map(|line| line.splitn(2, ' ')))
        .timeout(TEST_TIMEOUT);
    RealRunner.run(command).await.expect("starts");
    let mut console = UnixStream::connect(dir.join("serial")).await.expect("connects");
    let (monitor, _events) =
        QmpClient::connect(&dir.join("qmp"), TEST_TIMEOUT).await.expect("connects");
    monitor.execute_raw("cont", None, TEST_TIMEOUT).await.expect("runs");
    let mut output = String::new();
    let up = async {
        while !output.contains(TINY_GUEST_UP) {
            output.push(char::from(console.read_u8().await.expect("reads")));
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, up).await.expect("boots");
    query_pci(&monitor).await
}

/// Returns the guest's addresses of the devices that only `more` has.
fn added_addresses<'a>(fewer: &'a BTreeSet<String>, more: &'a BTreeSet<String>) -> Vec<&'a str> {
    assert!(fewer.is_subset(more), "{fewer:#?} {more:#?}");
    more.difference(fewer).filter_map(|line| line.split(' ').next()).collect()
}

/// Hot-plugs a disk at a free address.
async fn plug_disk(fixture: &mut KvmFixture, spec: &GuestSpec) -> Result<(), HvError> {
    let (mut other, mut devices) = fixture.guest();
    // QEMU's device ids contain only the first half of the UUID.
    let uuid = DiskUuid(Uuid::from_u128(7 << 96));
    let disk = Volume { uuid, instance: spec.instance, index: 1, ..other.disks.remove(0) };
    let new = NewDevice::Disk(disk, devices.remove(0), None);
    let hv = fixture.hypervisor();
    hv.hotplug().expect("can").plug(spec.instance, new).await
}

/// Checks that the machine equals libvirt's, and that a new disk appears at `free_address`.
async fn check_libvirt_machine(
    describe: fn(&KvmFixture) -> Description,
    arguments: &str,
    free_address: &str,
) {
    let mut fixture = KvmFixture::new();
    let description = describe(&fixture);
    let spec = boot_described(&mut fixture, description).await;
    let devices = list_own_devices(&mut fixture, &spec).await;
    assert_eq!(devices, list_foreign_devices(arguments).await);
    plug_disk(&mut fixture, &spec).await.expect("added");
    let with_disk = list_own_devices(&mut fixture, &spec).await;
    assert_eq!(added_addresses(&devices, &with_disk), [free_address]);
}

#[tokio::test]
#[ignore = "needs QEMU with SPICE"]
async fn the_q35_of_libvirt_is_reproduced_and_takes_a_disk_on_a_free_root_port() {
    let arguments = include_str!("foreign_machines/libvirt-q35.args");
    check_libvirt_machine(libvirt_q35, arguments, "9:0.0").await;
}

#[tokio::test]
#[ignore = "needs QEMU with SPICE"]
async fn the_older_q35_of_libvirt_is_reproduced_and_takes_a_disk_on_its_pci_bridge() {
    let arguments = include_str!("foreign_machines/libvirt-dmi.args");
    check_libvirt_machine(libvirt_dmi, arguments, "7:3.0").await;
}

#[tokio::test]
#[ignore = "needs QEMU with SPICE"]
async fn the_pc_of_libvirt_is_reproduced_and_takes_a_disk_on_its_root_bus() {
    let arguments = include_str!("foreign_machines/libvirt-pc.args");
    check_libvirt_machine(libvirt_pc, arguments, "0:13.0").await;
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn the_pc_of_ganeti_is_reproduced_with_an_extra_random_number_device() {
    let mut fixture = KvmFixture::new();
    let params = KvmParams { machine_version: "pc-i440fx-7.2".into(), ..KvmParams::default() };
    let board =
        Board { usb: Some(UsbModel::Chipset), has_default_devices: true, ..Board::default() };
    let description = Description { params, board, disk: Slot(12), nic: Slot(13) };
    let spec = boot_described(&mut fixture, description).await;
    let own = list_own_devices(&mut fixture, &spec).await;
    let foreign = list_foreign_devices(include_str!("foreign_machines/ganeti.args")).await;
    assert_eq!(added_addresses(&foreign, &own), ["0:4.0"]);
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn hotplug_on_the_root_bus_of_q35_is_refused() {
    let mut fixture = KvmFixture::new();
    let params = KvmParams { machine_version: "q35".into(), ..KvmParams::default() };
    let mut board = Board::default();
    add_root_ports(&mut board.bridges, 1);
    let description = Description { params, board, disk: Slot(12), nic: behind(1, 0) };
    let spec = boot_described(&mut fixture, description).await;
    let plugged = plug_disk(&mut fixture, &spec).await;
    assert!(matches!(plugged, Err(HvError::NoHotplug { .. })), "{plugged:?}");
    let hv = fixture.hypervisor();
    let disk = DeviceId::Disk(spec.disks[0].uuid);
    let unplugged = hv.hotplug().expect("can").unplug(spec.instance, disk).await;
    assert!(matches!(unplugged, Err(HvError::NoHotplug { .. })), "{unplugged:?}");
}
