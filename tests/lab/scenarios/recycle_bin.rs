//! The bin and `undo` on DRBD and LVM. The guest counts its boots on its disk.

use gantry_lab::Machine;

use crate::drbd::{assert_in_sync, cluster, remove_and_check};

/// Only this dialect has the bin.
const GANTRY: &str = "GANTRY_DIALECT=gantry gantry";

fn add_guest_and_delete_it(master: &Machine, options: &str) {
    master.add_guest(&format!("{options} -s 8M"));
    master.wait_for_guest_boot(1);
    master.run("gantry instance shutdown --timeout 0 web1");
    master.run(&format!("{GANTRY} instance delete --yes web1"));
    master.run("gantry instance list --no-headers").assert_is("");
}

fn restore_and_boot(master: &Machine) {
    master.run(&format!("{GANTRY} bin restore web1"));
    master.run("gantry instance startup web1");
    master.wait_for_guest_boot(2);
}

#[test]
#[ignore = "needs the lab"]
fn a_deleted_guest_on_drbd_returns_from_the_replica_of_a_dead_node() {
    let [lab1, mut lab2] = cluster();
    add_guest_and_delete_it(&lab1, "-t drbd -n lab2:lab1");
    lab2.power_off();
    lab1.run("gantry node modify -f --offline yes lab2");
    lab1.run(&format!("{GANTRY} node evacuate --yes --primary-only lab2"));

    restore_and_boot(&lab1);
    assert_eq!(lab1.guest_field("pnode"), "lab1.example");
}

#[test]
#[ignore = "needs the lab"]
fn a_deleted_guest_on_lvm_moves_when_its_node_is_emptied() {
    let [lab1, lab2] = cluster();
    add_guest_and_delete_it(&lab1, "-t plain -n lab2");
    lab1.run(&format!("{GANTRY} node evacuate --yes lab2"));
    lab2.run("lvs --noheadings").assert_is("");

    restore_and_boot(&lab1);
    remove_and_check(&[&lab1, &lab2]);
}

#[test]
#[ignore = "needs the lab"]
fn a_running_guest_on_drbd_migrates_after_its_deletion_is_undone() {
    let [lab1, lab2] = cluster();
    lab1.add_guest("-t drbd -n lab1:lab2 -s 8M");
    lab1.wait_for_guest_boot(1);
    let deletion = lab1.submit(&format!("{GANTRY} instance delete --yes web1"));
    lab1.run(&format!("gantry job watch {deletion}"));

    lab1.run(&format!("{GANTRY} undo --yes {deletion}"));
    lab1.wait_for_guest_boot(2);
    lab1.run("gantry instance migrate -f web1");
    assert_in_sync(&lab2);
    remove_and_check(&[&lab1, &lab2]);
}
