//! ZFS volumes in a mirrored pool; see `docs/zfs.md`.

use gantry_lab::{Hardware, Machine, boot, form_cluster};

use super::rounds::Site;
use super::{VERIFY, Writer, add_writer};

const ATTACH: &str = "GANTRY_DIALECT=gantry gantry storage attach zfs --default";
const ADD_EMPTY: &str = "gantry instance add --no-nics --no-install --no-start -n lab1";
const STOP: &str = "gantry instance shutdown --timeout 0 web1";
const LIST: &str = "zfs list -H -o name -t volume,snapshot";

fn cluster<const N: usize>() -> [Machine; N] {
    let machines = boot(Hardware::Zfs);
    machines.iter().for_each(Machine::create_zfs_pool);
    form_cluster(&machines, "--enabled-disk-templates zfs,file");
    machines
}

/// The full name of the volume of an instance's first disk.
fn volume_of(master: &Machine, instance: &str) -> String {
    let uuid = master.run(&format!("gantry instance list --no-headers -o disk.uuid/0 {instance}"));
    format!("tank/gantry/{}.disk0", uuid.text())
}

/// Checks the boot counter on the disk of a stopped instance.
#[track_caller]
fn assert_boots(master: &Machine, node: &Machine, instance: &str, expected: u32) {
    let device = format!("/dev/zvol/{}", volume_of(master, instance));
    node.run("udevadm settle");
    node.run(&format!("od -An -tu4 -j 512 -N 4 {device}")).assert_is(&expected.to_string());
}

#[test]
#[ignore = "needs the lab"]
fn snapshots_and_clones_survive_reverts_moves_and_each_other() {
    let [lab1, lab2] = cluster();
    lab1.add_guest("-n lab1 -s 8M");
    lab1.wait_for_guest_boot(1);
    lab1.run("gantry instance snapshot web1 one; gantry instance reboot -t soft web1");
    lab1.wait_for_guest_boot(2);
    lab1.run("gantry instance grow-disk web1 0 8M; gantry instance snapshot web1 two");
    lab1.run("gantry instance clone --snapshot one web1 old; gantry instance clone web1 new");
    lab1.run("gantry backup export -n lab2 --noshutdown web1");
    lab1.run(STOP);

    for (snapshot, n_boots) in [("one", 1), ("two", 2), ("one", 1)] {
        lab1.run(&format!("gantry instance revert-snapshot -f web1 {snapshot}"));
        assert_boots(&lab1, &lab1, "web1", n_boots);
    }
    let size = format!("blockdev --getsize64 /dev/zvol/{}", volume_of(&lab1, "web1"));
    lab1.run(&size).assert_is("16777216");
    lab1.run(VERIFY).assert_lacks("tank");

    lab1.run("gantry instance startup web1; gantry instance move -f --live -n lab2 web1");
    lab1.run("gantry instance modify -f -t file web1; gantry instance modify -f -t zfs web1");
    lab1.run(&format!("{STOP}; gantry instance revert-snapshot -f web1 two"));
    assert_boots(&lab1, &lab2, "web1", 2);

    // Another program's snapshot must not keep the volume alive.
    lab2.run("zfs snapshot -r tank@hourly");
    lab1.remove_guest();
    lab2.run(&format!("{LIST} | grep disk0 || true")).assert_is("");
    for (clone, n_boots) in [("old", 1), ("new", 2)] {
        assert_boots(&lab1, &lab1, clone, n_boots);
        lab1.run(&format!("gantry instance remove -f {clone}"));
    }
    lab1.run(LIST).assert_lacks("tank");
}

#[test]
#[ignore = "needs the lab"]
fn the_host_ignores_what_a_guest_has_written() {
    let [lab] = cluster();
    lab.run(&format!("{ADD_EMPTY} --disk 0:size=128M --disk 1:size=128M web1"));
    lab.run("zfs create -s -V 128M tank/own; udevadm settle");
    let [first, second] =
        [0, 1].map(|index| format!("$(echo /dev/zvol/tank/gantry/*.disk{index})"));
    lab.run(&format!(
        "pvcreate -q {first}; echo , | sfdisk -q --no-reread --no-tell-kernel {second}"
    ));
    lab.run("pvcreate -q /dev/zvol/tank/own");

    // As after a boot, when the daemon does not run yet.
    lab.kill_daemon();
    lab.run("udevadm settle; zpool export tank; zpool import tank; zvol_wait; udevadm settle");
    lab.run("udevadm info /dev/zvol/tank/own").assert_matches("ID_FS_TYPE=LVM2_member");
    lab.run(&format!("udevadm info {first}")).assert_lacks("ID_FS_TYPE|lvm-pv-uuid");
    lab.run("ls /dev").assert_lacks(r"zd\d+p");
}

#[test]
#[ignore = "needs the lab"]
fn a_missing_full_or_degraded_pool_is_named() {
    let machines: [Machine; 2] = boot(Hardware::Zfs);
    let [lab1, lab2] = &machines;
    form_cluster(&machines, "--enabled-disk-templates file");
    lab1.create_zfs_pool();
    lab1.assert_fails(ATTACH, "lab2.example: ZFS pool tank cannot hold disks: ZFS is not loaded");
    lab2.create_zfs_pool();
    lab1.assert_fails(&format!("{ATTACH} pool=tank/vms"), "zfs create tank/vms");
    lab1.run(ATTACH);
    add_writer(lab1, "-n lab1");
    let mut writer = Writer::default();
    writer.assert_continues(lab1);

    lab1.run("zpool offline tank /dev/vdb; zfs set sync=disabled tank");
    lab1.run("zfs create -V 1M tank/gantry/x");
    let report = lab1.run(VERIFY);
    report.assert_matches("WARNING: node lab1.example: ZFS pool tank is degraded");
    report.assert_matches("ERROR: node lab1.example: ZFS pool tank ignores flushes");
    report.assert_matches("volume tank/gantry/x is unknown");
    lab1.run("zpool online tank /dev/vdb; zfs inherit sync tank; zfs destroy tank/gantry/x");

    // Because of the snapshot, the guest's writes need new space.
    lab1.run("gantry instance snapshot web1");
    // ZFS refuses a quota that pending writes would exceed, and throttles writes just below one.
    lab1.run("pkill -STOP qemu-system; zpool sync; zpool sync");
    lab1.run("zfs set quota=$(zfs list -Hpo used tank/gantry) tank/gantry");
    lab1.run("pkill -CONT qemu-system");
    lab1.wait_for("gantry instance info web1", "it is paused");
    lab1.run(VERIFY).assert_matches("ERROR: node lab1.example: ZFS pool tank is full");
    lab1.assert_fails(&format!("{ADD_EMPTY} -s 4M web2"), "not enough space in ZFS pool tank");
    lab1.run("zfs set quota=none tank/gantry; gantry instance startup web1");
    writer.assert_nothing_is_lost(lab1);

    lab1.run(&format!("{STOP}; zpool export tank"));
    lab1.assert_fails("gantry instance startup web1", "zpool import tank");
    let report = lab1.run(VERIFY);
    report.assert_matches("zpool import tank");
    report.assert_lacks("recreate-disks");
    lab1.run("zpool import tank; gantry instance startup web1");
    writer.assert_boots(lab1);
}

#[test]
#[ignore = "needs the lab"]
fn a_discard_by_qemu_frees_space() {
    let [lab] = cluster();
    lab.run(&format!("{ADD_EMPTY} -s 64M web1"));
    let volume = volume_of(&lab, "web1");
    let used_mib =
        || lab.run(&format!("zpool sync; zfs list -Hpo used {volume}")).last_number(r"(\d+)") >> 20;
    lab.run(&format!("dd if=/dev/urandom of=/dev/zvol/{volume} bs=1M count=32 oflag=direct"));
    assert!(used_mib() >= 32);
    lab.run(&format!("qemu-io -f raw -n -d unmap -c 'discard 0 32M' /dev/zvol/{volume}"));
    assert_eq!(used_mib(), 0);
}

#[test]
#[ignore = "needs the lab"]
fn rounds_of_power_cuts_lost_disks_and_frozen_nodes() {
    Site::new(cluster(), Machine::import_zfs_pool).run(&[
        Site::cut_power_and_restart,
        take_snapshot_without_a_disk,
        Site::move_there_and_back,
        Site::freeze_machine,
    ]);
}

fn take_snapshot_without_a_disk(site: &mut Site) {
    site.lab2.run("zpool offline tank /dev/vdc");
    site.lab1.run("gantry instance snapshot web1 a");
    site.lab2.run("zpool online tank /dev/vdc");
    site.lab1.run("gantry instance remove-snapshot -f web1 a");
}
