//! Snapshots on `plain` and `drbd`. The guest counts its boots on its disk.

use gantry_lab::Machine;

use crate::drbd::{cluster, remove_and_check};

const STOP: &str = "gantry instance shutdown --timeout 0 web1";
const STATES: &str = "gantry instance list-snapshots web1";
const VERIFY: &str = "gantry cluster verify --live || true";

/// The size is no multiple of LVM's extents.
fn add_guest_with_snapshot(master: &Machine, options: &str) {
    master.add_guest(&format!("{options} -s 10M"));
    master.wait_for_guest_boot(1);
    master.run("gantry instance snapshot web1 first");
    reboot_to(master, 2);
    reboot_to(master, 3);
}

#[track_caller]
fn reboot_to(master: &Machine, number: u32) {
    master.run("gantry instance reboot --shutdown-timeout 0 web1");
    master.wait_for_guest_boot(number);
}

/// Reverts to a snapshot that was taken after this many boots. The guest's last boot must have had
/// neither that number nor the next, because the console keeps the lines of earlier boots.
#[track_caller]
fn assert_reverts(master: &Machine, snapshot: &str, n_boots: u32) {
    master.run(&format!("{STOP}; gantry instance revert-snapshot -f web1 {snapshot}"));
    master.run("gantry instance startup web1");
    master.wait_for_guest_boot(n_boots + 1);
}

#[test]
#[ignore = "needs the lab"]
fn plain_snapshots_survive_growth_a_move_and_conversions() {
    let [lab1, lab2] = cluster();
    add_guest_with_snapshot(&lab1, "-t plain -n lab1");
    lab1.run("gantry instance grow-disk web1 0 6M");
    lab1.run(&format!("{STOP}; gantry instance snapshot web1 second"));
    assert_reverts(&lab1, "first", 1);
    lab1.run(VERIFY).assert_lacks("snap");

    lab1.run("gantry instance move -f --live -n lab2 web1");
    lab1.run("lvs --noheadings").assert_is("");
    assert_reverts(&lab1, "second", 3);
    for conversion in ["drbd -n lab1", "file", "drbd -n lab1", "plain"] {
        lab1.run(&format!("{STOP}; gantry instance modify -f -t {conversion} web1"));
        lab1.run(VERIFY).assert_lacks("snap");
    }
    assert_reverts(&lab1, "first", 1);

    lab2.run("lvcreate -q -y -an -Zn -l 100%FREE -n rest xenvg");
    lab1.assert_fails("gantry instance snapshot web1 third", "not enough space");
    lab2.run("lvremove -q -y xenvg/rest");
    remove_and_check(&[&lab1, &lab2]);
}

#[test]
#[ignore = "needs the lab"]
fn drbd_snapshots_survive_migration_new_disks_and_the_loss_of_a_node() {
    let [lab1, mut lab2, lab3] = cluster();
    add_guest_with_snapshot(&lab1, "-t drbd -n lab3:lab2");
    lab1.run("gantry instance migrate -f web1");
    assert_reverts(&lab1, "first", 1);
    reboot_to(&lab1, 3);

    lab1.run("gantry instance replace-disks --new-secondary lab1 web1");
    lab3.run("lvs --noheadings").assert_is("");
    lab1.run("lvremove -q -y -S 'name =~ snap' xenvg");
    lab1.run(VERIFY).assert_matches("snapshot first is missing on lab1");
    lab1.assert_fails("gantry instance replace-disks --on-primary web1", "other node");
    lab1.run("gantry instance replace-disks --on-secondary web1");

    lab2.power_off();
    lab1.run("gantry node modify -f --offline yes lab2");
    lab1.run("gantry instance failover -f --ignore-consistency web1");
    lab1.wait_for_guest_boot(4);
    assert_reverts(&lab1, "first", 1);
    lab1.run("gantry instance snapshot web1 alone").assert_matches("gets no copy");
    reboot_to(&lab1, 3);
    reboot_to(&lab1, 4);

    lab2.power_on();
    lab2.start_daemon();
    lab1.run("gantry node modify -f --offline no lab2");
    lab1.run("gantry instance activate-disks --wait-for-sync web1");
    lab1.run("gantry instance migrate -f web1");
    lab1.run(STATES).assert_matches("alone .*unavailable");
    lab1.run(VERIFY).assert_matches("snapshot alone is missing on lab2");
    lab1.run("gantry instance replace-disks --auto web1");
    assert_reverts(&lab1, "alone", 2);

    for snapshot in ["first", "alone"] {
        lab1.run(&format!("gantry instance remove-snapshot -f web1 {snapshot}"));
    }
    for lab in [&lab1, &lab2] {
        lab.run("lvs").assert_lacks("snap");
    }
    remove_and_check(&[&lab1, &lab2, &lab3]);
}

#[test]
#[ignore = "needs the lab"]
fn a_snapshot_has_no_data_of_removed_disks() {
    let [lab1, lab2] = cluster();
    for lab in [&lab1, &lab2] {
        lab.run("lvcreate -q -y -L 200M -n old xenvg");
        lab.run("head -c 200M /dev/zero | tr '\\0' x >/dev/xenvg/old; udevadm settle");
        lab.run("lvremove -q -y xenvg/old");
    }
    add_guest_with_snapshot(&lab1, "-t drbd -n lab1:lab2");
    for lab in [&lab1, &lab2] {
        lab.run("tail -c 2M /dev/xenvg/*.snap.* | tr -d '\\0' | wc -c").assert_is("0");
    }
    let checksum = "sha256sum </dev/xenvg/*.snap.*";
    lab2.run(checksum).assert_is(lab1.run(checksum).text());
}
