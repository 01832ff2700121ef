//! Imports from a Proxmox host. Its programs are imitated, but `qemu-nbd` and `socat` are real.

use std::fs;

use gantry_convert::ConvertError;

use crate::fixture::{Fixture, content, read_config};

const GUEST: &str = "root@pve:100";

const CONFIG: &str = "name: shop
scsi0: local-lvm:vm-100-disk-0,size=2M
scsi1: local:100/vm-100-disk-1.qcow2,size=2M
scsihw: virtio-scsi-single
";

fn with_host() -> Fixture {
    let mut fixture = Fixture::new();
    let host = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/lab/proxmox-host");
    fixture.write("in/100.conf", CONFIG);
    fixture.write("in/vm-100-disk-0", content());
    fixture.run_shell(&format!(
        "for name in ssh qm pvesm pvesh kvm perl stat; do ln -s {host} $name; done
         qemu-img convert -f raw -O qcow2 vm-100-disk-0 vm-100-disk-1.qcow2"
    ));
    fixture.options.ssh = vec![fixture.path("in/ssh").display().to_string()];
    fixture
}

fn record_task(fixture: &Fixture, kind: &str) {
    let task = format!(r#"[{{"upid": "UPID:pve:{kind}", "type": "{kind}", "starttime": 7}}]"#);
    fixture.write("in/tasks", task);
}

/// Leaves a copy of the first disk, and none of the second.
fn interrupt_at_second_disk(fixture: &mut Fixture) {
    fixture.run_shell("qemu-io -c 'write -P 5 0 2M' vm-100-disk-1.qcow2; echo 1900000 >limit");
    let error = fixture.import(GUEST).unwrap_err();
    assert!(matches!(error, ConvertError::Host { .. }), "{error}");
    fixture.run_shell("rm limit");
}

fn overwrite_first_disk(fixture: &Fixture) {
    fixture.run_shell("echo new | dd of=vm-100-disk-0 conv=notrunc 2>&1");
}

#[test]
#[ignore = "needs QEMU and socat"]
fn a_linked_clone_arrives_with_the_content_of_its_base() {
    let mut fixture = with_host();
    fixture.run_shell(
        "mv vm-100-disk-1.qcow2 base.qcow2
         qemu-img create -f qcow2 -F qcow2 -b base.qcow2 vm-100-disk-1.qcow2
         qemu-io -c 'write -P 7 1M 4k' vm-100-disk-1.qcow2",
    );
    let before = fixture.run_shell("sha256sum *.qcow2 vm-100-disk-0");
    let export = fixture.import(GUEST).unwrap();
    let mut expected = content();
    assert!(fs::read(export.join("disk0.raw")).unwrap() == expected);
    expected[1 << 20..][..4096].fill(7);
    assert!(fs::read(export.join("disk1.raw")).unwrap() == expected);
    assert_eq!(fixture.run_shell("sha256sum *.qcow2 vm-100-disk-0"), before);
}

#[test]
#[ignore = "needs QEMU and socat"]
fn an_inactive_volume_is_read_raw_and_deactivated_again() {
    let mut fixture = with_host();
    // The guest has written the header of an image to its disk.
    fixture.run_shell("rm vm-100-disk-0; cp vm-100-disk-1.qcow2 vm-100-disk-0.inactive");
    let export = fixture.import(GUEST).unwrap();
    let volume = fs::read(fixture.path("in/vm-100-disk-0.inactive")).unwrap();
    assert!(fs::read(export.join("disk0.raw")).unwrap().starts_with(&volume));
}

#[test]
#[ignore = "needs QEMU and socat"]
fn the_real_size_of_a_volume_counts() {
    let mut fixture = with_host();
    fixture.run_shell("truncate -s 5M vm-100-disk-0");
    let export = fixture.import(GUEST).unwrap();
    assert_eq!(read_config(&export).get("instance", "disk0_size"), Some("5"));
}

#[test]
fn a_running_guest_is_refused() {
    let mut fixture = with_host();
    fixture.write("in/running", "");
    fixture.assert_import_fails(GUEST, "qm shutdown 100");
}

#[test]
fn the_error_of_the_host_is_passed_on() {
    with_host().assert_import_fails("pve:101", "101.conf' does not exist");
}

#[test]
fn a_guest_that_ran_after_the_plan_is_refused() {
    let mut fixture = with_host();
    let import = fixture.open(GUEST).unwrap();
    record_task(&fixture, "qmstop");
    assert!(matches!(fixture.copy(import), Err(ConvertError::SourceChanged)));
}

#[test]
#[ignore = "needs QEMU and socat"]
fn an_interrupted_import_does_not_read_a_disk_again() {
    let mut fixture = with_host();
    fixture.run_shell("fallocate --dig-holes vm-100-disk-0");
    interrupt_at_second_disk(&mut fixture);
    overwrite_first_disk(&fixture);
    record_task(&fixture, "vncproxy");
    let export = fixture.import(GUEST).unwrap();
    assert!(fs::read(export.join("disk0.raw")).unwrap() == content());
    assert!(fs::read(export.join("disk1.raw")).unwrap() == vec![5; 2 << 20]);
}

#[test]
#[ignore = "needs QEMU and socat"]
fn an_interrupted_import_starts_over_if_the_guest_has_run_since() {
    let mut fixture = with_host();
    fixture.run_shell("fallocate --dig-holes vm-100-disk-0");
    interrupt_at_second_disk(&mut fixture);
    overwrite_first_disk(&fixture);
    record_task(&fixture, "qmshutdown");
    let export = fixture.import(GUEST).unwrap();
    assert!(fs::read(export.join("disk0.raw")).unwrap().starts_with(b"new"));
}

#[test]
#[ignore = "needs QEMU and socat"]
fn a_large_disk_continues_in_its_middle() {
    let mut fixture = with_host();
    fixture.run_shell("yes | head -c 160M >vm-100-disk-0; echo 150000000 >limit");
    fixture.import(GUEST).unwrap_err();
    // The rest fits into this limit, but the whole disk does not.
    fixture.run_shell("echo 50000000 >limit");
    let export = fixture.import(GUEST).unwrap();
    fixture.run_shell(&format!("cmp vm-100-disk-0 {}/disk0.raw", export.display()));
}

#[test]
#[ignore = "needs QEMU and socat"]
fn a_truncated_image_is_refused() {
    let mut fixture = with_host();
    fixture.edit("in/100.conf", "scsi0: local-lvm:vm-100-disk-0,size=2M\n", "");
    fixture.run_shell("truncate -s -64K vm-100-disk-1.qcow2");
    fixture.assert_import_fails(GUEST, "is damaged");
}
