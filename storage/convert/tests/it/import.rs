//! Tests that packages of other programs convert to exports.

use std::fs;
use std::os::unix::fs::MetadataExt;

use gantry_model::config::exports::ExportConfig;

use crate::fixture::{Fixture, content, list_names, read_config};

#[track_caller]
fn check(config: &ExportConfig, section: &str, pairs: &str) {
    for (key, value) in pairs.split_whitespace().filter_map(|pair| pair.split_once('=')) {
        assert_eq!(config.get(section, key).unwrap_or_default(), value, "{key}");
    }
}

// covers: C259
#[test]
#[ignore = "needs qemu-img"]
fn a_foreign_package_becomes_an_export_of_whole_sparse_disks() {
    let mut fixture = Fixture::with_package();
    let export = fixture.run("import @in/vm.ovf").unwrap();
    assert_eq!(list_names(&fixture.path("exports")), ["shop"]);
    assert_eq!(list_names(&export), ["config.ini", "disk0.raw", "disk1.raw"]);
    assert!(fs::read(export.join("disk0.raw")).unwrap() == content());
    assert!(export.join("disk0.raw").metadata().unwrap().blocks() * 512 < 1 << 20);
    let config = read_config(&export);
    assert_eq!(config.sections["export"]["os_label"], "");
    check(&config, "export", "version=0 os=noop");
    check(&config, "backend", "vcpus=2 minmem=1024 maxmem=1024");
    check(&config, "hypervisor", "firmware=uefi");
    check(&config, "instance", "name=shop disk_count=2 disk0_size=2 disk1_size=3");
    check(&config, "instance", "disk1_dump=disk1.raw disk1_dump_bytes=3145728");
    check(&config, "instance", "nic0_mac=00:50:56:01:ab:02 nic0_mode=bridged nic0_ip=");
    check(&config, "instance", "nic_count=2 nic1_mac=auto nic1_mode=");
    assert_eq!(fixture.warnings, [""; 0]);
    fixture.assert_fails("import @in/vm.ovf", "already exists");
}

#[test]
#[ignore = "needs qemu-img"]
fn options_override_the_package() {
    let mut fixture = Fixture::with_package();
    let line = "import @in/vm.ovf -n web -o debian -O a=1\\,2 -B maxmem=0.5G,no_auto_balance \
                -H kvm:disk_type=ide -t plain --tags x,y --net 0:link=br7,ip=192.0.2.1 \
                --disk 1:size=8,name=logs --disk 0:size=4M --output-dir @else/where";
    let config = read_config(&fixture.run(line).unwrap());
    check(&config, "export", "os=noop os_label=debian");
    check(&config, "os", "a=1,2");
    check(&config, "backend", "vcpus=2 minmem=512 maxmem=512 auto_balance=False");
    check(&config, "hypervisor", "firmware=uefi disk_type=ide");
    check(&config, "instance", "name=web disk_template=plain disk0_size=4 disk1_name=logs");
    check(&config, "instance", "nic_count=1 nic0_link=br7 nic0_ip=192.0.2.1 nic0_mac=auto");
    assert_eq!(config.get("instance", "tags"), Some("x y"));
    assert_eq!(fixture.warnings.len(), 2, "{:?}", fixture.warnings);
    let config =
        read_config(&fixture.run("import @in/vm.ovf --no-nics -t diskless -H fake").unwrap());
    check(&config, "instance", "nic_count=0 disk_count=0 hypervisor=fake");
    check(&config, "hypervisor", "firmware=");
}

#[test]
#[ignore = "needs qemu-img"]
fn wrong_options_are_named() {
    let mut fixture = Fixture::with_package();
    for (options, message) in [
        ("--net 1", "--net: \"1\": number the devices"),
        ("--net 0:mac=zz", "--net: mac \"zz\""),
        ("--disk 0:name=a", "--disk: each disk needs a size"),
        ("--disk 0:size=4,vg=a", "--disk: key \"vg\""),
        ("-B memory=much", "--backend-parameters: \"much\""),
        ("-H kvm:colour=red", "colour"),
        ("-t paper", "--disk-template"),
        ("-O [a]=b", "parameter name"),
    ] {
        fixture.assert_fails(&format!("import @in/vm.ovf {options}"), message);
    }
}

#[test]
#[ignore = "needs qemu-img"]
fn each_kind_of_checksum_is_verified() {
    let mut fixture = Fixture::with_package();
    for bits in [1, 256, 512] {
        fixture.run_shell(&format!("sha{bits}sum --tag vm.ovf a.vmdk > vm.mf"));
        fixture.run(&format!("import @in/vm.ovf -n sha{bits}")).unwrap();
        fixture.run_shell("echo >> vm.ovf");
        fixture.assert_fails("import @in/vm.ovf", "\"vm.ovf\" does not have the checksum");
    }
    fixture.run_shell("md5sum --tag a.vmdk > vm.mf");
    fixture.assert_fails("import @in/vm.ovf", "line 1 must be SHA1");
    fixture.run_shell("sha1sum --tag vm.ovf > vm.mf");
    fixture.run("import @in/vm.ovf").unwrap();
    assert_eq!(fixture.warnings, ["The manifest has no checksum for \"a.vmdk\""]);
}

#[test]
#[ignore = "needs qemu-img"]
fn archives_of_tar_are_read() {
    let mut fixture = Fixture::with_package();
    for (name, flags) in [("gnu", "-H gnu"), ("pax", "-H pax"), ("gzip", "-z")] {
        fixture.run_shell(&format!("tar {flags} -cf ../vm.ova ."));
        let export = fixture.run(&format!("import @vm.ova -n {name}")).unwrap();
        assert!(fs::read(export.join("disk0.raw")).unwrap() == content());
    }
}

#[test]
fn an_ova_is_planned_without_unpacking_it_and_then_copied() {
    let mut fixture = Fixture::with_package();
    fixture.run_shell("tar cf vm.ova a.vmdk vm.ovf; rm vm.ovf a.vmdk");
    let import = fixture.open("vm.ova").unwrap();
    assert!(!fixture.path("exports").exists());
    let export = fixture.copy(import).unwrap();
    assert!(fs::read(export.join("disk0.raw")).unwrap() == content());
    assert!(!export.join("package").exists());
}
