//! Scenarios for Ceph, Gluster, LVM, ZFS, a SAN and replicas as sites deploy them.

mod async_replicas;
mod ceph;
mod gluster;
mod lvm;
mod rounds;
mod san;
mod zfs;

use gantry_lab::{Machine, Output, WriteLog};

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

/// Follows the writes of `web1`.
#[derive(Default)]
struct Writer(WriteLog);

impl Writer {
    /// Waits until the guest has acknowledged another write.
    ///
    /// # Panics
    /// If it has lost one, or does not write.
    #[track_caller]
    fn assert_continues(&mut self, master: &Machine) {
        self.read_console(master);
        let before = self.0.last_acknowledged();
        let last = gantry_lab::poll(|| self.read_console(master), |last| *last > before);
        assert!(last > before, "the guest writes nothing after block {before}");
    }

    fn read_console(&mut self, master: &Machine) -> u64 {
        let console: Output = master.run("timeout 3 gantry instance console web1 || true");
        // The last line may be incomplete.
        let complete = console.text().rsplit_once('\n').map_or("", |(lines, _)| lines);
        complete.lines().for_each(|line| self.0.record(line));
        self.0.last_acknowledged()
    }

    /// Restarts the guest, which then reads all its blocks back.
    #[track_caller]
    fn assert_nothing_is_lost(&mut self, master: &Machine) {
        self.assert_continues(master);
        master.run("gantry instance reboot --shutdown-timeout 0 web1");
        self.assert_boots(master);
    }

    /// Waits until the guest has booted once more, and has found all its blocks.
    #[track_caller]
    fn assert_boots(&mut self, master: &Machine) {
        let n_boots = self.0.n_boots();
        let count_boots = || {
            self.read_console(master);
            self.0.n_boots()
        };
        assert!(gantry_lab::poll(count_boots, |now| *now > n_boots) > n_boots, "it does not boot");
    }
}
