//! One short scenario for each backend. `cargo xtask check --extended` runs these.

use gantry_lab::{Hardware, Machine, boot, form_cluster, poll};

use crate::drbd::assert_in_sync;
use crate::xen::HVPARAMS;

/// Checks that the supervision tree has this actor of lab1, such as `hv/kvm`.
fn assert_has_actor(lab: &Machine, actor: &str) {
    lab.run("gantry debug actors").assert_matches(&format!("/node/lab1.example/{actor} "));
}

#[test]
#[ignore = "needs the lab"]
fn lvm() {
    let lab = crate::lvm::cluster();
    lab.add_guest("-t plain -s 12M");
    lab.wait_for_guest_boot(1);
    assert_has_actor(&lab, "storage/plain");
    lab.run("lvs --noheadings -o lv_tags xenvg").assert_is("originstname+web1");
    lab.run("gantry node volumes")
        .assert_matches(r"lab1.example +/dev/vdb +xenvg +.*\.disk0 +12M +web1");

    lab.run("gantry instance grow-disk web1 0 20M");
    lab.run("lvs --noheadings --units m -o lv_size xenvg").assert_is("32.00m");
    lab.run("gantry instance reboot --shutdown-timeout 0 web1");
    lab.wait_for_guest_boot(2);

    lab.remove_guest();
    lab.run("lvs --noheadings xenvg").assert_is("");
}

#[test]
#[ignore = "needs the lab"]
fn drbd() {
    let [lab1, lab2] = crate::drbd::cluster();
    lab1.add_guest("-t drbd -n lab1:lab2 -s 8M");
    lab1.wait_for_guest_boot(1);
    assert_in_sync(&lab1);
    assert_has_actor(&lab1, "storage/drbd");
    lab1.run("drbdsetup show").assert_matches(r"198\.51\.100\.2");

    lab1.run("gantry instance migrate -f web1");
    assert_in_sync(&lab2);
    lab1.run("gantry instance grow-disk web1 0 8M");
    lab2.run("blockdev --getsize64 /dev/drbd[0-9]*").assert_is("16777216");
    lab1.run("gantry instance reboot -t soft web1");
    lab1.wait_for_guest_boot(2);
    lab1.run("gantry instance failover -f --shutdown-timeout 0 web1");
    lab1.wait_for_guest_boot(3);

    crate::drbd::remove_and_check(&[&lab1, &lab2]);
}

/// Forms a cluster that has only this shared storage, once it is running. The node would otherwise
/// keep probing servers that do not answer, and an emulated one then misses its deadlines.
fn cluster_on(start_storage: fn(&Machine), options: &str) -> Machine {
    let [lab] = boot(Hardware::Plain);
    lab.set_up_shared_storage();
    start_storage(&lab);
    form_cluster(std::slice::from_ref(&lab), &format!("--enabled-disk-templates {options}"));
    lab
}

/// Waits until the node measures Ceph's free space in time for this command. Emulated, each call of
/// `ceph` takes many seconds, and the node's health check makes several. A refusal changes nothing.
#[track_caller]
fn run_when_ceph_answers(lab: &Machine, command: &str) {
    let output = poll(
        || lab.try_run(command),
        |output| output.succeeded() || !output.matches("could not query its storage within"),
    );
    assert!(output.succeeded(), "{output}");
}

#[test]
#[ignore = "needs the lab"]
fn rbd() {
    let lab = cluster_on(Machine::start_ceph, "rbd -D rbd:namespace=guests");
    run_when_ceph_answers(&lab, "gantry instance add --no-nics --image /srv/tiny.img -s 8M web1");
    lab.wait_for_guest_boot(1);
    assert_has_actor(&lab, "storage/rbd");
    lab.run("rbd device list").assert_matches(r"rbd +guests .*\.rbd\.disk0");

    run_when_ceph_answers(&lab, "gantry instance grow-disk web1 0 8M");
    lab.run("rbd export --no-progress rbd/guests/$(rbd ls rbd/guests) /tmp/disk");
    lab.run("stat -c %s /tmp/disk").assert_is("16777216");
    lab.run("od -An -tu4 -j 512 -N 4 /tmp/disk").assert_is("1");

    lab.remove_guest();
    lab.run("rbd ls rbd/guests; rbd device list").assert_is("");
}

#[test]
#[ignore = "needs the lab"]
fn gluster() {
    let lab = cluster_on(Machine::start_gluster, "gluster -D gluster:host=lab1");
    lab.add_guest("-t gluster -s 8M");
    lab.wait_for_guest_boot(1);
    assert_has_actor(&lab, "storage/gluster");

    lab.run("gantry instance grow-disk web1 0 8M");
    lab.run("stat -c %s /srv/brick/ganeti/*.0").assert_is("16777216");
    lab.wait_for("od -An -tu4 -j 512 -N 4 /srv/brick/ganeti/*.0", "^ *1$");

    lab.remove_guest();
    lab.run("find /srv/brick -name '*.0'").assert_is("");
}

/// The guest runs under real KVM, using the AMD SVM extension that the lab's QEMU emulates.
#[test]
#[ignore = "needs the lab"]
fn kvm() {
    let machines = boot(Hardware::Kvm);
    let [lab] = &machines;
    form_cluster(&machines, "--enabled-disk-templates file -H kvm:kvm_flag=enabled");
    lab.add_guest("-s 4M");
    lab.wait_for_guest_boot(1);
    assert_has_actor(lab, "hv/kvm");
    lab.run("ls -l /proc/$(cat /var/lib/gantry/run/kvm/*/pid)/fd").assert_matches("kvm-vcpu");

    lab.run("gantry instance reboot -t soft web1");
    lab.wait_for_guest_boot(2);
    lab.run("gantry instance shutdown web1").assert_lacks("killed");
}

pub(crate) fn xen_cluster() -> Machine {
    let [lab] = boot(Hardware::Xen);
    let backends = "--enabled-hypervisors xen-pvm --enabled-disk-templates file";
    let options = format!("{backends} --file-storage-dir /srv/disks {HVPARAMS}");
    form_cluster(std::slice::from_ref(&lab), &options);
    lab
}

#[test]
#[ignore = "needs the lab"]
fn xen() {
    let lab = xen_cluster();
    lab.run("gantry instance add -n lab1 -s 4M --no-install -B memory=128 web1");
    lab.run("gantry instance startup web1");
    lab.wait_for("busybox ping -c 1 -W 5 192.0.2.77", " 0% packet loss");
    assert_has_actor(&lab, "hv/xen-pvm");
    lab.run("xl list web1").assert_matches("^web1 +[0-9]+ +128 ");

    lab.run("gantry instance shutdown web1").assert_lacks("killed");
    lab.run("head -n 1 /srv/disks/*/*disk0").assert_is("1");
    lab.run("xl list; losetup").assert_lacks("web1|loop");
}
