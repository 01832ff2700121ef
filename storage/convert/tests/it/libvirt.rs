//! Imports of libvirt domains.

use std::fs;

use crate::fixture::{Fixture, content, read_config};

const IMPORT: &str = "import @in/shop.xml";

fn with_domain() -> Fixture {
    let fixture = Fixture::new();
    fixture.write("in/shop.xml", include_str!("domain.xml"));
    fixture.write("in/root.img", content());
    fixture
}

#[test]
fn devices_keep_their_addresses() {
    let mut fixture = with_domain();
    let config = read_config(&fixture.run(IMPORT).unwrap());
    let stored = |key| config.get("gantry_machine", key).unwrap();
    assert!(stored("nic0").contains(r#"{"bus":1,"slot":0}"#));
    assert!(stored("disk0").contains(r#"{"bus":2,"slot":0}"#) && stored("disk0").contains("root1"));
    let nic =
        ["nic0_mac", "nic0_link", "nic0_vlan"].map(|key| config.get("instance", key).unwrap());
    assert_eq!(nic, ["52:54:00:12:34:56", "br0", ".5:7"]);
}

#[test]
fn what_is_not_kept_is_listed() {
    let mut fixture = with_domain();
    fixture.run(IMPORT).unwrap();
    let changes = fixture.changes.join("\n");
    for text in ["rhel9.4.0", "hostdev", "shop.fd\" was not found", "The TPM is new"] {
        assert!(changes.contains(text), "{text}: {changes}");
    }
}

#[test]
fn the_variables_of_uefi_become_a_disk() {
    let mut fixture = with_domain();
    let mut variables = vec![7; 540_672];
    variables[0x20..0x2c].copy_from_slice(b"\0\x40\x08\0\0\0\0\0_FVH");
    fixture.write("in/shop.fd", &variables);
    let export = fixture.run(IMPORT).unwrap();
    assert_eq!(read_config(&export).get("instance", "disk1_name"), Some("efivars"));
    assert!(fs::read(export.join("disk1.raw")).unwrap().starts_with(&variables));
}

#[test]
fn paths_on_the_host_need_the_operators_consent() {
    let mut fixture = with_domain();
    fixture.run_shell("mkdir images; mv root.img images");
    fixture.assert_fails(IMPORT, "--host-root");
    let export = fixture.run(&format!("{IMPORT} --host-root @in")).unwrap();
    assert!(fs::read(export.join("disk0.raw")).unwrap() == content());
}

#[test]
fn a_running_domain_is_refused() {
    let mut fixture = with_domain();
    fixture.edit("in/shop.xml", "type='kvm'", "type='kvm' id='3'");
    fixture.assert_fails(IMPORT, "shut it down");
}

#[test]
#[ignore = "needs QEMU"]
fn a_disk_that_qemu_has_open_is_refused() {
    let mut fixture = with_domain();
    fixture.run_shell("qemu-nbd --fork -f raw -k $PWD/socket --pid-file pid root.img 2>log >&2");
    let result = fixture.run(IMPORT);
    fixture.run_shell("kill $(cat pid)");
    assert!(result.unwrap_err().to_string().contains("another program has it open"));
}

#[test]
fn the_disk_that_boots_comes_first_and_keeps_its_address() {
    let mut fixture = with_domain();
    fixture.write("in/system.img", vec![9; 1 << 20]);
    let system = "<disk type='file' device='disk'><source file='/images/system.img'/>\
        <target dev='vdb' bus='virtio'/><boot order='1'/>\
        <address type='pci' bus='0x00' slot='0x09' function='0x0'/></disk></devices>";
    fixture.edit("in/shop.xml", "</devices>", system);
    let export = fixture.run(IMPORT).unwrap();
    assert!(fs::read(export.join("disk0.raw")).unwrap() == vec![9; 1 << 20]);
    let config = read_config(&export);
    let stored = |key| config.get("gantry_machine", key).unwrap();
    assert!(stored("disk0").contains(r#""pci":{"slot":9}"#), "{}", stored("disk0"));
    assert!(stored("disk1").contains("root1"));
}

#[test]
fn a_boot_from_the_network_is_listed_as_lost() {
    let mut fixture = with_domain();
    fixture.edit("in/shop.xml", "</interface>", "<boot order='1'/></interface>");
    fixture.run(IMPORT).unwrap();
    assert!(fixture.changes.iter().any(|change| change.contains("no longer from \"interface\"")));
}

#[test]
fn a_graphics_card_whose_slot_is_taken_is_listed_as_lost() {
    let mut fixture = with_domain();
    let devices = "<video><model type='qxl'/></video><rng model='virtio'>\
        <address type='pci' bus='0x00' slot='0x01' function='0x0'/></rng></devices>";
    fixture.edit("in/shop.xml", "</devices>", devices);
    let config = read_config(&fixture.run(IMPORT).unwrap());
    assert_eq!(config.sections["hypervisor"]["vga"], "none");
    let changes = fixture.changes.join("\n");
    assert!(changes.contains("another device has slot 1") && !changes.contains("VGA"), "{changes}");
}

#[test]
fn the_tuning_of_devices_becomes_parameters() {
    let mut fixture = with_domain();
    fixture.edit("in/shop.xml", "type='raw'", "type='raw' cache='none' io='native'");
    fixture.edit("in/shop.xml", "</interface>", "<driver queues='2'/></interface>");
    fixture.edit("in/shop.xml", "placement='static'", "current='1'");
    fixture.edit("in/shop.xml", "<devices>", "<on_reboot>destroy</on_reboot><devices>");
    let config = read_config(&fixture.run(IMPORT).unwrap());
    let names = ["disk_cache", "disk_aio", "virtio_net_queues", "max_vcpus", "reboot_behavior"];
    let values = names.map(|name| config.sections["hypervisor"][name].as_str());
    assert_eq!(values, ["none", "native", "2", "2", "exit"]);
}

#[test]
fn what_an_instance_would_refuse_is_listed_as_lost() {
    let mut fixture = with_domain();
    fixture.edit(
        "in/shop.xml",
        "type='raw'/>",
        "type='raw' cache='unsafe' io='native'/><readonly/>",
    );
    let config = read_config(&fixture.run(IMPORT).unwrap());
    assert_ne!(config.get("instance", "disk0_mode"), Some("ro"));
    assert!(!config.sections["hypervisor"].contains_key("disk_aio"));
    let changes = fixture.changes.join("\n");
    for text in ["readonly", "cache=\"unsafe\"", "io=\"native\""] {
        assert!(changes.contains(text), "{text}: {changes}");
    }
}

#[test]
fn disks_and_interfaces_keep_buses_and_models_of_their_own() {
    let mut fixture = with_domain();
    fixture.write("in/data.img", vec![9; 1 << 20]);
    let devices = "<disk type='file' device='disk'><source file='/images/data.img'/>\
        <target dev='sdb' bus='scsi'/><address type='drive' target='2' unit='3'/></disk>\
        <controller type='scsi' model='virtio-scsi'/>\
        <interface type='network'><model type='e1000e'/></interface></devices>";
    fixture.edit("in/shop.xml", "</devices>", devices);
    let config = read_config(&fixture.run(IMPORT).unwrap());
    let stored = |key| config.get("gantry_machine", key).unwrap();
    assert!(stored("disk0").contains(r#""port":"virtio""#), "{}", stored("disk0"));
    assert!(stored("disk1").contains(r#"{"scsi":{"lun":3,"target":2}}"#), "{}", stored("disk1"));
    assert!(stored("nic1").contains("e1000e"), "{}", stored("nic1"));
}

#[test]
fn a_disconnected_interface_is_left_out() {
    let mut fixture = with_domain();
    fixture.edit("in/shop.xml", "</interface>", "<link state='down'/></interface>");
    assert_eq!(read_config(&fixture.run(IMPORT).unwrap()).get("instance", "nic_count"), Some("0"));
}
