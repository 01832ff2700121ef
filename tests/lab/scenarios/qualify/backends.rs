//! Each storage and hypervisor passes. `GANTRY_LAB_RELEASE=trixie` runs these on Debian 13.

use gantry_lab::{Hardware, Machine, boot, form_cluster};

use super::assert_qualifies;

/// Two machines with a repository on NFS. Without KVM, a Linux guest in an emulated machine would
/// need many minutes for each boot.
fn cluster(prepare: impl Fn(&Machine), options: &str) -> [Machine; 2] {
    let machines = boot(Hardware::Kvm);
    machines[0].start_nfs();
    for machine in &machines {
        machine.mount_nfs("/srv/backups", "vers=4.2");
        machine.create_volume_group();
        prepare(machine);
    }
    form_cluster(&machines, options);
    machines[0].run("gantry repository add --key-file key nas /srv/backups/gantry");
    machines
}

fn qualify_storage(machines: &[Machine], storages: &[&str], checks: &[&str]) {
    let checks: Vec<String> = storages
        .iter()
        .flat_map(|storage| checks.iter().map(move |check| format!("{check} +kvm, {storage},?")))
        .collect();
    let checks: Vec<&str> = checks.iter().map(String::as_str).collect();
    // Beside a second guest, a machine with one emulated processor misses its deadlines.
    let options = "--skip networks --parallel 1 -H kvm:kvm_flag=enabled";
    assert_qualifies(&machines[0], options, &checks);
    for machine in machines {
        machine.run("lvs --noheadings -o lv_name xenvg").assert_lacks("disk0");
    }
}

#[test]
#[ignore = "needs the lab"]
fn drbd() {
    let machines = cluster(|_| {}, "--enabled-disk-templates drbd");
    qualify_storage(
        &machines,
        &["drbd"],
        &["write", "grow", "migrate", "failover", "snapshot", "backup"],
    );
}

#[test]
#[ignore = "needs the lab"]
fn lvm() {
    let create_pool = |machine: &Machine| drop(machine.run("lvcreate -q -T -L 1G xenvg/thin"));
    let machines = cluster(create_pool, "--enabled-disk-templates plain,thin");
    let checks = ["write", "grow", "migrate", "kill", "snapshot", "backup"];
    qualify_storage(&machines, &["plain", "thin"], &checks);
}

#[test]
#[ignore = "needs the lab"]
fn rbd() {
    let prepare = |machine: &Machine| {
        machine.set_up_shared_storage();
        if machine.number() == 1 {
            machine.start_ceph();
        }
    };
    let machines = cluster(prepare, "--enabled-disk-templates rbd");
    qualify_storage(
        &machines,
        &["rbd"],
        &["write", "grow", "migrate", "failover", "snapshot", "backup"],
    );
    machines[0].run("rbd ls").assert_is("");
}

#[test]
#[ignore = "needs the lab"]
fn gluster() {
    let prepare = |machine: &Machine| {
        machine.set_up_shared_storage();
        if machine.number() == 1 {
            machine.start_gluster();
        }
    };
    let machines = cluster(prepare, "--enabled-disk-templates gluster -D gluster:host=lab1");
    qualify_storage(&machines, &["gluster"], &["write", "grow", "migrate", "failover", "backup"]);
}

#[test]
#[ignore = "needs the lab"]
fn lxc() {
    let load_modules = |machine: &Machine| drop(machine.run("modprobe -a loop veth"));
    let machines = cluster(load_modules, "--enabled-hypervisors lxc --enabled-disk-templates drbd");

    let checks = ["write", "failover", "snapshot", "backup", "network"];
    assert_qualifies(&machines[0], "--parallel 1", &checks);
}

/// There is no such scenario for `xen-hvm`: its BIOS would need half an hour to read the kernel.
#[test]
#[ignore = "needs the lab"]
fn xen_pvm() {
    let [lab] = crate::xen::cluster(Hardware::Xen);
    // This initrd mounts the guest's disk, as that of a distribution does.
    let options = "-H xen-pvm:initrd_path=/srv/initrd-root --storage plain --skip snapshots";
    assert_qualifies(&lab, options, &["write", "kill", "network"]);
}
