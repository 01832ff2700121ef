//! A volume group on an iSCSI LUN with two paths; see `docs/san.md`.

use gantry_lab::{Hardware, Machine, boot, form_cluster};

use super::rounds::Site;
use super::{PORTALS, VERIFY, Writer, add_writer, export_lun, log_in, lose_each_path};

const ATTACH: &str = "GANTRY_DIALECT=gantry gantry storage attach san vg=san --default";
const CREATE_GROUP: &str = "vgcreate -q -y san /dev/mapper/3*";
const ADD_EMPTY: &str = "gantry instance add --no-nics --no-install --no-start -s 4M";
const N_ACTIVE: &str = "dmsetup ls | grep -c ^san- || true";

/// Holds back each `lvcreate` for as long as `/tmp/frozen` exists.
const FREEZING_LVM: &str = r#"#!/bin/sh
[ "$1" != lvcreate ] || while [ -e /tmp/frozen ]; do touch /tmp/waiting; sleep 1; done
exec /root/lvm "$@""#;

fn cluster() -> [Machine; 2] {
    let machines = boot(Hardware::Storage);
    export_lun(&machines[0]);
    machines.iter().for_each(log_in);
    machines[0].run(CREATE_GROUP);
    form_cluster(&machines, "--enabled-disk-templates san,file");
    machines
}

#[test]
#[ignore = "needs the lab"]
fn a_volume_is_zeroed_and_active_only_where_its_guest_runs() {
    let machines = boot(Hardware::Storage);
    let [lab1, lab2] = &machines;
    form_cluster(&machines, "--enabled-disk-templates file");
    export_lun(lab1);
    log_in(lab1);
    lab1.run(CREATE_GROUP);
    lab1.assert_fails(ATTACH, "lab2.example: SAN group san cannot hold disks.*log in");
    lab2.run("vgcreate -q san /dev/vdb");
    lab1.assert_fails(ATTACH, "lacks the device");
    lab2.run("vgremove -q san");
    log_in(lab2);
    lab1.run(ATTACH);

    add_writer(lab1, "-n lab1");
    let mut writer = Writer::default();
    writer.assert_continues(lab1);
    lab2.run("vgchange -ay || true");
    lab2.run(N_ACTIVE).assert_is("0");
    lab2.assert_fails("lvcreate -y -L 4M san", "system ID");

    lab1.run("gantry instance migrate -f -n lab2 web1; gantry instance grow-disk web1 0 8M");
    lab1.run(N_ACTIVE).assert_is("0");
    lab1.run("gantry instance migrate -f -n lab1 web1");
    lab2.run(N_ACTIVE).assert_is("0");
    lab1.run("blockdev --getsize64 /dev/san/*").assert_is("16777216");
    lab1.run("tail -c 12M /dev/san/* | tr -d '\\0' | wc -c").assert_is("0");
    lab1.run(VERIFY).assert_lacks("SAN|san/");
    let as_owner = r#"--config "global/system_id_source='lvmlocal' local/system_id='$owner'""#;
    let owner = "owner=$(vgs --foreign --noheadings -o systemid san | xargs)";
    lab2.run(&format!("{owner}; lvcreate {as_owner} -an -Zn -L 4M -n forgotten san"));
    lab1.run(VERIFY).assert_matches("WARNING: .* volume san/forgotten on the SAN is unknown");
    lab2.run(&format!("{owner}; lvremove {as_owner} -y san/forgotten"));

    lab2.run(&format!("iscsiadm -m node -p {} --logout", PORTALS[0]));
    lab1.wait_for(VERIFY, "node lab2.example: device .* has 1 of the 2 paths");
    lab1.assert_fails("gantry instance snapshot web1", "have no snapshots");
    lab1.run("gantry instance modify -f -t file web1; gantry instance modify -f -t san web1");
    writer.assert_nothing_is_lost(lab1);

    let add = |number| lab1.submit(&format!("{ADD_EMPTY} -n lab{} new{number}", number % 2 + 1));
    let jobs: Vec<String> = (1..=6).map(add).collect();
    for job in jobs {
        lab1.run(&format!("gantry job watch {job}"));
    }
    lab1.run("gantry node list-storage --no-headers -t san -o used lab2").assert_is("40M");
    lab1.assert_fails("gantry instance grow-disk web1 0 400M", "not enough (free )?space");
    lab1.run("gantry instance shutdown --timeout 0 web1");
    lab1.run(N_ACTIVE).assert_is("0");
}

#[test]
#[ignore = "needs the lab"]
fn nobody_changes_the_metadata_while_a_command_of_another_node_hangs() {
    let [lab1, mut lab2] = cluster();
    lab2.write("/tmp/lvm", FREEZING_LVM);
    lab2.run("mv /usr/sbin/lvm /root/lvm; install /tmp/lvm /usr/sbin/lvm; sync");
    let freeze = |lab2: &Machine, name: &str| {
        lab2.run("rm -f /tmp/waiting; touch /tmp/frozen");
        lab1.submit(&format!("{ADD_EMPTY} -n lab2 {name}"));
        lab2.wait_for("ls /tmp", "waiting");
    };

    // The command outlives its daemon, whose successor must not release the lock.
    freeze(&lab2, "first");
    lab2.kill_daemon();
    lab2.start_daemon();
    let add = format!("{ADD_EMPTY} -n lab1");
    lab1.assert_fails(&format!("{add} web1"), "lab2.example has not finished changing");
    lab2.run("rm /tmp/frozen");
    lab1.run(&format!("{add} web1"));

    freeze(&lab2, "second");
    lab2.power_off();
    lab1.run("gantry node modify -f --offline yes lab2");
    lab1.run(VERIFY)
        .assert_matches("lab2.example: it holds the lock on the SAN.*--node-powered no");
    lab1.assert_fails("gantry node remove lab2", "may still change the metadata");
    lab1.run("gantry node modify -f --offline yes --node-powered no lab2");
    lab1.run(&format!("{add} web2"));
}

#[test]
#[ignore = "needs the lab"]
fn rounds_of_power_cuts_lost_paths_and_frozen_nodes() {
    let connect = |lab: &Machine| {
        log_in(lab);
        lab.run("vgchange -aay || true");
        lab.run(N_ACTIVE).assert_is("0");
    };
    Site::new(cluster(), connect).run(&[
        Site::cut_power_and_fail_over,
        |site| lose_each_path(&site.lab1, &site.lab2),
        Site::migrate_there_and_back,
        Site::freeze_machine,
    ]);
}
