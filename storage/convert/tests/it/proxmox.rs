//! Imports of copied Proxmox configurations.
//!
//! `proxmox_guests.txt` has the shapes of configurations that people have published in bug reports,
//! guides and their own notes, and some for the rarer options of qm.conf(5). Its names, addresses
//! and sizes are ours.

use std::fmt::Write as _;
use std::fs;

use gantry_convert::{Connection, Outcome};
use gantry_model::config::exports::ExportConfig;
use gantry_model::config::machine::{Board, DiskDevice, NicDevice};

use crate::fixture::{Fixture, content, read_config};

const GUEST: &str = "name: shop
net0: virtio=BC:24:11:00:00:01,bridge=vmbr0
net1: virtio=BC:24:11:00:00:02,bridge=vmbr0,tag=20
scsi0: local-lvm:vm-100-disk-0,size=2M
";

fn with_guest(config: &str) -> Fixture {
    let fixture = Fixture::new();
    fixture.write("in/100.conf", config);
    fixture.write("in/vm-100-disk-0", content());
    fixture
}

/// Creates an empty file for each volume.
fn create_volumes(fixture: &Fixture, config: &str) {
    let words = config.split([' ', ',', ':', '/', '=', '\n']);
    for name in words.filter(|word| word.contains("-disk-")) {
        let path = fixture.path("in").join(name);
        match path.extension().and_then(|extension| extension.to_str()) {
            Some(format @ ("qcow2" | "vmdk")) => {
                fixture.run_shell(&format!("qemu-img create -f {format} {name} 8M"));
            }
            _ => fs::File::create(path).unwrap().set_len(8 << 20).unwrap(),
        }
    }
}

/// The parameters and devices that decide what the guest sees.
fn describe_machine(config: &ExportConfig, text: &mut String) {
    let names = [
        "machine_version",
        "firmware",
        "cpu_type",
        "disk_type",
        "scsi_controller_type",
        "nic_type",
    ];
    let values = names.map(|name| config.get("hypervisor", name).unwrap_or("-"));
    let board: Board =
        serde_json::from_str(config.get("gantry_machine", "board").unwrap()).unwrap();
    board.validate().unwrap();
    let hotplug = if board.has_native_hotplug { ", native hotplug" } else { "" };
    writeln!(text, "{}; {} bridges{hotplug}", values.join(" "), board.bridges.len()).unwrap();
    for (key, json) in config.section("gantry_machine") {
        if key.starts_with("disk") {
            let disk: DiskDevice = serde_json::from_str(json).unwrap();
            let ids = disk.device_id.iter().chain(&disk.serial).map(|id| format!(" {id}"));
            writeln!(text, "{key}: {}{}", disk.describe_address(), ids.collect::<String>())
                .unwrap();
        } else if key.starts_with("nic") {
            let nic: NicDevice = serde_json::from_str(json).unwrap();
            let model = nic.model.map(|model| format!(" {model}")).unwrap_or_default();
            let get = |name| config.get("instance", &format!("{key}_{name}")).unwrap_or("-");
            let link = ["mode", "link", "vlan"].map(get).join(" ");
            writeln!(text, "{key}: {}{model}, {link}", nic.attachment).unwrap();
        }
    }
}

#[test]
fn published_configurations_become_these_machines() {
    let guests: Vec<_> = include_str!("proxmox_guests.txt").split("=== ").skip(1).collect();
    assert!(guests.len() >= 40);
    let mut text = String::new();
    for guest in guests {
        let (title, config) = guest.split_once('\n').unwrap();
        writeln!(text, "=== {title}").unwrap();
        let mut fixture = with_guest(config);
        fixture.options.name = Some("guest".parse().unwrap());
        create_volumes(&fixture, config);
        let import = match fixture.open("100.conf") {
            Ok(import) => import,
            Err(error) => {
                writeln!(text, "refused: {error}").unwrap();
                continue;
            }
        };
        let preview = import.preview().unwrap();
        describe_machine(
            &read_config(&fixture.path("exports").join(preview.dir_name())),
            &mut text,
        );
        for outcome in [Outcome::Changed, Outcome::Lost] {
            let settings = import.settings().iter().filter(|setting| setting.outcome == outcome);
            let names: Vec<_> = settings.map(|setting| setting.name.as_str()).collect();
            if !names.is_empty() {
                writeln!(text, "{outcome}: {}", names.join(", ")).unwrap();
            }
        }
        assert!(!format!("{:?}", import.settings()).contains("secret"), "{title}");
    }
    insta::assert_snapshot!(text);
}

#[test]
fn a_raw_volume_is_never_probed() {
    let mut fixture = with_guest(GUEST);
    fixture.run_shell(
        "qemu-img create -f qcow2 -u -F raw -b /etc/hostname vm-100-disk-0 1M
         truncate -s 2M vm-100-disk-0",
    );
    let export = fixture.import("100.conf").unwrap();
    fixture.run_shell(&format!("cmp vm-100-disk-0 {}/disk0.raw", export.display()));
}

#[test]
fn no_file_outside_the_folder_is_read() {
    let as_qcow2 = "sed -i s/disk-0/disk-0.qcow2/ 100.conf
        qemu-img create -f qcow2 -F raw -b ../plain vm-100-disk-0.qcow2";
    for (script, message) in [
        (as_qcow2, "it has a backing file"),
        ("ln -sf ../plain vm-100-disk-0", "regular file"),
        ("sed -i 's|vm-100-disk-0|../plain|' 100.conf", "beside the configuration"),
    ] {
        let mut fixture = with_guest(GUEST);
        fixture.write("plain", content());
        fixture.run_shell(script);
        fixture.assert_import_fails("100.conf", message);
    }
}

#[test]
fn a_truncated_volume_is_refused() {
    let mut fixture = with_guest(GUEST);
    fixture.run_shell("truncate -s 1M vm-100-disk-0");
    fixture.assert_import_fails("100.conf", "shorter than its disk");
}

#[test]
fn two_volumes_cannot_share_a_file() {
    let mut fixture = with_guest(&format!("{GUEST}scsi1: tank:vm-100-disk-0,size=2M"));
    fixture.assert_import_fails("100.conf", "a file of its own");
}

#[test]
fn a_volume_that_is_overwritten_after_the_plan_is_refused_even_with_its_old_time() {
    let mut fixture = with_guest(GUEST);
    let import = fixture.open("100.conf").unwrap();
    // The clock of file times is coarse, so this waits for its next tick.
    fixture.run_shell(
        "cp -p vm-100-disk-0 copy; before=$(stat -c %z vm-100-disk-0)
         while [ \"$(stat -c %z vm-100-disk-0)\" = \"$before\" ]
         do cp -p copy vm-100-disk-0; done",
    );
    assert!(fixture.copy(import).unwrap_err().to_string().contains("has changed"));
}

#[test]
fn a_mapping_can_select_one_vlan() {
    let mut fixture = with_guest(GUEST);
    fixture.options.connections = vec![
        ("vmbr0".into(), Connection::Bridge("br0".into())),
        ("vmbr0.20".into(), Connection::Network("dmz".parse().unwrap())),
    ];
    let config = read_config(&fixture.import("100.conf").unwrap());
    let keys = ["nic0_link", "nic1_network", "nic1_link", "nic1_vlan"];
    assert_eq!(keys.map(|key| config.get("instance", key)), [Some("br0"), Some("dmz"), None, None]);
}

#[test]
fn a_mapping_neither_merges_vlans_nor_goes_unused() {
    for (from, message) in [("vmbr0", "map \"vmbr0.20\""), ("vmbr1", "no interface is on")] {
        let mut fixture = with_guest(GUEST);
        fixture.options.connections =
            vec![(from.into(), Connection::Network("lan".parse().unwrap()))];
        fixture.assert_import_fails("100.conf", message);
    }
}

#[test]
#[ignore = "needs OVMF and virt-fw-vars"]
fn the_variables_of_the_small_firmware_are_kept() {
    let mut fixture = with_guest(&format!("{GUEST}bios: ovmf\nefidisk0: a:vm-100-disk-1,size=4M"));
    fixture.run_shell("cp /usr/share/OVMF/OVMF_VARS.ms.fd vm-100-disk-1");
    let dump = fixture.import("100.conf").unwrap().join("disk1.raw");
    let list = |file: &str| fixture.run_shell(&format!("virt-fw-vars -i {file} --print 2>&-"));
    assert!(list("vm-100-disk-1").contains("KEK"));
    assert_eq!(list(dump.to_str().unwrap()), list("vm-100-disk-1"));
    // The headers of the volume and of the store are those of the large firmware.
    fixture.run_shell(&format!("cmp -n 100 /usr/share/OVMF/OVMF_VARS_4M.fd {}", dump.display()));
}

#[test]
fn truncated_firmware_disks_are_refused() {
    let variables = [&[0; 0x20][..], b"\0\x40\x08\0\0\0\0\0_FVH"].concat();
    let tpm = b"nilmptws\x01\0\xc0\0\xc0\0\0\0\0\x10\0\0\0\x10\0\0".to_vec();
    for (setting, mut content) in [("bios: ovmf\nefidisk0", variables), ("tpmstate0", tpm)] {
        let mut fixture = with_guest(&format!("{GUEST}{setting}: a:vm-100-disk-1,version=v2.0"));
        content.resize(1000, 0);
        fixture.write("in/vm-100-disk-1", content);
        fixture.assert_import_fails("100.conf", "its end is missing");
    }
}

#[test]
fn a_format_that_the_name_contradicts_is_refused() {
    with_guest(&GUEST.replace("size=2M", "format=qcow2")).assert_import_fails("100.conf", "format");
}
