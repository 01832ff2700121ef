//! Scenarios for Ceph, Gluster, LVM, ZFS, a SAN and replicas as sites deploy them.

mod async_replicas;
mod ceph;
mod gluster;
mod lvm;
mod rounds;
mod san;
mod zfs;

use gantry_lab::{Machine, Writer};

/// Verifies the cluster with new results from all nodes, whether or not it finds errors.
const VERIFY: &str = "gantry cluster verify --live || true";

/// Adds `web1` with the guest of `hv/guest/writer.S`, which checks that no write is lost.
fn add_writer(master: &Machine, options: &str) {
    master.run(&format!(
        "gantry instance add --no-nics -s 8M --image /srv/slow_writer.img \
         -H kvm:disk_cache=writethrough {options} web1"
    ));
}

/// The two addresses at which the first machine offers its LUN.
const PORTALS: [&str; 2] = ["192.0.2.1", "198.51.100.1"];

/// Offers a LUN that is full of old data. It is a file, because LVM would find a second copy of the
/// group on a device.
fn export_lun(first: &Machine) {
    first.run(
        "head -c 200M /dev/zero | tr '\\0' x >/srv/lun
         tgtd
         until tgtadm --op new --mode target --tid 1 -T iqn.2027-01.example:lun; do :; done
         tgtadm --op new --mode logicalunit --tid 1 --lun 1 -b /srv/lun
         tgtadm --op bind --mode target --tid 1 -I ALL",
    );
}

/// Makes the LUN a multipath device with two paths.
fn log_in(lab: &Machine) {
    lab.run("modprobe -a dm-multipath dm-service-time iscsi_tcp sd_mod");
    lab.run("echo InitiatorName=iqn.2027-01.example:$(hostname) >/etc/iscsi/initiatorname.iscsi");
    lab.run("iscsid");
    for portal in PORTALS {
        lab.run(&format!("iscsiadm -m node -T iqn.2027-01.example:lun -p {portal} -o new"));
    }
    lab.run(
        "iscsiadm -m node --login
         until [ -b /dev/sda -a -b /dev/sdb ]; do udevadm settle; done
         udevadm settle; multipathd",
    );
    // This fails while a daemon's LVM command has a path open.
    lab.wait_for("multipath /dev/sda; multipath -ll", "active ready");
    wait_for_both_paths(lab);
    lab.run("udevadm settle");
}

fn wait_for_both_paths(lab: &Machine) {
    lab.wait_for("multipath -ll | grep -c 'active ready'", "^2$");
}

/// Takes each path of a machine away in turn, while the disk of `web1` grows.
fn lose_each_path(master: &Machine, node: &Machine) {
    for portal in PORTALS {
        node.run(&format!("iscsiadm -m node -p {portal} --logout"));
        master.run("gantry instance grow-disk web1 0 4M");
        node.run(&format!("iscsiadm -m node -p {portal} --login"));
        wait_for_both_paths(node);
    }
}
