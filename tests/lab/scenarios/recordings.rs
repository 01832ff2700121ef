//! Runs the tests that `cargo test` replays against the real tools. With `GANTRY_BLESS=1` the new
//! recordings replace those in `tests/replay/recordings`.

use gantry_lab::{Hardware, Machine, boot, repository};

fn record(lab: &Machine, tests: &str) {
    lab.run("mkdir /tmp/recordings");
    lab.run_tests(&format!("GANTRY_RECORD=/tmp/recordings {tests} --test-threads=1"));
    if std::env::var_os("GANTRY_BLESS").is_some() {
        for name in lab.run("ls /tmp/recordings").text().lines() {
            let recording = lab.run(&format!("cat /tmp/recordings/{name}"));
            let path = repository().join("tests/replay/recordings").join(name);
            std::fs::write(path, format!("{}\n", recording.text())).expect("can be written");
        }
    }
}

#[test]
#[ignore = "needs the lab"]
fn lvm() {
    let [lab] = boot(Hardware::Plain);
    lab.create_volume_group();
    lab.run("lvcreate -q -T -L 64M xenvg/thin");
    record(&lab, "storage-tests replay::lvm::the_life");
}

#[test]
#[ignore = "needs the lab"]
fn san() {
    let [lab] = boot(Hardware::Plain);
    lab.create_volume_group();
    lab.run("lvcreate -q -L 4M -n other xenvg; vgcreate -q san /dev/vdc");
    record(&lab, "storage-tests replay::lvm::the_checks_of_a_san");
}

#[test]
#[ignore = "needs the lab"]
fn zfs() {
    let [lab] = boot(Hardware::Zfs);
    lab.create_zfs_pool();
    record(&lab, "storage-tests replay::zfs::");
}

#[test]
#[ignore = "needs the lab"]
fn drbd() {
    let [lab] = boot(Hardware::Plain);
    lab.create_volume_group();
    record(&lab, "storage-tests replay::drbd::");
}

#[test]
#[ignore = "needs the lab"]
fn shared_storage() {
    let [lab] = boot(Hardware::Plain);
    lab.set_up_shared_storage();
    lab.start_ceph();
    lab.start_gluster();
    record(&lab, "storage-tests replay::shared::");
}

#[test]
#[ignore = "needs the lab"]
fn xen() {
    let [lab] = boot(Hardware::Xen);
    record(&lab, "hv-unit-tests xen::replay::");
}

#[test]
#[ignore = "needs the lab"]
fn lxc() {
    let [lab] = boot(Hardware::Plain);
    lab.run("modprobe veth; dd if=/srv/root.img of=/dev/vdb bs=1M conv=fsync");
    record(&lab, "hv-unit-tests lxc::replay::");
}
