//! Tests that an asynchronous replica always holds one moment of its disks, and that only changes
//! travel. `cargo xtask lab site_storage::async_replicas` uses LVM and ZFS, and cuts the power.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use gantry_lab::number_from_env;

use crate::backup::{read_disk, run};
use crate::fixture::{Cluster, LaunchOptions, Monitors, eventually, require_qemu};
use crate::repository::add_repository;

const DISK_BYTES: u64 = 16 << 20;
/// The tiny guest has its code and its counter of boots below this.
const DATA_START: u64 = 1 << 20;
const FORCED_FAILOVER: &str = "instance failover -f --ignore-consistency web1.t";

/// A running guest with a full disk on one of the nodes 2 and 3, and a replica on the other.
struct Guest {
    cluster: Cluster,
    monitors: Monitors,
    rng: fastrand::Rng,
    node: usize,
}

/// The amounts that a round reports, in MiB.
#[derive(Debug)]
struct Round {
    compared: f64,
    sent: f64,
}

impl Round {
    fn parse(log: &str) -> Self {
        let amount = |word: &str| {
            let number = log.split(word).nth(1).and_then(|rest| rest.split(' ').next());
            number.and_then(|number| number.parse().ok()).expect(log)
        };
        Self { compared: amount("Compared "), sent: amount("sent ") }
    }

    #[track_caller]
    fn assert_small(&self) {
        assert!(self.compared < 4.0 && self.sent < 0.5, "{self:?}");
    }
}

impl Guest {
    fn start(seed: u64) -> Self {
        require_qemu();
        let cluster = Cluster::with_nodes(3);
        let monitors = Monitors::listen(&cluster);
        let image = cluster.write_guest_image();
        let add = "instance add -t file -n node2.t --no-nics --no-start -s 16M -B memory=32";
        cluster.run_line(&format!("{add} --image {image} web1.t"));
        cluster.gantry(&["instance", "modify", "-H", &monitors.parameter(), "web1.t"]).success();
        let mut guest = Self { cluster, monitors, rng: fastrand::Rng::with_seed(seed), node: 2 };
        let mut data = vec![0; (DISK_BYTES - DATA_START) as usize];
        guest.rng.fill(&mut data);
        let file = File::options().write(true).open(guest.disk()).expect("the disk");
        file.write_all_at(&data, DATA_START).expect("written");
        guest.run_and_boot("instance startup web1.t");
        guest.cluster.run_line("instance modify --replicate-to node3.t --every 1d web1.t");
        eventually("the first round has ended", || guest.recovery_point());
        guest.cluster.wait_until_unlocked();
        guest
    }

    fn field(&self, name: &str) -> serde_json::Value {
        self.cluster.run_json(&["instance", "list", "-o", name, "web1.t"])[0][name].clone()
    }

    fn recovery_point(&self) -> Option<serde_json::Value> {
        Some(self.field("replica_time")).filter(|time| !time.is_null())
    }

    fn disk(&self) -> PathBuf {
        self.field("disk.logical_ids")[0][1].as_str().expect("a path").into()
    }

    fn content(&self) -> Vec<u8> {
        std::fs::read(self.disk()).expect("the disk")
    }

    /// Runs a command that starts the guest, and waits until it has counted its boot.
    fn run_and_boot(&self, line: &str) -> String {
        let n_boots = self.content()[512];
        let log = self.cluster.run_line(line);
        eventually("the guest has booted", || (self.content()[512] > n_boots).then_some(()));
        log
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

    /// Runs a round, and checks that another file then equals the disk.
    #[track_caller]
    fn replicate(&self) -> Round {
        let log = self.cluster.run_line("instance replicate web1.t");
        let (disk, content) = (self.disk(), self.content());
        let mut others = self.cluster.list_disk_files().into_iter().filter(|file| *file != disk);
        assert!(others.any(|file| std::fs::read(file).is_ok_and(|copy| copy == content)), "{log}");
        Round::parse(&log)
    }

    /// Takes the guest to its replica, and checks that nothing is lost.
    #[track_caller]
    fn switch(&mut self, is_live: bool) -> String {
        let before = self.content();
        let log = if is_live {
            self.cluster.run_line("instance migrate -f web1.t")
        } else {
            self.run_and_boot("instance failover -f --shutdown-timeout 0 web1.t")
        };
        assert_eq!(self.field("replica_node"), format!("node{}.t", self.node));
        self.node = 5 - self.node;
        assert_eq!(self.field("pnode"), format!("node{}.t", self.node));
        self.assert_data(&before);
        log
    }

    #[track_caller]
    fn assert_data(&self, expected: &[u8]) {
        let start = DATA_START as usize;
        assert!(self.content()[start..] == expected[start..], "the disk has other data");
    }

    fn restart_daemon(&mut self, node: usize, launch: &LaunchOptions) {
        self.cluster.kill(node);
        self.cluster.start_with(node, launch);
        self.cluster.wait_for_reports();
    }

    fn lose_primary(&mut self) {
        let qemu = self.cluster.wait_for_qemu(self.node);
        self.cluster.kill(self.node);
        qemu.kill().expect("our guest");
        self.mark_primary_offline();
    }

    fn mark_primary_offline(&self) {
        self.cluster.run_line(&format!("node modify -f --offline yes node{}.t", self.node));
    }
}

#[test]
#[ignore = "needs QEMU"]
fn a_round_sends_only_what_has_changed_even_after_restarts() {
    let mut guest = Guest::start(1);
    guest.write();
    guest.replicate().assert_small();

    guest.write();
    for node in [2, 3] {
        guest.restart_daemon(node, &LaunchOptions::default());
    }
    guest.run_and_boot("instance reboot -t full --shutdown-timeout 0 web1.t");
    guest.write();
    guest.replicate().assert_small();
}

#[test]
#[ignore = "needs QEMU"]
fn after_a_crash_a_round_compares_everything_and_still_sends_little() {
    let mut guest = Guest::start(2);
    guest.write();
    guest.cluster.wait_for_qemu(2).kill().expect("our guest");
    guest.cluster.run_line("instance shutdown --timeout 0 web1.t");
    let round = guest.replicate();
    assert!(round.compared > 15.9 && round.sent < 0.5, "{round:?}");
}

#[test]
#[ignore = "needs QEMU"]
fn a_move_to_the_replica_sends_the_difference_and_turns_the_direction() {
    let mut guest = Guest::start(3);
    for is_live in [true, true, false, true, false] {
        guest.write();
        Round::parse(&guest.switch(is_live)).assert_small();
        guest.write();
        guest.replicate().assert_small();
    }
    assert_eq!(guest.cluster.list_disk_files().len(), 2);
}

#[test]
#[ignore = "needs QEMU"]
fn a_failover_from_a_dead_node_states_its_loss_and_keeps_the_old_disks() {
    let mut guest = Guest::start(4);
    let replicated = guest.content();
    guest.write();
    let (old_disk, latest) = (guest.disk(), guest.content());
    guest.lose_primary();

    let refusal = run(&guest.cluster, "instance failover -f web1.t");
    assert!(refusal.failure(1).contains("seconds of writes"), "{refusal}");
    guest.cluster.run_line(FORCED_FAILOVER);
    guest.assert_data(&replicated);

    guest.cluster.start(2);
    guest.cluster.run_line("node modify -f --offline no node2.t");
    guest.cluster.wait_for_reports();
    guest.cluster.run_line("instance replicate web1.t");
    assert!(std::fs::read(&old_disk).is_ok_and(|content| content == latest));
    guest.cluster.run_line("instance drop-old-disks -f web1.t");
    assert!(!old_disk.exists());
    assert_eq!(guest.cluster.list_disk_files().len(), 2);
}

#[test]
#[ignore = "needs QEMU"]
fn a_round_that_the_primary_does_not_survive_leaves_the_previous_moment() {
    let mut guest = Guest::start(5);
    let replicated = guest.content();
    guest.write();
    // All changes have arrived by then, but the master has not heard of it.
    guest.restart_daemon(2, &LaunchOptions::crash_at("instance.replica", "after-effect"));
    let qemu = guest.cluster.wait_for_qemu(2);
    let _round = guest.cluster.spawn(1, &["instance", "replicate", "web1.t"]);
    guest.cluster.wait_for_exit(2);
    qemu.kill().expect("our guest");
    guest.mark_primary_offline();
    guest.cluster.run_line(FORCED_FAILOVER);
    guest.assert_data(&replicated);
}

#[test]
#[ignore = "needs QEMU"]
fn a_round_survives_a_crash_of_the_replica_at_each_failpoint() {
    let mut guest = Guest::start(6);
    for failpoint in ["after-intent", "after-effect", "after-record"] {
        guest.write();
        guest.restart_daemon(3, &LaunchOptions::crash_at("instance.replica", failpoint));
        let round = guest.cluster.spawn(1, &["instance", "replicate", "web1.t"]);
        guest.cluster.wait_for_exit(3);
        guest.cluster.start(3);
        round.wait();
        guest.cluster.wait_for_reports();
        guest.replicate().assert_small();
    }
}

#[test]
#[ignore = "needs QEMU"]
fn a_migration_that_the_primary_does_not_survive_leaves_one_moment() {
    let mut guest = Guest::start(7);
    guest.write();
    let replicated = guest.content();
    guest.restart_daemon(2, &LaunchOptions::crash_at("instance.migrate", "after-intent"));
    let qemu = guest.cluster.wait_for_qemu(2);
    let _migration = guest.cluster.spawn(1, &["instance", "migrate", "-f", "web1.t"]);
    guest.cluster.wait_for_exit(2);
    // The mirror may pass these on, but nothing says in which order.
    guest.write();
    qemu.kill().expect("our guest");
    guest.mark_primary_offline();
    guest.cluster.run_line(FORCED_FAILOVER);
    guest.assert_data(&replicated);
}

#[test]
#[ignore = "needs QEMU"]
fn a_forced_failover_loses_nothing_to_a_fault_of_the_replica() {
    let mut guest = Guest::start(10);
    guest.write();
    let latest = guest.content();
    guest.restart_daemon(3, &LaunchOptions::crash_at("instance.replica", "after-record"));
    let line = format!("{FORCED_FAILOVER} --shutdown-timeout 0");
    let failover = guest.cluster.spawn(1, &Vec::from_iter(line.split(' ')));
    guest.cluster.wait_for_exit(3);
    guest.cluster.start(3);
    failover.wait();
    guest.assert_data(&latest);
}

#[test]
#[ignore = "needs QEMU"]
fn rounds_and_backups_do_not_lose_each_others_changes() {
    let mut guest = Guest::start(8);
    add_repository(&guest.cluster, "main", &guest.cluster.dir.join("main"));
    guest.cluster.run_line("backup create web1.t");
    for is_live in [true, false] {
        guest.write();
        guest.replicate().assert_small();
        guest.write();
        guest.switch(is_live);
        let log = guest.cluster.run_line("backup create web1.t");
        assert!(!log.contains("WARNING") && !log.contains("unknown"), "{log}");
        let restore = "backup restore -t file -n node1.t --no-start --from web1.t copy.t";
        guest.cluster.run_line(restore);
        assert!(read_disk(&guest.cluster, "copy.t") == guest.content());
        guest.cluster.run_line("instance remove -f copy.t");
    }
}

#[test]
#[ignore = "needs QEMU"]
fn the_replica_follows_reverts_growth_and_new_disks() {
    let mut guest = Guest::start(9);
    guest.cluster.run_line("instance snapshot web1.t one");
    let snapshot = guest.content();
    guest.write();
    guest.replicate();
    guest.switch(true);
    guest.write();
    guest.replicate();
    guest.cluster.run_line("instance shutdown --timeout 0 web1.t");
    guest.cluster.run_line("instance revert-snapshot -f web1.t one");
    guest.assert_data(&snapshot);
    guest.replicate();

    guest.cluster.run_line("instance remove-snapshot -f web1.t one");
    guest.cluster.run_line("instance grow-disk web1.t 0 4M");
    guest.cluster.run_line("instance modify --disk add:size=2M web1.t");
    guest.run_and_boot("instance startup web1.t");
    guest.switch(true);
    assert_eq!(guest.cluster.list_disk_files().len(), 4);
    guest.cluster.run_line("instance remove -f --shutdown-timeout 0 web1.t");
    guest.cluster.assert_nothing_left();
}

/// `SEED`, `ROUNDS` and `STEPS` select other and longer sequences.
#[test]
#[ignore = "needs QEMU"]
fn random_sequences_keep_the_replica_equal() {
    let first = number_from_env("SEED", 1);
    for seed in first..first + number_from_env("ROUNDS", 1) {
        println!("== sequence with seed {seed}");
        let mut guest = Guest::start(seed);
        for _ in 0..number_from_env("STEPS", 12) {
            guest.write();
            match guest.rng.u8(..7) {
                0 | 1 => drop(guest.switch(true)),
                2 => drop(guest.switch(false)),
                3 => guest.restart_daemon(guest.node, &LaunchOptions::default()),
                4 => guest.restart_daemon(5 - guest.node, &LaunchOptions::default()),
                _ => guest.replicate().assert_small(),
            }
        }
        guest.replicate().assert_small();
    }
}

#[test]
fn rounds_run_by_themselves_and_stop_when_the_replica_is_removed() {
    let cluster = Cluster::with_nodes(2);
    let add = "instance add -t file -s 4M --no-install --no-nics -H fake -n node1.t -o noop";
    cluster.run_line(&format!("{add} web1.t"));
    cluster.run_line("instance modify --replicate-to node2.t web1.t");
    eventually("the replica exists", || (cluster.list_disk_files().len() == 2).then_some(()));
    cluster.run_line("instance modify -f --replicate-to none web1.t");
    assert_eq!(cluster.list_disk_files().len(), 1);
}
