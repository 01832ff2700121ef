//! Tests with a directory that has the layout of sysfs. The lab has a real kernel.

use std::os::unix::fs::symlink;
use std::path::PathBuf;

use gantry_model::config::GuestSpec;
use gantry_model::config::pci::{HostFunction, HostUse};

use super::{PciBus, assign_devices};

const NETWORK: &str = "0x020000";
const GRAPHICS: &str = "0x030000";

struct Sysfs(tempfile::TempDir);

impl Sysfs {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a directory"))
    }

    fn path(&self, bus: u8, file: &str) -> PathBuf {
        let path = self.0.path().join(format!("sys/bus/pci/devices/0000:{bus:02x}:00.0/{file}"));
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("created");
        path
    }

    fn write(&self, bus: u8, file: &str, text: &str) {
        std::fs::write(self.path(bus, file), format!("{text}\n")).expect("written");
    }

    fn add(&self, bus: u8, class: &str, driver: Option<&str>) {
        for file in ["vendor", "device", "subsystem_vendor", "subsystem_device", "reset"] {
            self.write(bus, file, "0x8086");
        }
        self.write(bus, "class", class);
        symlink(format!("../groups/{bus}"), self.path(bus, "iommu_group")).expect("linked");
        if let Some(driver) = driver {
            symlink(format!("../drivers/{driver}"), self.path(bus, "driver")).expect("linked");
        }
    }

    fn scan(&self) -> Vec<HostFunction> {
        PciBus::below(self.0.path()).scan().expect("readable")
    }

    fn uses(&self) -> Vec<Option<HostUse>> {
        self.scan().iter().map(|function| function.host_use).collect()
    }
}

#[test]
fn a_network_card_is_free_only_while_its_interface_is_visible_down_and_alone() {
    let sysfs = Sysfs::new();
    (1..=4).for_each(|bus| sysfs.add(bus, NETWORK, Some("e1000e")));
    sysfs.write(1, "net/eth1/flags", "0x1002");
    sysfs.write(2, "net/eth2/flags", "0x1003");
    sysfs.write(3, "net/eth3/flags", "0x1002");
    symlink("../br0", sysfs.path(3, "net/eth3/master")).expect("linked");
    let interface = Some(HostUse::Interface);
    assert_eq!(sysfs.uses(), [None, interface, interface, Some(HostUse::Driver)]);
}

#[test]
fn another_card_is_free_only_without_a_driver_or_a_console() {
    let sysfs = Sysfs::new();
    sysfs.add(1, GRAPHICS, None);
    sysfs.add(2, GRAPHICS, Some("nouveau"));
    sysfs.add(3, GRAPHICS, None);
    sysfs.add(4, GRAPHICS, Some("vfio-pci"));
    [3, 4].into_iter().for_each(|bus| sysfs.write(bus, "boot_vga", "1"));
    assert_eq!(sysfs.uses(), [None, Some(HostUse::Driver), Some(HostUse::Console), None]);
}

#[test]
fn a_function_that_cannot_be_read_fails_the_scan() {
    let sysfs = Sysfs::new();
    sysfs.write(1, "vendor", "0x8086");
    assert!(PciBus::below(sysfs.0.path()).scan().is_err());
}

/// A guest that needs `n_needed` of three cards, the first of which the node uses.
fn guest_and_cards(n_needed: usize) -> (GuestSpec, Vec<HostFunction>) {
    let sysfs = Sysfs::new();
    sysfs.add(1, GRAPHICS, Some("nouveau"));
    sysfs.add(2, GRAPHICS, None);
    sysfs.add(3, GRAPHICS, None);
    let host = sysfs.scan();
    let pool = gantry_model::names::PciPoolName::new("gpu").expect("valid");
    let devices = host.iter().map(|function| function.whole_device(&host)).collect();
    let mut spec = crate::kvm::cmdline::tests::spec(0, Default::default());
    spec.pci_devices = vec![pool.clone(); n_needed];
    spec.pci_pools.insert(pool, devices);
    (spec, host)
}

#[test]
fn a_guest_gets_different_devices_that_the_node_does_not_use() {
    let (spec, host) = guest_and_cards(2);
    let assigned = assign_devices(&spec, &host, Vec::new()).expect("two are free");
    let devices: Vec<String> = assigned.iter().map(|one| one.device.to_string()).collect();
    assert_eq!(devices, ["0000:02:00.0", "0000:03:00.0"]);
}

#[test]
fn a_refusal_names_the_guest_that_has_the_device() {
    let (spec, host) = guest_and_cards(2);
    let holders = vec![(host[1].whole_device(&host), "other".to_owned())];
    let error = assign_devices(&spec, &host, holders).expect_err("one is free").to_string();
    assert!(error.contains("other has 0000:02:00.0"), "{error}");
}
