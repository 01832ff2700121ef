//! Scenarios for DRBD disks: the commands and repairs of `docs/drbd.md`.
//!
//! covers: V17 V19 V28 S19 S22 S28 S53 S66 S106 S113 S115 S121 S176 C77 C78 C125 D60 D86 D87 D88

use gantry_lab::{Hardware, Machine, boot, form_cluster};

use crate::verify::Finding;

pub(crate) const STATE_COMMAND: &str = r"drbdsetup events2 --now all | tr '\n' ' '";
pub(crate) const IN_SYNC_PATTERN: &str = "role:Primary .*connection:Connected role:Secondary \
    .* disk:UpToDate .*Established peer-disk:UpToDate";

const HEALTH_COMMAND: &str = "gantry instance list --no-headers -o disk_health web1";
const NODES_COMMAND: &str =
    "gantry instance list --no-headers --separator=: -o pnode,snodes,status web1";

pub(crate) fn cluster<const N: usize>() -> [Machine; N] {
    let machines = boot(Hardware::Plain);
    machines.iter().for_each(Machine::create_volume_group);
    form_cluster(&machines, "--enabled-disk-templates drbd,plain,file");
    machines
}

/// Boots a cluster in which `web1` has booted once, with its replicas on the last two nodes.
fn cluster_with_guest<const N: usize>() -> [Machine; N] {
    let machines = cluster();
    machines[0].add_guest(&format!("-t drbd -n lab{}:lab{N} -s 16M", N - 1));
    machines[0].wait_for_guest_boot(1);
    machines
}

#[track_caller]
pub(crate) fn assert_in_sync(primary: &Machine) {
    primary.run(STATE_COMMAND).assert_matches(IN_SYNC_PATTERN);
}

/// Removes `web1`, then checks that nothing is left of it and that no kernel logged a fault.
pub(crate) fn remove_and_check(machines: &[&Machine]) {
    machines[0].remove_guest();
    for machine in machines {
        machine.run("lvs --noheadings").assert_is("");
        machine.run("drbdsetup show").assert_lacks("^resource");
        machine.run("dmesg").assert_lacks("BUG:|Oops|general protection");
    }
}

#[test]
#[ignore = "needs the lab"]
fn os_scripts_and_templates_write_to_a_replicated_disk() {
    let [lab1, lab2] = cluster();
    lab2.run("mkdir -p /srv/ganeti/os/tiny; echo 10 >/srv/ganeti/os/tiny/ganeti_api_version");
    lab2.write("/tmp/script", "#!/bin/sh\ndd if=/srv/tiny.img of=$DISK_0_PATH conv=fsync");
    for script in ["create", "rename", "import", "export"] {
        lab2.run(&format!("install /tmp/script /srv/ganeti/os/tiny/{script}"));
    }
    let add = "gantry instance add -t drbd -n lab2:lab1 -s 4M --no-start -o tiny web0";
    lab1.run(add).assert_matches("create: .*copied");
    lab1.run("gantry instance rename web0 web1").assert_matches("rename: .*copied");
    lab1.assert_fails(
        "gantry cluster verify --live",
        "ERROR: node lab1.example: OS tiny is missing",
    );
    lab1.run("gantry image capture web1 base; gantry instance reinstall -f -o image:base web1");
    remove_and_check(&[&lab1, &lab2]);
}

#[test]
#[ignore = "needs the lab"]
fn an_export_of_a_running_guest_is_imported_onto_both_replicas() {
    let [lab1, lab2] = cluster_with_guest();
    lab1.run("gantry backup export -n lab2 --noshutdown web1");
    lab1.remove_guest();
    lab1.run("gantry backup import -t drbd -n lab1:lab2 --no-start --src-dir web1 web1");
    // DRBD bypasses the page cache of its backing volume.
    lab2.run("dd if=$(echo /dev/xenvg/*disk0_data) of=/tmp/start iflag=direct count=2");
    lab2.run("od -An -tu4 -j 512 -N 4 /tmp/start").assert_is("1");
    remove_and_check(&[&lab1, &lab2]);
}

#[test]
#[ignore = "needs the lab"]
fn replicas_are_reported_and_the_advice_of_verify_repairs_them() {
    let [lab1, lab2] = cluster_with_guest();
    lab1.run("gantry gateway collect lv").assert_matches(r#""instance":"web1""#);
    let connected = r#""connectionState":"Connected","instance":"web1".*"code":0|DRBD 9 lists"#;
    lab1.run("gantry gateway collect drbd").assert_matches(connected);
    lab1.run("gantry node list-drbd lab2")
        .assert_matches("lab2.example +[0-9]+ web1 +disk/0 secondary lab1.example");
    lab1.run("gantry cluster verify --live");

    lab2.run("printf /bin/echo >/sys/module/drbd/parameters/usermode_helper");
    Finding::wait_for(&lab1, "ENODEDRBDHELPER").repair_on(&lab2);

    lab2.run("lvcreate -q -y -an -Zn -L 4M -n stray xenvg");
    Finding::wait_for(&lab1, "ENODEORPHANLV").repair_with(&lab2, 1, "");

    let stray = "00000000-0000-4000-8000-000000000001";
    let is_drbd_9 = lab2.run("cat /sys/module/drbd/version").text().starts_with("9.");
    lab2.run(&format!("drbdsetup new-resource {stray} {}", if is_drbd_9 { "0" } else { "" }));
    lab2.run(&format!("drbdsetup new-minor {stray} 999 0"));
    Finding::wait_for(&lab1, "ENODEDRBD").repair_on(&lab2);

    let disk = lab1.run("gantry instance list --no-headers -o disk.uuid/0");
    lab2.run(&format!("drbdsetup down {}; lvremove -q -f xenvg", disk.text()));
    lab1.assert_fails("gantry cluster verify-disks", "lab2.example volume xenvg/");
    Finding::wait_for(&lab1, "EINSTANCEMISSINGDISK").repair_on(&lab1);
    remove_and_check(&[&lab1, &lab2]);
}

#[test]
#[ignore = "needs the lab"]
fn replicas_are_replaced_while_the_guest_runs() {
    let [lab1, lab2, lab3] = cluster_with_guest();
    lab1.run("gantry instance replace-disks -p web1");
    lab2.run("lvs --noheadings | wc -l").assert_is("2");
    lab1.run("gantry instance replace-disks -n lab1 web1");
    lab3.run("lvs --noheadings").assert_is("");
    lab1.run("gantry node evacuate -f -s lab1");
    lab1.run(NODES_COMMAND).assert_is("lab2.example:lab3.example:running");
    lab1.run("gantry instance move -f -n lab1:lab2 web1");
    lab1.run(NODES_COMMAND).assert_is("lab1.example:lab2.example:running");

    lab1.run("gantry instance reboot -t soft web1");
    lab1.wait_for_guest_boot(2);
    remove_and_check(&[&lab1, &lab2, &lab3]);
}

#[test]
#[ignore = "needs the lab"]
fn harep_replaces_storage_that_has_failed() {
    let [lab1, lab2] = cluster_with_guest();
    lab2.run("dmsetup wipe_table -f $(dmsetup ls | grep -o '.*_data')");
    lab2.run("drbdsetup detach --force /dev/drbd[0-9]*");
    lab1.wait_for("gantry instance info web1", "secondary node has failed; run .*--auto");

    lab1.run("gantry instance add-tags web1 ganeti:watcher:autorepair:fix-storage");
    lab1.run("gantry placement harep --job-delay 0").assert_matches("Executing fix-storage");
    lab1.wait_for("gantry placement harep", "Healthy: 1");
    assert_in_sync(&lab1);
    remove_and_check(&[&lab1, &lab2]);
}

#[test]
#[ignore = "needs the lab"]
fn a_secondary_node_replicates_again_after_a_power_failure() {
    let [lab1, mut lab2] = cluster_with_guest();
    lab2.power_off();
    lab1.wait_for(HEALTH_COMMAND, "disconnected");

    lab2.power_on();
    // Something else loads the module first, with the wrong helper.
    lab2.run("modprobe drbd");
    lab2.start_daemon();
    lab1.wait_for(STATE_COMMAND, IN_SYNC_PATTERN);
    remove_and_check(&[&lab1, &lab2]);
}

#[test]
#[ignore = "needs the lab"]
fn a_failover_to_an_outdated_replica_needs_force_and_ends_in_a_split_brain() {
    let [lab1, mut lab2, lab3] = cluster_with_guest();
    lab3.run("ip route add blackhole 198.51.100.2");
    lab3.wait_for(STATE_COMMAND, " disk:Outdated");
    lab1.assert_fails(
        "gantry instance migrate -f web1",
        "does not reach the other one|not in sync|lacks",
    );
    lab1.run("gantry instance reboot -t soft web1");
    lab1.wait_for_guest_boot(2);

    lab2.power_off();
    lab1.run("gantry node modify -f --offline yes lab2");
    lab1.assert_fails("gantry instance failover -f web1", "degraded on target node");
    lab1.run("gantry instance failover -f --ignore-consistency web1");
    // This replica has missed the second boot.
    lab1.wait_for_guest_boot(2);

    lab3.run("ip route del blackhole 198.51.100.2");
    lab2.power_on();
    lab2.start_daemon();
    lab1.run("gantry node modify -f --offline no lab2");
    lab1.wait_for(HEALTH_COMMAND, "standalone");
    lab1.run("gantry instance resolve-split-brain -f --keep lab3 web1");
    assert_in_sync(&lab3);
    remove_and_check(&[&lab1, &lab2, &lab3]);
}

#[test]
#[ignore = "needs the lab"]
fn a_device_that_is_open_is_not_deactivated() {
    let [lab1, _lab2] = cluster_with_guest();
    lab1.run("gantry instance shutdown --timeout 0 web1");
    lab1.run("gantry instance activate-disks web1")
        .assert_matches("^lab1.example:disk/0:/dev/drbd[0-9]+$");
    let deactivate = "gantry instance deactivate-disks web1";
    lab1.assert_fails(
        &format!("exec 3</dev/drbd[0-9]*; {deactivate} || exit"),
        "is in use|opened by",
    );
    lab1.run(deactivate);
}

#[test]
#[ignore = "needs the lab"]
fn the_data_survive_conversions_and_moves() {
    let [lab1, lab2] = cluster_with_guest();
    lab1.run("gantry instance shutdown --timeout 0 web1; gantry instance modify -t plain web1");
    lab2.run("lvs --noheadings").assert_is("");
    lab1.run("gantry instance modify -t file web1; gantry instance modify -t plain web1");
    lab1.run("gantry instance move -f --compress gzip -n lab2 web1");
    lab1.run("gantry instance modify -t drbd -n lab1 web1");
    lab1.run("gantry instance failover -f web1; gantry instance startup web1");
    lab1.wait_for_guest_boot(2);

    lab1.run("gantry instance modify -t plain web1");
    lab1.run("gantry instance move -f --live -n lab2 web1");
    lab1.run("gantry instance modify -t drbd -n lab1 web1");
    lab1.run("gantry instance failover -f --shutdown-timeout 0 web1");
    lab1.wait_for_guest_boot(3);
    remove_and_check(&[&lab1, &lab2]);
}

#[test]
#[ignore = "needs the lab"]
fn changed_blocks_survive_a_migration_a_failover_and_a_stop() {
    let [lab1, lab2] = cluster_with_guest();
    lab1.start_nfs();
    for machine in [&lab1, &lab2] {
        machine.mount_nfs("/srv/shared", "vers=4.2");
    }
    lab1.run("gantry repository add --key-file /srv/key main /srv/shared/backups");
    lab1.run("gantry backup create web1");
    lab1.run("gantry instance migrate -f web1");
    lab1.run("gantry instance failover -f --shutdown-timeout 0 web1");
    lab1.wait_for_guest_boot(2);
    lab1.run("gantry instance shutdown --timeout 0 web1");
    let backup = lab1.run("gantry backup create web1");
    backup.assert_matches(r"read 0\.[0-4] MiB");
    backup.assert_lacks("WARNING");

    lab1.run("gantry instance activate-disks web1");
    let checksum = lab1.run("head -c 16M /dev/drbd[0-9]* | md5sum");
    lab1.run("gantry backup restore -t plain -n lab1 --no-start --from web1 copy");
    let volume = "$(gantry instance activate-disks copy | cut -d : -f 3)";
    lab1.run(&format!("head -c 16M {volume} | md5sum")).assert_is(checksum.text());
    lab1.run("gantry backup create web1").assert_matches("changed blocks were unknown");
}
