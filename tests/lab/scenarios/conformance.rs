//! Runs the conformance suites of `storage/tests/it/lab.rs` and `hv/tests/it/lab.rs` against the
//! real tools.

use gantry_lab::{Hardware, Machine, boot};

const TESTS: &str = "GANTRY_TEST_VG=xenvg storage-tests --ignored --test-threads=1";

fn run_suite(module: &str, prepare: impl FnOnce(&Machine)) {
    let [lab] = boot(Hardware::Plain);
    lab.create_volume_group();
    lab.set_up_shared_storage();
    prepare(&lab);
    lab.run_tests(&format!("{TESTS} lab::{module}::"));
}

#[test]
#[ignore = "needs the lab"]
fn lvm() {
    run_suite("lvm", |_| {});
}

#[test]
#[ignore = "needs the lab"]
fn thin() {
    run_suite("thin", |lab| {
        lab.run("lvcreate -q -T -L 1G xenvg/thin");
    });
}

#[test]
#[ignore = "needs the lab"]
fn san() {
    run_suite("san", |_| {});
}

#[test]
#[ignore = "needs the lab"]
fn zfs() {
    let [lab] = boot(Hardware::Zfs);
    lab.create_zfs_pool();
    lab.run_tests("GANTRY_TEST_VG=tank storage-tests --ignored --test-threads=1 lab::zfs::");
}

#[test]
#[ignore = "needs the lab"]
fn rbd() {
    run_suite("rbd", Machine::start_ceph);
}

#[test]
#[ignore = "needs the lab"]
fn gluster() {
    run_suite("gluster", Machine::start_gluster);
}

#[test]
#[ignore = "needs the lab"]
fn ext() {
    run_suite("ext", |_| {});
}

#[test]
#[ignore = "needs the lab"]
fn drbd() {
    run_suite("drbd", |_| {});
}

#[test]
#[ignore = "needs the lab"]
fn drbd_with_a_peer() {
    let [lab1, lab2] = boot(Hardware::Plain);
    lab1.create_volume_group();
    lab2.create_volume_group();
    lab2.run(&format!("{TESTS} lab::pair::serves >/var/log/peer 2>&1 &"));
    lab2.wait_for("ss -ltn", ":1899");
    lab1.run_tests(&format!("{TESTS} lab::pair:: --skip serves"));
}

#[test]
#[ignore = "needs the lab"]
fn lxc_and_chroot() {
    let [lab] = boot(Hardware::Plain);
    lab.run("modprobe -a loop veth");
    for module in ["lxc", "chroot"] {
        lab.run_tests(&format!(
            "GANTRY_TEST_GUEST=/srv/root.img hv-tests --ignored --test-threads=2 lab::{module}::"
        ));
    }
}

#[test]
#[ignore = "needs the lab"]
fn xen() {
    let [lab] = boot(Hardware::XenForHvm);
    lab.run_tests("GANTRY_TEST_GUEST=/srv/hvm.img hv-tests --ignored --test-threads=1 lab::xen::");
}
