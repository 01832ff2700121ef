//! Imports of VMware's folders. `qemu-img` writes their disks.

use std::fs;

use gantry_convert::Connection;

use crate::fixture::{Fixture, content, read_config};

const VMX: &str = r#".encoding = "UTF-8"
virtualHW.version = "19"
displayName = "Shop"
annotation = "Owner: |22sales|22|0A100% sure"
memSize = "2048"
numvcpus = "4"
cpuid.coresPerSocket = "2"
uuid.bios = "56 4d 01 02 03 04 05 06-07 08 09 0a 0b 0c 0d 0e"
scsi0.present = "TRUE"
scsi0.virtualDev = "pvscsi"
scsi0:1.present = "TRUE"
scsi0:1.fileName = "shop.vmdk"
sata0:0.present = "TRUE"
sata0:0.deviceType = "cdrom-image"
sata0:0.fileName = "/vmfs/volumes/iso/debian.iso"
ethernet0.present = "TRUE"
ethernet0.virtualDev = "vmxnet3"
ethernet0.networkName = "VM Network"
ethernet0.generatedAddress = "00:0C:29:0C:0D:0E"
"#;

fn with_folder(subformat: &str) -> Fixture {
    let fixture = Fixture::new();
    fixture.write("plain", content());
    fixture.write("in/shop.vmx", VMX);
    fixture.run_shell(&format!(
        "qemu-img convert -O vmdk -o subformat={subformat} ../plain shop.vmdk"
    ));
    fixture
}

#[test]
fn each_kind_of_disk_is_copied() {
    for kind in ["monolithicFlat", "monolithicSparse", "twoGbMaxExtentFlat", "twoGbMaxExtentSparse"]
    {
        let mut fixture = with_folder(kind);
        let export = fixture.import(".").unwrap();
        assert!(fs::read(export.join("disk0.raw")).unwrap() == content(), "{kind}");
    }
}

#[test]
fn extents_follow_each_other() {
    for kind in ["twoGbMaxExtentFlat", "twoGbMaxExtentSparse"] {
        let mut fixture = with_folder(kind);
        fixture.run_shell(&format!(
            "qemu-img create -f vmdk -o subformat={kind} shop.vmdk 4100M
             qemu-io -c 'write -P 3 2047M 2M' -c 'write -P 4 4099M 1M' shop.vmdk"
        ));
        let export = fixture.import("shop.vmx").unwrap();
        fixture.run_shell(&format!(
            "qemu-img compare -F raw shop.vmdk {}/disk0.raw",
            export.display()
        ));
    }
}

#[test]
fn the_guest_keeps_its_identity_and_its_devices() {
    let mut fixture = with_folder("monolithicFlat");
    fixture.options.connections = vec![("VM Network".into(), Connection::Bridge("br0".into()))];
    let config = read_config(&fixture.import(".").unwrap());
    for (section, key, value) in [
        ("gantry_machine", "uuid", "02014d56-0403-0605-0708-090a0b0c0d0e"),
        ("gantry_settings", "notes", "Owner: \"sales\"\n100% sure"),
        ("hypervisor", "scsi_controller_type", "pvscsi"),
        ("hypervisor", "nic_type", "vmxnet3"),
        ("hypervisor", "cpu_sockets", "2"),
        ("instance", "nic0_mac", "00:0c:29:0c:0d:0e"),
        ("instance", "nic0_link", "br0"),
    ] {
        assert_eq!(config.get(section, key), Some(value));
    }
    assert!(config.get("gantry_machine", "disk0").unwrap().contains(r#""target":1"#));
}

#[test]
fn a_disk_from_which_uefi_could_not_boot_moves_to_sata() {
    let mut fixture = with_folder("monolithicFlat");
    fixture.write("in/shop.vmx", format!("{VMX}firmware = \"efi\""));
    let config = read_config(&fixture.import(".").unwrap());
    assert!(config.get("gantry_machine", "disk0").unwrap().contains("sata"));
}

#[test]
fn a_machine_whose_disk_is_not_all_of_its_state_is_refused() {
    for (script, message) in [
        ("mkdir shop.vmx.lck", "is running"),
        ("touch shop-1.vswp", "is running"),
        ("echo 'checkpoint.vmState = \"shop.vmss\"' >>shop.vmx", "suspended"),
        ("mv shop.vmdk a.vmdk; qemu-img create -f vmdk -F vmdk -b a.vmdk shop.vmdk", "snapshot"),
        ("sed -i s/parentCID=ffffffff/parentCID=1234abcd/ shop.vmdk", "snapshot"),
    ] {
        let mut fixture = with_folder("monolithicFlat");
        fixture.run_shell(script);
        fixture.assert_import_fails(".", message);
    }
}

#[test]
fn no_file_outside_the_folder_is_read() {
    for (script, message) in [
        ("sed -i 's|\"shop.vmdk|\"../plain|' shop.vmx", "plain file name"),
        ("sed -i 's|\"shop-flat.vmdk|\"../plain|' shop.vmdk", "plain file name"),
        ("ln -sf ../plain shop-flat.vmdk", "regular file"),
        ("sed -i 's/ FLAT / VMFSRDM /' shop.vmdk", "must be FLAT"),
    ] {
        let mut fixture = with_folder("monolithicFlat");
        fixture.run_shell(script);
        fixture.assert_import_fails(".", message);
    }
}

#[test]
fn a_truncated_extent_is_refused() {
    for (kind, file) in [("monolithicFlat", "shop-flat"), ("twoGbMaxExtentSparse", "shop-s001")] {
        let mut fixture = with_folder(kind);
        fixture.run_shell(&format!("truncate -s -512 {file}.vmdk"));
        fixture.assert_import_fails(".", "its end is missing");
    }
}
