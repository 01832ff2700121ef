//! Tests that a backup reads only the changed blocks after a guest has stopped or moved, that it
//! reads everything after any doubt, and that it always restores to the bytes of the disk.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use gantry_lab::number_from_env;

use crate::backup::read_disk;
use crate::console;
use crate::fixture::{Cluster, Monitors, eventually, require_qemu};
use crate::repository::add_repository;

const DISK_BYTES: u64 = 16 << 20;
/// The tiny guest has its code and its counter of boots below this.
const DATA_START: u64 = 1 << 20;

/// How much of its disk a backup has read.
#[derive(Debug, PartialEq, Eq)]
enum Read {
    Changes,
    Everything,
}

/// A running guest with a full disk and one backup, on one of the nodes 2 and 3.
struct Guest {
    cluster: Cluster,
    monitors: Monitors,
    rng: fastrand::Rng,
    is_shared: bool,
    node: usize,
    is_running: bool,
    n_boots: u8,
}

impl Guest {
    fn start(template: &str, seed: u64) -> Self {
        require_qemu();
        let cluster = Cluster::with_nodes(3);
        let monitors = Monitors::listen(&cluster);
        add_repository(&cluster, "main", &cluster.dir.join("main"));
        let image = cluster.write_guest_image();
        let add = "instance add -n node2.t --no-nics --no-start -s 16M -B memory=32";
        cluster.run_line(&format!("{add} -t {template} --image {image} web1.t"));
        cluster.gantry(&["instance", "modify", "-H", &monitors.parameter(), "web1.t"]).success();
        let rng = fastrand::Rng::with_seed(seed);
        let is_shared = template == "sharedfile";
        let mut guest =
            Self { cluster, monitors, rng, is_shared, node: 2, is_running: false, n_boots: 0 };
        guest.write_from_outside(DATA_START, DISK_BYTES - DATA_START);
        guest.boot();
        assert_eq!(guest.back_up(), Read::Everything);
        guest
    }

    fn disk(&self) -> PathBuf {
        let ids = self.cluster.run_json(&["instance", "list", "-o", "disk.logical_ids", "web1.t"]);
        ids[0]["disk.logical_ids"][0][1].as_str().expect("a path").into()
    }

    /// Returns once the guest has counted its boot, which is its only write.
    fn wait_for_boot(&mut self) {
        self.is_running = true;
        self.n_boots += 1;
        let disk = File::open(self.disk()).expect("the disk");
        eventually("the guest has booted", || {
            let mut counter = [0];
            disk.read_exact_at(&mut counter, 512).expect("read");
            (counter == [self.n_boots]).then_some(())
        });
    }

    fn boot(&mut self) {
        self.cluster.run_line("instance startup web1.t");
        self.wait_for_boot();
    }

    fn stop(&mut self) {
        self.cluster.run_line("instance shutdown --timeout 0 web1.t");
        self.is_running = false;
    }

    fn crash(&mut self) {
        self.cluster.wait_for_qemu(self.node).kill().expect("our guest");
        self.stop();
    }

    fn restart_daemon(&mut self) {
        self.cluster.kill(self.node);
        self.cluster.start(self.node);
        self.cluster.wait_for_reports();
    }

    /// Runs an `instance` command that takes the guest to the other node.
    fn relocate(&mut self, command: &str) {
        self.node = 5 - self.node;
        self.cluster.run_line(&format!("instance {command} -f -n node{}.t web1.t", self.node));
    }

    fn move_live(&mut self) {
        self.relocate(if self.is_shared { "migrate" } else { "move --live" });
    }

    fn move_stopped(&mut self) {
        let command = if self.is_shared { "failover" } else { "move" };
        self.relocate(&format!("{command} --shutdown-timeout 0"));
        if self.is_running {
            self.wait_for_boot();
        }
    }

    /// Writes a few ranges of any alignment through QEMU, some of them zeros.
    fn write(&mut self) {
        for _ in 0..4 {
            let length = 512 * self.rng.u64(1..16);
            let offset = self.rng.u64(DATA_START / 512..=(DISK_BYTES - length) / 512) * 512;
            let content = match self.rng.u8(..) {
                0..64 => "-z".to_owned(),
                byte => format!("-P {byte}"),
            };
            self.monitors.running().disk_io(&format!("write -q {content} {offset} {length}"));
        }
        self.monitors.running().disk_io("flush");
    }

    fn write_from_outside(&mut self, offset: u64, length: u64) {
        let mut data = vec![0; length as usize];
        self.rng.fill(&mut data);
        let file = File::options().write(true).open(self.disk()).expect("the disk");
        file.write_all_at(&data, offset).and_then(|()| file.sync_all()).expect("written");
    }

    /// Makes a backup, and returns the job's log once it has restored to the content of the disk.
    fn back_up_and_compare(&self) -> String {
        let log = self.cluster.run_line("backup create web1.t");
        self.cluster.run_line("backup restore -t file -n node1.t --no-start --from web1.t copy.t");
        let restored = read_disk(&self.cluster, "copy.t");
        assert!(restored == std::fs::read(self.disk()).expect("the disk"), "{log}");
        self.cluster.run_line("instance remove -f copy.t");
        log
    }

    fn back_up(&self) -> Read {
        let log = self.back_up_and_compare();
        // A sample that differs would repair the backup, and hide a fault of the changed blocks.
        assert!(!log.contains("WARNING"), "{log}");
        let amount = log.split("read ").nth(1).and_then(|rest| rest.split(' ').next());
        let mib: f64 = amount.and_then(|mib| mib.parse().ok()).expect(&log);
        if mib < 8.0 { Read::Changes } else { Read::Everything }
    }

    /// Does something at random. Returns whether the changed blocks must survive it.
    fn act(&mut self) -> bool {
        let choice = self.rng.u8(..8);
        match (choice, self.is_running) {
            (0, _) => self.move_stopped(),
            (1, _) => self.restart_daemon(),
            (2 | 3, true) => self.move_live(),
            (4 | 5, true) => self.stop(),
            (6, true) => {
                self.crash();
                return false;
            }
            (_, true) => self.write(),
            (2, false) => {
                self.cluster.run_line("instance activate-disks web1.t");
                self.write_from_outside(DISK_BYTES / 3, 100);
                self.cluster.run_line("instance deactivate-disks web1.t");
                return false;
            }
            (_, false) => self.boot(),
        }
        true
    }
}

#[test]
#[ignore = "needs QEMU"]
fn the_changed_blocks_survive_each_way_to_stop_a_guest() {
    let mut guest = Guest::start("file", 1);
    guest.write();
    guest.stop();
    assert_eq!(guest.back_up(), Read::Changes);

    guest.boot();
    guest.write();
    guest.cluster.run_line("instance reboot -t full --shutdown-timeout 0 web1.t");
    guest.wait_for_boot();
    guest.write();
    guest.cluster.run_line("instance suspend web1.t");
    guest.cluster.run_line("instance startup web1.t");
    guest.write();
    // The guest powers itself off, and Gantry only notices it.
    let console = console::open(&guest.cluster, 1, "web1.t", "q");
    guest.cluster.wait_for_status("web1.t", "USER_down");
    drop(console);
    assert_eq!(guest.back_up(), Read::Changes);
}

#[test]
#[ignore = "needs QEMU"]
fn the_changed_blocks_follow_a_guest_to_other_nodes() {
    for template in ["file", "sharedfile"] {
        let mut guest = Guest::start(template, 2);
        for relocate in [Guest::move_live, Guest::move_stopped, Guest::move_live] {
            guest.write();
            relocate(&mut guest);
        }
        guest.write();
        assert_eq!(guest.back_up(), Read::Changes, "{template}");
    }
}

#[test]
#[ignore = "needs QEMU"]
fn what_a_guest_writes_while_it_moves_is_in_the_next_backup() {
    for template in ["file", "sharedfile"] {
        let mut guest = Guest::start(template, 3);
        guest.stop();
        let disk = File::options().write(true).open(guest.disk()).expect("the disk");
        disk.write_all_at(&vec![0; 4 << 20], 0).expect("written");
        disk.write_all_at(include_bytes!("../../hv/guest/slow_writer.img"), 0).expect("written");
        guest.back_up();
        guest.cluster.run_line("instance startup web1.t");
        console::wait_for_output(&console::open(&guest.cluster, 1, "web1.t", ""), "ACK");
        guest.move_live();
        guest.stop();
        assert_eq!(guest.back_up(), Read::Changes, "{template}");
    }
}

#[test]
#[ignore = "needs QEMU"]
fn any_other_writer_leads_to_a_full_read() {
    let mut guest = Guest::start("file", 4);
    guest.write();
    guest.crash();
    assert_eq!(guest.back_up(), Read::Everything, "a crash");

    guest.cluster.run_line("instance snapshot web1.t");
    assert_eq!(guest.back_up(), Read::Changes, "a snapshot writes nothing");
    for line in [
        "instance activate-disks web1.t",
        "instance revert-snapshot -f web1.t snap1",
        "backup restore-disks -f web1.t",
    ] {
        guest.cluster.run_line(line);
        guest.cluster.run_line("instance deactivate-disks web1.t");

        assert_eq!(guest.back_up(), Read::Everything, "{line}");
    }
    guest.write_from_outside(DATA_START, DISK_BYTES - DATA_START);
    assert_eq!(guest.back_up(), Read::Everything, "a file that was modified");
}

#[test]
#[ignore = "needs QEMU"]
fn a_start_without_the_master_leads_to_a_full_read() {
    let mut guest = Guest::start("sharedfile", 6);
    guest.stop();
    assert_eq!(guest.back_up(), Read::Changes);
    let local = |line: &str| guest.cluster.gantry_on(2, &line.split(' ').collect::<Vec<_>>());
    local("local start --force --yes-do-it web1.t").success();
    local("local stop --force --timeout 0 web1.t").success();
    eventually("the master has heard of it", || {
        guest.back_up_and_compare().contains("changed blocks were unknown").then_some(())
    });
}

#[test]
#[ignore = "needs QEMU"]
fn a_sample_reveals_a_writer_beside_the_running_guest() {
    let mut guest = Guest::start("file", 5);
    guest.write_from_outside(DATA_START, 4096);
    let log = guest.back_up_and_compare();
    assert!(log.contains("WARNING") && log.contains("other than its guest"), "{log}");
}

/// `SEED`, `ROUNDS` and `STEPS` select other and longer sequences.
#[test]
#[ignore = "needs QEMU"]
fn random_sequences_restore_to_the_same_bytes() {
    let first = number_from_env("SEED", 1);
    for seed in first..first + number_from_env("ROUNDS", 2) {
        println!("== sequence with seed {seed}");
        let mut guest = Guest::start(["file", "sharedfile"][seed as usize % 2], seed);
        let mut is_tracked = true;
        for _ in 0..number_from_env("STEPS", 12) {
            if guest.is_running {
                guest.write();
            }
            is_tracked &= guest.act();
            if guest.rng.u8(..3) == 0 {
                assert_eq!(guest.back_up() == Read::Changes, is_tracked);
                is_tracked = true;
            }
        }
        assert_eq!(guest.back_up() == Read::Changes, is_tracked);
    }
}
