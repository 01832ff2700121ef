//! Scenarios for shared storage (Ceph, Gluster, ExtStorage providers, block devices); see
//! `docs/shared-storage.md`.
//!
//! covers: S30 S31 S32 D9 D36 D37 D38 D39 D40 D77 X85 X86 X87 X88 X89 H169

use gantry_lab::{Hardware, Machine, boot, form_cluster};

/// The only RBD image, as a shell expression.
const IMAGE: &str = "rbd/guests/$(rbd ls rbd/guests)";

const ADD: &str = "gantry instance add --no-nics -n lab1";

const BURNIN: &str = "gantry cluster burnin --mem-size 32 --vcpu-count 1 --disk-size 8M \
    --disk-growth 4M --shutdown-timeout 0 --rename other -O os-image=/srv/tiny.img one";

fn cluster<const N: usize>() -> [Machine; N] {
    let machines = boot(Hardware::Plain);
    machines.iter().for_each(Machine::set_up_shared_storage);
    let options = "--enabled-disk-templates rbd,gluster,ext,blockdev \
                   -D gluster:host=lab1 -D rbd:namespace=guests";
    form_cluster(&machines, options);
    machines
}

pub(crate) fn cluster_with_ceph<const N: usize>() -> [Machine; N] {
    let machines = cluster();
    machines[0].start_ceph();
    machines
}

/// Backs up `web1`, writes a little, and checks that the next backup reads only the changes.
fn back_up_twice(lab: &Machine) {
    let write = format!("rbd bench --io-type write --io-threads 1 {IMAGE}");
    // For a new object, Ceph reports everything up to the end of the write as changed.
    lab.run(&format!("{write} --io-pattern seq --io-size 4M --io-total 8M"));
    lab.run("gantry backup create web1");
    lab.run(&format!("{write} --io-pattern rand --io-size 64K --io-total 128K"));
    lab.run("gantry backup create web1").assert_matches("read 0.[12] MiB of 8");
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_migrates_on_each_storage_and_keeps_its_data_between_them() {
    let [lab1, lab2] = cluster_with_ceph();
    lab1.start_gluster();
    lab1.add_guest("-t rbd -n lab2 -s 8M");
    lab1.wait_for_guest_boot(1);
    lab1.run("gantry instance migrate -f -n lab1 web1");
    lab2.run("rbd device list").assert_is("");

    lab1.run("gantry instance snapshot web1 first; gantry instance reboot -t soft web1");
    lab1.wait_for_guest_boot(2);
    lab1.run("gantry instance shutdown --timeout 0 web1");
    lab1.run("gantry instance revert-snapshot -f web1 first");
    lab1.run("gantry instance remove-snapshot -f web1 first");
    lab1.run("gantry instance modify -t gluster web1; gantry instance startup web1");
    lab1.wait_for_guest_boot(2);
    lab1.run("rbd ls rbd/guests").assert_is("");
    lab1.run("gantry instance migrate -f -n lab2 web1; gantry instance shutdown --timeout 0 web1");

    let provider = "-t ext -e provider=loop,dir=/srv/volumes -H security_model=none";
    lab1.run(&format!("gantry instance modify {provider} web1; gantry instance startup web1"));
    lab1.wait_for_guest_boot(3);

    lab1.run("gantry cluster modify -D rbd:access=userspace,user-id=admin");
    lab1.run("gantry instance modify -t rbd web1; gantry instance reboot -t soft web1");
    lab1.wait_for_guest_boot(4);
    lab2.run("rbd device list").assert_is("");
    lab1.run("gantry instance migrate -f -n lab1 web1; gantry instance snapshot web1");
    lab1.remove_guest();
    lab1.run("rbd ls rbd/guests").assert_is("");
}

#[test]
#[ignore = "needs the lab"]
fn backups_of_an_rbd_image_read_only_its_changes() {
    let [lab] = cluster_with_ceph();
    lab.run("gantry repository add --key-file /srv/key main /srv/backups");
    lab.run("gantry cluster modify --enabled-hypervisors kvm,fake");
    lab.add_guest("-H fake -t rbd -s 8M");
    back_up_twice(&lab);
    lab.run(&format!("rbd snap ls {IMAGE} | grep -c backup-")).assert_is("1");
    lab.run("rbd device list").assert_lacks("backup-");

    lab.run("gantry instance shutdown --timeout 0 web1");
    back_up_twice(&lab);
    let checksum = format!("rbd export --no-progress {IMAGE} - | md5sum");
    let before = lab.run(&checksum);
    lab.run(&format!("rbd bench --io-type write --io-size 64K --io-total 1M {IMAGE}"));
    lab.run("gantry backup restore-disks -f web1");
    lab.run(&checksum).assert_is(before.text());
    lab.remove_guest();
    lab.run("rbd ls rbd/guests").assert_is("");
}

#[test]
#[ignore = "needs the lab"]
fn a_provider_is_checked_and_takes_the_snapshot_for_an_export() {
    let [lab] = cluster();
    lab.run("gantry storage info loop").assert_matches("^ +dir: Where the files are");
    lab.run("mkdir /srv/ganeti/extstorage/half");
    lab.run("gantry storage diagnose")
        .assert_matches("lab1.example, status: invalid - .* lacks .*half/attach");
    let disk = "-t ext --disk 0:size=8M,provider=loop,dir=/srv/volumes";
    lab.run(&format!("{ADD} {disk},colour=red --no-install web1 2>&1"))
        .assert_matches("lists no parameter colour");
    lab.run("gantry instance remove -f web1");

    lab.add_guest(disk);
    lab.wait_for_guest_boot(1);
    lab.run("cat /srv/volumes/*.ext.disk0.info").assert_is("originstname+web1");
    let export = "gantry backup export -n lab1 --raw --noshutdown web1";
    lab.assert_fails(export, "has no snapshot script");
    lab.run(&format!("ln -s script /srv/ganeti/extstorage/loop/snapshot; {export}"));
    lab.run("cmp /srv/volumes/*.ext.disk0 $(find /srv/ganeti/export -type f ! -name config.ini)");
    lab.run("ls /srv/volumes; losetup").assert_lacks("snap");
    lab.run("gantry instance grow-disk web1 0 8M");
    lab.run("stat -c %s /srv/volumes/*.ext.disk0").assert_is("16777216");
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_runs_from_the_uri_of_a_provider() {
    let [lab] = cluster_with_ceph();
    let disk = "--disk 0:size=8M,name=root,provider=loop,dir=ceph,access=userspace";
    let add = format!("{ADD} -t ext {disk} --no-install web1");
    // The provider puts the guest's image on the volume.
    lab.assert_fails(&add, "offers no block device");
    lab.run("gantry cluster modify --prealloc-wipe-disks no");
    lab.run(&format!("{add}; gantry instance startup web1"));
    lab.run("gantry cluster modify --prealloc-wipe-disks yes");
    lab.wait_for_guest_boot(1);
    lab.run("gantry instance grow-disk web1 0 5M");
    lab.run("cat /srv/volumes/name").assert_is("root");
    lab.run("gantry cluster modify --enabled-disk-templates ext,file");
    lab.run("gantry instance modify -t file web1").assert_matches("comparing the copies");
    lab.run("rbd device list").assert_is("");
    lab.remove_guest();
}

#[test]
#[ignore = "needs the lab"]
fn a_block_device_is_adopted_once_and_keeps_its_data() {
    let [lab] = cluster();
    lab.run("dd if=/srv/tiny.img of=/dev/vdb conv=fsync");
    lab.run("mkdir -p /dev/disk/by-id; ln -s /dev/vdb /dev/disk/by-id/lun");
    let adopt = format!("{ADD} -t blockdev --disk 0:adopt=/dev/disk/by-id/lun");
    lab.run(&format!("{adopt} web1"));
    lab.wait_for_guest_boot(1);
    lab.assert_fails(&format!("{adopt} web2"), "is a disk of instance web1");
    lab.remove_guest();
    lab.run("cmp -n 512 /srv/tiny.img /dev/vdb");
}

#[test]
#[ignore = "needs the lab"]
fn the_failure_of_a_server_names_its_repair() {
    let [lab] = cluster_with_ceph();
    lab.start_gluster();
    lab.add_guest("-t gluster -s 8M --no-start");
    lab.run("kill -9 $(cat /run/gluster/vols/gv0/*.pid); kill -STOP $(cat /run/ceph/mon.pid)");
    lab.assert_fails(&format!("{ADD} -t gluster -s 8M --no-install web2"), "gluster volume status");
    lab.assert_fails(&format!("{ADD} -t rbd -s 8M --no-install web2"), "ceph health detail");
}

#[test]
#[ignore = "needs the lab"]
fn burnin_passes_on_each_storage() {
    let [lab1, _lab2] = cluster_with_ceph();
    lab1.start_gluster();
    lab1.run(&format!("{BURNIN} -t rbd"));
    lab1.run(&format!("{BURNIN} -t gluster"));
    // The volumes of the lab's provider are on one machine.
    let provider = "-e provider=loop,dir=/srv/volumes -H kvm:security_model=none -n lab2";
    lab1.run(&format!("{BURNIN} -t ext {provider}"));
}
