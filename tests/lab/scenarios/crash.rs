//! Machines, daemons, QEMU and the replication link fail at random times during random operations,
//! while a guest on DRBD writes checked blocks. No acknowledged block may be lost, and the commands
//! of `docs/drbd.md` must repair everything.
//!
//! The variable `ROUNDS` is the number of crashes. `SEED` decides what happens, but not the timing.

#![expect(clippy::disallowed_methods, reason = "it drives real machines in real time")]

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::time::{Duration, Instant};

use fastrand::Rng;
use gantry_lab::{Machine, Shell, WriteLog, number_from_env, poll};
use tempfile::NamedTempFile;

use crate::drbd::{self, IN_SYNC_PATTERN, STATE_COMMAND};

const ADD: &str = "add -t drbd -n lab2:lab3 -s 8M --no-nics --image /srv/writer.img";
const GROW: &str = "grow-disk web1 0 4M";

/// The suffix keeps a truncated number from being read.
const FOLLOW_CONSOLE: &str =
    "while :; do gantry instance console web1 || true; echo ' was cut'; sleep 0.5; done";

/// The commands that leave the set of disks as it is.
const REPLICA_OPERATIONS: [&str; 8] = [
    "list web1",
    "migrate -f web1",
    "migrate -f web1",
    "migrate -f web1",
    "failover -f --shutdown-timeout 0 web1",
    "replace-disks -s web1",
    "replace-disks -p web1",
    GROW,
];

#[derive(Clone, Copy, Debug)]
enum Operation {
    OnReplicas(&'static str),
    ConvertToPlain,
    ConvertToDrbd,
    MoveLive,
    AddAnother,
}

/// What fails, with the number of its machine.
#[derive(Clone, Copy, Debug)]
enum Victim {
    Machine(usize),
    Daemon(usize),
    Qemu(usize),
    Link(usize),
}

fn choose_operation(rng: &mut Rng) -> Operation {
    let mut all = vec![
        Operation::ConvertToPlain,
        Operation::ConvertToDrbd,
        Operation::MoveLive,
        Operation::AddAnother,
    ];
    all.extend(REPLICA_OPERATIONS.map(Operation::OnReplicas));
    all[rng.usize(..all.len())]
}

fn choose_victim(rng: &mut Rng) -> Victim {
    let node = rng.usize(2..=3);
    let all = [
        Victim::Machine(node),
        Victim::Daemon(rng.usize(1..=3)),
        Victim::Qemu(node),
        Victim::Link(node),
    ];
    all[rng.usize(..all.len())]
}

fn peer(node: usize) -> usize {
    if node == 2 { 3 } else { 2 }
}

/// The master is lab1, and the replicas are on the other two.
struct Cluster {
    machines: [Machine; 3],
    console: BufReader<File>,
    partial_line: Vec<u8>,
    log: WriteLog,
}

impl Cluster {
    fn boot() -> Self {
        let machines = drbd::cluster();
        machines[0].run(&format!("gantry instance {ADD} -H kvm:disk_cache=writethrough web1"));
        let file = NamedTempFile::new().expect("a file");
        let follow = machines[0].command_line(FOLLOW_CONSOLE);
        Shell::host().run(&format!("setsid -f {follow} >{} 2>/dev/null", file.path().display()));
        let console = BufReader::new(file.into_file());
        Self { machines, console, partial_line: Vec::new(), log: WriteLog::default() }
    }

    fn master(&self) -> &Machine {
        &self.machines[0]
    }

    fn primary(&self) -> usize {
        if self.master().guest_field("pnode") == "lab2.example" { 2 } else { 3 }
    }

    fn read_log(&mut self) -> &WriteLog {
        while self.console.read_until(b'\n', &mut self.partial_line).expect("readable") > 0 {
            if self.partial_line.ends_with(b"\n") {
                self.log.record(&String::from_utf8_lossy(&self.partial_line));
                self.partial_line.clear();
            }
        }
        &self.log
    }

    /// Runs a command that may fail because of the crash.
    fn attempt(&self, command: &str) -> bool {
        let output = self.master().try_run(&format!("timeout 300 gantry {command}"));
        println!("{output}");
        output.succeeded()
    }

    fn start(&self, operation: Operation) {
        if matches!(operation, Operation::ConvertToDrbd | Operation::MoveLive) {
            self.master().run("gantry instance modify -t plain web1");
        }
        let other = peer(self.primary());
        let command = match operation {
            Operation::OnReplicas(command) => command.to_owned(),
            Operation::ConvertToPlain => "modify -t plain web1".to_owned(),
            Operation::ConvertToDrbd => format!("modify -t drbd -n lab{other} web1"),
            Operation::MoveLive => format!("move -f --live -n lab{other} web1"),
            Operation::AddAnother => format!("{ADD} --no-start web2"),
        };
        // The command holds the lock on its output until it ends.
        self.master().run(&format!(
            "exec >/tmp/output 2>&1; flock 1; timeout 300 gantry instance {command} &"
        ));
    }

    fn crash(&mut self, victim: Victim, fails_over: bool) {
        match victim {
            Victim::Machine(node) => self.cut_power(node, fails_over),
            Victim::Daemon(node) => {
                self.machines[node - 1].kill_daemon();
                self.machines[node - 1].start_daemon();
            }
            Victim::Qemu(node) => {
                self.machines[node - 1].run("pkill -9 -x qemu-system-x86 || [ $? = 1 ]");
            }
            // This is longer than DRBD needs to notice.
            Victim::Link(node) => {
                let route = format!("blackhole 198.51.100.{}", peer(node));
                self.machines[node - 1]
                    .run(&format!("ip route add {route}; sleep 20; ip route delete {route}"));
            }
        }
    }

    fn cut_power(&mut self, node: usize, fails_over: bool) {
        self.machines[node - 1].power_off();
        if fails_over {
            self.attempt(&format!("node modify -f --offline yes lab{node}"));
            if self.primary() == node {
                self.attempt("instance failover -f web1");
            }
        }
        self.machines[node - 1].power_on();
        self.machines[node - 1].start_daemon();
        if fails_over {
            self.attempt(&format!("node modify -f --offline no lab{node}"));
        }
    }

    /// Whether the guest writes to two current replicas within `timeout`.
    fn becomes_healthy(&mut self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        let target = self.read_log().last_acknowledged() + 16;
        let is_in_sync =
            |machine: &Machine| machine.try_run(STATE_COMMAND).matches(IN_SYNC_PATTERN);
        poll(
            || {
                self.read_log().last_acknowledged() > target
                    && self.machines[1..].iter().any(is_in_sync)
            },
            |is_healthy| *is_healthy || Instant::now() > deadline,
        )
    }

    /// Tries the repairs of the manual, the more drastic ones last.
    fn repair(&mut self) {
        for round in 1..=4 {
            if self.master().guest_field("disk_template") == "plain" {
                self.attempt("instance startup web1");
                self.attempt(&format!(
                    "instance modify -t drbd -n lab{} web1",
                    peer(self.primary())
                ));
            }
            if self.becomes_healthy(Duration::from_secs(10 * round)) {
                return;
            }
            if !self.attempt("instance startup web1") || round >= 2 {
                self.attempt("instance migrate -f --cleanup web1");
            }
            if !self.attempt("instance activate-disks --wait-for-sync web1") {
                self.attempt("instance replace-disks --auto web1");
            }
            if round >= 3 {
                let primary = self.primary();
                self.attempt(&format!("instance resolve-split-brain -f --keep lab{primary} web1"));
            }
        }
        panic!("no repair has helped: {}", self.master().try_run("gantry instance info web1"));
    }

    /// Migrations and conversions are refused until an interrupted growth is repeated.
    fn finish_growth(&self) {
        let size = self.master().guest_field("disk.size/0");
        self.master().run(&format!("gantry instance grow-disk --absolute web1 0 {size}"));
    }
}

#[test]
#[ignore = "needs the lab"]
fn no_acknowledged_block_is_lost() {
    let mut rng = Rng::with_seed(number_from_env("SEED", 1));
    let mut cluster = Cluster::boot();
    for round in 1..=number_from_env("ROUNDS", 100) {
        let operation = choose_operation(&mut rng);
        let victim = choose_victim(&mut rng);
        // An offline node would keep the volumes that a job cannot remove.
        let fails_over = rng.bool() && matches!(operation, Operation::OnReplicas(_));
        println!("== {round}: {victim:?} fails during {operation:?}");

        cluster.start(operation);
        Shell::host().run(&format!("sleep {:.1}", rng.f64() * 12.0));
        cluster.crash(victim, fails_over);
        println!("{}", cluster.master().run("flock /tmp/output cat /tmp/output").text());
        if matches!(operation, Operation::AddAnother) {
            cluster.attempt("instance remove -f web2");
        }
        cluster.repair();
        if matches!(operation, Operation::OnReplicas(GROW)) {
            cluster.finish_growth();
        }
    }

    let n_boots = cluster.read_log().n_boots();
    cluster.master().run("gantry instance reboot -t soft web1");
    let has_booted = poll(|| cluster.read_log().n_boots() > n_boots, |has_booted| *has_booted);
    assert!(has_booted, "the guest has not checked its blocks");
    println!("{} blocks were acknowledged", cluster.log.last_acknowledged());
    drbd::remove_and_check(&cluster.machines.each_ref());
}
