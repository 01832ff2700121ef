//! LVM on a RAID array and on a LUN with two paths, and a thin pool whose metadata are full.

use gantry_lab::{Hardware, Machine, boot, form_cluster};

use super::rounds::Site;
use super::{PORTALS, VERIFY, Writer, add_writer, export_lun, log_in, lose_each_path};

fn start_writer(lab: &Machine, template: &str) -> Writer {
    form_cluster(std::slice::from_ref(lab), &format!("--enabled-disk-templates {template}"));
    add_writer(lab, "-n lab1");
    let mut writer = Writer::default();
    writer.assert_continues(lab);
    lab.run(VERIFY).assert_lacks("xenvg");
    writer
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_outlives_a_disk_of_an_array() {
    let [lab] = boot(Hardware::Storage);
    lab.run(
        "modprobe raid1; mdadm --create /dev/md0 --run --assume-clean -l1 -n2 -e1.0 /dev/vd[bc]",
    );
    lab.run("dmsetup version; vgcreate -q xenvg /dev/md0");
    let mut writer = start_writer(&lab, "plain");

    lab.run("mdadm /dev/md0 --fail /dev/vdb");
    lab.run(VERIFY).assert_matches("WARNING: .* RAID array md0 of volume group xenvg is degraded");
    lab.run("gantry instance grow-disk web1 0 8M");
    writer.assert_nothing_is_lost(&lab);
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_outlives_a_path() {
    let [lab] = boot(Hardware::Storage);
    export_lun(&lab);
    log_in(&lab);
    lab.run("vgcreate -q xenvg /dev/mapper/3*");
    let mut writer = start_writer(&lab, "plain");

    for portal in PORTALS {
        lab.run(&format!("iscsiadm -m node -p {portal} --logout"));
        lab.wait_for(VERIFY, "WARNING: .* multipath device .* has only one working path");
        lab.run("gantry instance grow-disk web1 0 8M");
        writer.assert_continues(&lab);
        lab.run(&format!("iscsiadm -m node -p {portal} --login"));
        lab.wait_for(&format!("({VERIFY}) | grep -c multipath || true"), "^0$");
    }
    writer.assert_nothing_is_lost(&lab);
}

#[test]
#[ignore = "needs the lab"]
fn full_metadata_pause_the_guest_until_they_grow() {
    let [lab] = boot(Hardware::Storage);
    lab.run("dmsetup version; vgcreate -q -s 1M xenvg /dev/vdb");
    lab.run("lvcreate -q -T -L 64M --poolmetadatasize 2M xenvg/thin");
    form_cluster(std::slice::from_ref(&lab), "--enabled-disk-templates thin");
    lab.add_guest("-s 12M --no-start");
    // Because of the snapshot, the guest's first write needs a new block. Each empty thin device
    // takes one block of the metadata.
    lab.run("gantry instance snapshot web1");
    lab.run(
        "for n in {100..2000}; do dmsetup message xenvg-thin-tpool 0 create_thin $n || break; done",
    );
    lab.wait_for(VERIFY, "ERROR: .* metadata of its thin pool are 100% full.*poolmetadatasize");
    let add = "gantry instance add -n lab1 --no-nics --no-install -s 4M web2";
    lab.assert_fails(add, "not enough space.*poolmetadatasize");

    lab.run("gantry instance startup web1");
    lab.wait_for("gantry instance info web1", "it is paused");
    lab.run("lvextend -q --poolmetadatasize +8M xenvg/thin; gantry instance startup web1");
    lab.wait_for_guest_boot(1);
}

/// A snapshot that is taken while the array is degraded must be complete after a power cut.
fn lose_disk_of_array(site: &mut Site) {
    site.lab2.run("mdadm /dev/md0 --fail /dev/vdb");
    site.lab1.run("gantry instance snapshot web1 a");
    site.cut_power_and_restart();
    site.lab1.run("gantry instance list-snapshots web1").assert_matches(" ready$");
    site.lab1.run("gantry instance remove-snapshot -f web1 a");
    site.lab2.run("mdadm /dev/md0 --add /dev/vdb; mdadm --wait /dev/md0 || true");
}

/// The guest's node has its volume group on a mirror of a local disk and a LUN with two paths.
#[test]
#[ignore = "needs the lab"]
fn rounds_of_power_cuts_lost_paths_and_frozen_nodes() {
    let machines = boot(Hardware::Storage);
    let [lab1, lab2] = &machines;
    export_lun(lab1);
    lab1.create_volume_group();
    // After a boot, udev would assemble the array from one path before multipath has claimed it.
    lab2.run("ln -s /dev/null /etc/udev/rules.d/64-md-raid-assembly.rules; sync");
    log_in(lab2);
    lab2.run(
        "modprobe raid1
         mdadm --create /dev/md0 --run --assume-clean -l1 -n2 -z 160M /dev/mapper/3* /dev/vdb
         vgcreate -q xenvg /dev/md0",
    );
    form_cluster(&machines, "--enabled-disk-templates plain");
    let assemble = |lab: &Machine| {
        log_in(lab);
        lab.run(
            "modprobe raid1
             mdadm --assemble --run /dev/md0 /dev/mapper/3* /dev/vdb; vgchange -q -ay",
        );
    };
    Site::new(machines, assemble).run(&[
        lose_disk_of_array,
        |site| lose_each_path(&site.lab1, &site.lab2),
        Site::move_there_and_back,
        Site::freeze_machine,
    ]);
}
