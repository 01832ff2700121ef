//! Scenarios for disks on plain logical volumes; see `docs/storage.md`.
//!
//! covers: S73 S74

use gantry_lab::{Hardware, Machine, boot, form_cluster};

/// Boots a one-node cluster with the volume group `xenvg`.
pub(crate) fn cluster() -> Machine {
    let [lab] = boot(Hardware::Plain);
    lab.create_volume_group();
    form_cluster(std::slice::from_ref(&lab), "--enabled-disk-templates plain,thin");
    lab
}

/// Creates a volume group on `n_devices` loop devices of 64 MiB each, starting at `/dev/loop1`.
fn create_group_on_loops(lab: &Machine, name: &str, n_devices: u32) {
    lab.run("modprobe loop");
    for number in 1..=n_devices {
        lab.run(&format!("truncate -s 64M /tmp/{number}; losetup /dev/loop{number} /tmp/{number}"));
    }
    lab.run(&format!("vgcreate -q {name} /dev/loop[1-{n_devices}]"));
}

#[test]
#[ignore = "needs the lab"]
fn lvmstrap_creates_a_group_on_unused_disks_only() {
    let [lab] = boot(Hardware::Plain);
    lab.run("vgcreate -q used /dev/vdb");
    let init = "gantry cluster init --node-name lab1 --enabled-disk-templates plain c.example";
    lab.assert_fails(init, "there is no volume group xenvg on this node");

    lab.run("gantry lvmstrap diskinfo").assert_matches("/dev/vdc +8.0G N +empty");
    lab.assert_fails("gantry lvmstrap create --disks vdb", "disk /dev/vdb is in use: part of LVM");
    lab.run("gantry lvmstrap create --alldisks");
    lab.run("vgs --noheadings -o pv_name xenvg").assert_is("/dev/vdc");
    lab.run(init);
}

#[test]
#[ignore = "needs the lab"]
fn a_volume_is_adopted_once_and_its_size_is_repaired() {
    let lab = cluster();
    lab.run("lvcreate -q -y -L 12M -n old xenvg; dd if=/srv/tiny.img of=/dev/xenvg/old");
    let adopt = "gantry instance add -n lab1 --no-nics -t plain --disk 0:adopt=old";
    lab.run(&format!("{adopt} web1"));
    lab.wait_for_guest_boot(1);
    lab.assert_fails(&format!("{adopt} web2"), "there is no volume xenvg/old");

    lab.run("lvextend -q -L 16M /dev/xenvg/*.disk0");
    lab.run("gantry cluster repair-disk-sizes").assert_matches("recorded 12, actual 16");
    lab.run("gantry instance reboot --shutdown-timeout 0 web1");
    lab.remove_guest();
    lab.run("lvs --noheadings xenvg").assert_is("");
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_does_not_start_while_its_disk_is_mounted() {
    let lab = cluster();
    lab.add_guest("-t plain -s 8M --no-start");
    let device = lab.run("gantry instance activate-disks web1 | cut -d : -f 3");
    lab.run(&format!("mkfs.ext4 -qF {0}; mount {0} /mnt", device.text()));
    lab.assert_fails("gantry instance startup web1", "is in use; stop what uses it");
    lab.run("umount /mnt");
    lab.remove_guest();
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_is_converted_and_exported_while_it_writes() {
    let lab = cluster();
    lab.run("lvcreate -q -T -L 64M xenvg/thin");
    lab.run("gantry instance add --no-nics -t plain -s 4M --image /srv/writer.img web1");
    lab.run("gantry instance modify -t thin web1; gantry instance modify -t plain web1");
    let counter = "od -An -tu4 -j 512 -N 4 /dev/xenvg/*.disk0";
    let before: u64 = lab.run(counter).text().parse().expect("a number");
    lab.wait_for(&format!("[ $({counter}) -gt {} ]", before + 256), "");

    let compare = "cmp -n 512 /srv/ganeti/export/web1/*-* /srv/writer.img";
    let pid = lab.run("cat /var/lib/gantry/run/kvm/*/pid");
    lab.run("gantry backup export -n lab1 --noshutdown web1");
    lab.run(&format!("kill -0 {}; {compare}", pid.text()));
    let export = "gantry backup export -n lab1 --shutdown-timeout 0 web1";
    lab.run(&format!("gantry instance modify -t thin web1; {export}; {compare}"));

    lab.run("mount -t tmpfs -o size=64k small /srv/ganeti/export");
    lab.assert_fails(export, "No space left");
    lab.run("find /srv/ganeti/export -type f").assert_is("");
    lab.run("lvs xenvg").assert_lacks("snap");
    lab.run("gantry instance list --no-headers -o status").assert_is("running");
}

#[test]
#[ignore = "needs the lab"]
fn the_repair_of_a_group_removes_a_lost_volume_only_when_told_to() {
    let lab = cluster();
    create_group_on_loops(&lab, "lost", 2);
    lab.run("gantry node modify-storage --allocatable no lab1 lvm-pv /dev/loop2");
    lab.run("gantry node list-storage -t lvm-pv").assert_matches("/dev/loop2 .* N$");
    lab.add_guest("-n lab1 --disk 0:size=12M,vg=lost --no-start");
    lab.run("vgchange -q -an lost; losetup -d /dev/loop1");

    let repair = "gantry node repair-storage lab1 lvm-vg lost";
    lab.assert_fails(repair, r"would be removed: lost/.*disk0 \(instance web1\)");
    lab.run("lvs --noheadings lost").assert_matches("disk0");
    lab.run(&format!("{repair} --ignore-consistency --force"));
    lab.run("lvs --noheadings lost").assert_is("");

    lab.run("gantry node modify-storage --allocatable yes lab1 lvm-pv /dev/loop2");
    lab.run("gantry instance recreate-disks web1");
    lab.assert_fails("gantry instance recreate-disks web1", "disk 0 still exists");
}

#[test]
#[ignore = "needs the lab"]
fn with_exclusive_storage_a_disk_stays_on_its_own_devices() {
    let lab = cluster();
    create_group_on_loops(&lab, "whole", 3);
    lab.run("gantry cluster modify --node-parameters exclusive_storage=yes");
    let add = "gantry instance add -n lab1 --no-install --disk 0:size=8M,vg=whole,spindles=2";
    lab.run(&format!("{add} web1"));
    lab.assert_fails(&format!("{add} web2"), "needs 2 empty device.*which has 1");
    lab.run("gantry instance grow-disk web1 0 96M");
    lab.assert_fails("gantry instance grow-disk web1 0 32M", "not enough free space");
}

#[test]
#[ignore = "needs the lab"]
fn powercycle_resets_the_machine() {
    let mut lab = cluster();
    lab.run("gantry node powercycle --force lab1");
    lab.wait_for_reset();
}

#[test]
#[ignore = "needs the lab"]
fn a_tpm_has_its_state_on_a_volume_and_its_guest_has_a_cgroup() {
    let lab = cluster();
    lab.add_guest("-t plain -s 4M -H kvm:kvm_flag=disabled,tpm");
    lab.run("cat /proc/$(cat /var/lib/gantry/run/kvm/*/pid)/cgroup")
        .assert_matches("^0::/gantry-kvm/");
    // A process that outlives QEMU makes the first attempt to remove the cgroup fail.
    lab.run("sleep 600 >/dev/null 2>&1 & echo $! | tee /sys/fs/cgroup/gantry-kvm/*/cgroup.procs");
    lab.run("gantry instance reboot --shutdown-timeout 0 web1");
    lab.run("gantry instance shutdown --timeout 0 web1; lvchange -ay xenvg");
    lab.assert_fails("cmp --bytes 65536 /dev/xenvg/*disk1 /dev/zero", "differ");
    lab.remove_guest();
    lab.run("lvs; find /sys/fs/cgroup/gantry* -mindepth 1 -type d").assert_is("");
}
