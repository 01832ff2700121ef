//! Tests that exports convert to packages and back without changes.

use std::fs;

use gantry_model::config::exports::ExportConfig;

use crate::fixture::{Fixture, content, list_names, read_config};

const CONFIG: &str = "\
[export]\nversion = 0\nos = noop\nos_label = debian+stable
[instance]\nname = db.example\nhypervisor = kvm\ndisk_template = drbd\ntags = a b:c
nic_count = 2
nic0_mac = aa:00:00:00:00:01\nnic0_mode = routed\nnic0_link = 100\nnic0_ip = 192.0.2.7
nic0_ip6 = 2001:db8::7\nnic0_antispoof = ip\nnic0_firewall = web+admin
nic1_mac = aa:00:00:00:00:02\nnic1_network = lan\nnic1_name = <back>\nnic1_vlan = .12
disk_count = 3
disk0_dump = one\ndisk0_size = 2\ndisk0_name = root\ndisk0_mode = rw
disk1_dump = two\ndisk1_size = 1\ndisk1_name = a&b\ndisk1_mode = ro
disk2_dump = three\ndisk2_size = 1\ndisk2_name = efivars
[backend]\nvcpus = 3\nminmem = 256\nmaxmem = 512\nauto_balance = False\nspindle_use = 2
[hypervisor]\nfirmware = uefi\nkernel_path = \nkernel_args = \"a\" <b> &amp; 5%%
[gantry_hypervisor_defaults]\nacpi = True
[os]\nscript =  first\n\t\tsecond \nword = shadowed
[os_private]\nword = hunter2
";

/// An export whose guest has written a qcow2 header with a backing file to its second disk.
fn fixture() -> Fixture {
    let fixture = Fixture::new();
    fixture.write("in/config.ini", CONFIG);
    fixture.write("in/one", content());
    fixture.run_shell("qemu-img create -f qcow2 -F raw -b one two; truncate -s 1M two three");
    fixture
}

/// An export with settings and a stored machine. It has no disks, so it needs no `qemu-img`.
const DISKLESS_CONFIG: &str = "\
[export]\nversion = 0\nos = noop\nos_label = debian
[instance]\nname = db.example\nhypervisor = kvm\ndisk_count = 0
[backend]\nvcpus = 1\nmaxmem = 512
[gantry_settings]\nprotected = yes\nstart_order = 3\nnotes =  <a> & 5%%\n\t[os] \nlimit_net_in = 1M
[gantry_machine]\nuuid = 6f1c2a34-0000-4000-8000-000000000001\nboard = {\"bridges\":[]}
disk0 = {\"serial\":\"abc\"}
";

/// Converts [`DISKLESS_CONFIG`] to a package and back. Returns the old and the new `config.ini`.
fn convert_diskless(export_options: &str, import_options: &str) -> (ExportConfig, ExportConfig) {
    let mut fixture = Fixture::new();
    fixture.write("in/config.ini", DISKLESS_CONFIG);
    let package = fixture.run(&format!("export @in -f vmdk --ova {export_options}")).unwrap();
    let export = fixture.run(&format!("import {} {import_options}", package.display())).unwrap();
    (read_config(&fixture.path("in")), read_config(&export))
}

#[test]
fn a_round_trip_keeps_the_settings_and_the_stored_machine() {
    let (old, new) = convert_diskless("", "");
    for name in ["gantry_settings", "gantry_machine"] {
        assert_eq!(old.sections[name], new.sections[name]);
    }
}

#[test]
fn a_renamed_machine_records_its_first_name() {
    for (export_options, import_options) in
        [("--name a", ""), ("", "--name b"), ("--name a", "--name b")]
    {
        let (_, new) = convert_diskless(export_options, import_options);
        assert_eq!(new.get("gantry_machine", "original_name"), Some("db.example"));
    }
}

#[test]
fn replaced_disks_lose_their_serial_numbers() {
    let (_, new) = convert_diskless("", "-t diskless");
    assert_eq!(new.get("gantry_machine", "disk0"), None);
    assert!(new.get("gantry_machine", "uuid").is_some());
}

// covers: C259
#[test]
#[ignore = "needs qemu-img"]
fn a_round_trip_keeps_parameters_interfaces_and_disks() {
    for format in ["raw", "vmdk", "qcow2"] {
        for options in ["", "--ova", "--compress", "--ova --compress"] {
            let mut fixture = fixture();
            let package = fixture.run(&format!("export @in -f {format} {options}")).unwrap();
            let export = fixture.run(&format!("import {}", package.display())).unwrap();
            let mut old = read_config(&fixture.path("in"));
            let new = read_config(&export);
            old.sections.get_mut("os").unwrap().remove("word");
            for name in ["backend", "hypervisor", "gantry_hypervisor_defaults", "os"] {
                assert_eq!(old.sections[name], new.sections[name]);
            }
            for name in ["export", "instance"] {
                for (key, value) in old.section(name).filter(|(key, _)| !key.ends_with("_dump")) {
                    assert_eq!(new.get(name, key), Some(value.as_str()), "{key}");
                }
            }
            for ((_, old), (_, new)) in old.dumps().zip(new.dumps()) {
                let old = fs::read(fixture.path("in").join(old)).unwrap();
                assert!(old == fs::read(export.join(new)).unwrap(), "{format} {options} {new}");
            }
        }
    }
}

#[test]
#[ignore = "needs qemu-img"]
fn other_programs_can_read_the_package_and_find_no_secret() {
    let mut fixture = fixture();
    let package = fixture.run("export @in/config.ini -f vmdk -n vm --output-dir @out").unwrap();
    fixture.run_shell("cd ../out; sha256sum -c vm.mf; qemu-img compare vm-disk0.vmdk ../in/one");
    let text = fs::read_to_string(package).unwrap();
    assert!(text.contains("gnt:") && !text.contains("hunter2") && !text.contains("word"));
    fixture.assert_fails("export @in -f vmdk -n vm --output-dir @out", "already exists");

    fixture.run("export @in -f vmdk -n vm --ova --external --output-dir @far").unwrap();
    assert_eq!(list_names(&fixture.path("far")), ["vm.ova"]);
    assert_eq!(
        fixture.run_shell("tar -tf ../far/vm.ova"),
        "vm.ovf\nvm.mf\nvm-disk0.vmdk\nvm-disk1.vmdk\n"
    );
    let text = fixture.run_shell("tar -xOf ../far/vm.ova vm.ovf");
    assert!(!text.contains("gnt") && text.contains("\"efi\""), "{text}");
}

#[test]
#[ignore = "needs qemu-img"]
fn only_complete_whole_disks_are_exported() {
    let mut fixture = fixture();
    fixture.assert_fails("export @in -f cow", "use qcow2");
    fixture.edit("in/config.ini", "os = noop\nos_label", "os");
    fixture.run("export @in -f raw --output-dir @out").unwrap();
    fixture.run_shell("truncate -s 10K one");
    fixture.assert_fails("export @in -f raw", "gnt-backup export --raw");
    fixture.write("in/config.ini", CONFIG);
    fixture.assert_fails("export @in -f raw", "10240 bytes instead of 2097152");
    fixture.edit("in/config.ini", "= one", "= ../in/one");
    fixture.assert_fails("export @in -f raw", "plain file name");
}
