//! Checks the contents of disks: a new disk is zeroed, a copy keeps every byte, and the node never
//! interprets a guest's data.

use gantry_lab::{DiskModel, Hardware, Machine, boot, form_cluster, number_from_env};

const ADD: &str = "gantry instance add --no-nics --no-install";

/// The device path of the only disk, as a shell expression that can be embedded in a word.
const DISK: &str = "$(echo /dev/xenvg/*.disk0)";

/// Boots a cluster whose volume groups are on devices that still hold a former guest's data.
fn cluster<const N: usize>(devices: &str) -> [Machine; N] {
    let machines = boot(Hardware::Plain);
    for machine in &machines {
        machine.run(
            "for d in vdb vdc; do dd of=/dev/$d bs=1M count=128 iflag=fullblock < <(yes); done",
        );
        machine.run(&format!("dmsetup version; vgcreate -q xenvg {devices}"));
    }
    form_cluster(
        &machines,
        "--enabled-disk-templates plain,thin,file,drbd --enabled-hypervisors fake",
    );
    machines
}

#[track_caller]
fn assert_zeros(lab: &Machine, device: &str, mib: u32) {
    lab.run(&format!("cmp {device} <(head -c {mib}M /dev/zero)"));
    let size = "gantry instance list --no-headers --units m -o disk.size/0";
    lab.run(size).assert_is(&mib.to_string());
}

#[test]
#[ignore = "needs the lab"]
fn random_operations_keep_every_byte() {
    let [lab1, lab2] = cluster("/dev/vdb");
    lab1.start_nfs();
    for lab in [&lab1, &lab2] {
        lab.run("vgextend -q xenvg /dev/vdc; lvcreate -q -T -L 256M xenvg/thin /dev/vdc");
        lab.mount_nfs("/srv/shared", "vers=4.2");
    }
    lab1.run("gantry repository add --key-file /srv/key --keep-last 1 main /srv/shared/backups");
    let nodes = [("lab1", &*lab1), ("lab2", &*lab2)];
    let mut model = DiskModel::new(nodes, &["plain", "thin", "file"], number_from_env("SEED", 1));
    for _ in 0..number_from_env("ROUNDS", 4) {
        model.run_round();
    }
}

#[test]
#[ignore = "needs the lab"]
fn what_lvm_adds_to_a_disk_is_wiped_recorded_and_exported() {
    let [lab] = cluster("/dev/vdb /dev/vdc");
    lab.run(&format!("gantry cluster modify -D plain:stripes=2; {ADD} -t plain -s 12M web1"));
    assert_zeros(&lab, DISK, 16);
    lab.run("gantry instance grow-disk web1 0 1M");
    assert_zeros(&lab, DISK, 24);

    let before = lab.run(&format!("head -c 24M < <(yes data) >{DISK}; md5sum <{DISK}"));
    lab.run("gantry backup export --raw --remove-instance -f -n lab1 web1");
    lab.run("gantry backup import -t plain --no-start web1");
    lab.run(&format!("md5sum <{DISK}")).assert_is(before.text());
    lab.remove_guest();

    lab.run(&format!("{ADD} -t file -s 9M web1; gantry instance modify -t plain web1"));
    assert_zeros(&lab, DISK, 16);
}

#[test]
#[ignore = "needs the lab"]
fn a_reinstalled_thin_disk_is_empty_and_thin() {
    let [lab] = cluster("/dev/vdb");
    lab.run(&format!("lvcreate -q -T -L 64M xenvg/thin; {ADD} -t thin -s 32M web1"));
    let used = format!("lvs --noheadings -o data_percent {DISK}");
    lab.run(&used).assert_is("0.00");
    lab.run(&format!("head -c 32M < <(yes data) >{DISK}"));

    lab.run("gantry instance reinstall -f -O os-image=/srv/tiny.img web1");
    lab.run(&format!("cmp -i 512 {DISK} <(head -c 32M /dev/zero)"));
    lab.run(&used).assert_matches(r"^ *[0-4]\.");
}

#[test]
#[ignore = "needs the lab"]
fn a_volume_group_on_a_guests_disk_is_not_the_nodes() {
    let [lab1, _lab2] = cluster("/dev/vdb");
    lab1.run(&format!("{ADD} -t drbd -n lab1:lab2 -s 16M web1; gantry instance startup web1"));
    assert_zeros(&lab1, "/dev/drbd[0-9]*", 16);
    lab1.run("set /dev/drbd[0-9]*; vgcreate -q --devices $1 guest $1; vgs guest");

    lab1.assert_fails(&format!("{ADD} -t plain -n lab1 --disk 0:size=4M,vg=guest web2"), "guest");
    lab1.run("gantry node list-storage -t lvm-pv").assert_lacks("drbd");
    lab1.try_run("gantry cluster verify --live").assert_matches("LVM scans the disks of guests");
}

#[test]
#[ignore = "needs the lab"]
fn space_is_wiped_although_lvm_has_failed_after_adding_it() {
    let [lab] = cluster("/dev/vdb");
    lab.run(&format!("{ADD} -t plain -s 16M web1"));
    lab.run(
        r#"mv /sbin/lvm /srv/lvm
           printf '#!/bin/sh\n/srv/lvm "$@" && [ "$1" != lvextend ]\n' >/sbin/lvm
           chmod +x /sbin/lvm"#,
    );

    lab.assert_fails("gantry instance grow-disk web1 0 16M", "lvextend");
    lab.run("gantry instance grow-disk --absolute web1 0 32M; gantry instance activate-disks web1");
    assert_zeros(&lab, DISK, 32);

    lab.assert_fails("gantry instance grow-disk web1 0 16M", "lvextend");
    lab.run("gantry instance startup web1");
    assert_zeros(&lab, DISK, 48);
}
