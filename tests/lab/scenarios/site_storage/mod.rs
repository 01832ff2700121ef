//! Scenarios for Ceph, Gluster and LVM as sites deploy them: with keys, replicas and several paths.

mod ceph;
mod gluster;
mod lvm;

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
        let n_boots = self.0.n_boots();
        master.run("gantry instance reboot --shutdown-timeout 0 web1");
        let count_boots = || {
            self.read_console(master);
            self.0.n_boots()
        };
        assert!(gantry_lab::poll(count_boots, |now| *now > n_boots) > n_boots, "it does not boot");
    }
}
