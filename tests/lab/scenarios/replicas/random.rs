//! Injects random faults and then follows Gantry's repair advice. `ROUNDS` and `SEED` vary the run.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use gantry_lab::{Output, number_from_env};

use super::pair::{HEALTH_COMMAND, ReplicaPair, peer};
use super::{FAILOVER, FORCED_FAILOVER};

/// Maximum number of repair attempts in one round.
const REPAIRS_MAX: u32 = 12;

struct Round<'a> {
    pair: &'a mut ReplicaPair,
    rng: Rng,
    primary: usize,
    powered_off: BTreeSet<usize>,
    offline: Option<usize>,
    /// The blocks acknowledged since the first fault, each with the node that wrote it.
    written: BTreeMap<u32, usize>,
}

#[test]
#[ignore = "needs the lab"]
fn no_acknowledged_write_is_lost_without_consent() {
    let mut pair = ReplicaPair::new();
    let mut expected = BTreeSet::new();
    let first = number_from_env("SEED", 1);
    for seed in first..first + number_from_env("ROUNDS", 50) {
        println!("== round with seed {seed}");
        let mut rng = Rng::with_seed(seed);
        pair.set_fencing(rng.bool());
        let primary = pair.primary();
        expected.insert(pair.write(primary).expect("all is well"));

        let mut round = Round {
            pair: &mut pair,
            rng,
            primary,
            powered_off: BTreeSet::new(),
            offline: None,
            written: BTreeMap::new(),
        };
        for _ in 0..round.rng.u8(1..=3) {
            round.inject_fault();
            round.write();
        }
        round.fail_over();
        round.end_outage();
        round.repair();
        expected.extend(round.written.keys());

        for node in [2, 3] {
            let lost = &expected - &pair.read_blocks(node);
            assert!(lost.is_empty(), "lab{node} lacks the blocks {lost:?}");
        }
    }
    println!("both replicas have all {} blocks", expected.len());
}

/// Returns the commands that `text` quotes in backticks.
fn quoted_commands(text: &str) -> impl Iterator<Item = String> {
    text.split('`').skip(1).step_by(2).map(|command| command.replace("gnt-", "gantry "))
}

impl Round<'_> {
    fn try_run_on(&self, node: usize, command: &str) -> Output {
        let output = self.pair.node(node).try_run(command);
        println!("{output}");
        output
    }

    fn write(&mut self) {
        if !self.powered_off.contains(&self.primary)
            && let Some(block) = self.pair.write(self.primary)
        {
            self.written.insert(block, self.primary);
        }
    }

    fn inject_fault(&mut self) {
        let node = if self.rng.u8(..5) < 3 { self.primary } else { peer(self.primary) };
        if self.powered_off.contains(&node) {
            return;
        }
        match self.rng.u8(..5) {
            0 => self.pair.cut_replication(node),
            1 => self.pair.isolate(node),
            2 => self.pair.kill_device(node),
            _ => {
                self.pair.power_off(node);
                self.powered_off.insert(node);
            }
        }
    }

    /// Keeps only the writes of `node`: the operator has accepted the loss of the peer's writes in
    /// this round.
    fn keep_only(&mut self, node: usize) {
        println!("the operator gives up the writes of lab{}", peer(node));
        self.written.retain(|_, writer| *writer == node);
    }

    fn fail_over(&mut self) {
        let target = peer(self.primary);
        if !self.powered_off.contains(&self.primary) {
            return;
        }
        self.bring_back(target);
        self.pair.set_offline(self.primary, true);
        self.offline = Some(self.primary);
        let unforced = self.try_run_on(1, FAILOVER);
        assert!(!unforced.matches("in use on its other node"), "that node has no power");
        if !unforced.succeeded() && unforced.matches("--ignore-consistency") && self.rng.bool() {
            let forced = self.try_run_on(1, FORCED_FAILOVER);
            if forced.succeeded() {
                forced.assert_matches("loses");
                self.keep_only(target);
            }
        }
        self.primary = self.pair.primary();
        self.write();
    }

    fn bring_back(&mut self, node: usize) {
        if self.powered_off.remove(&node) {
            self.pair.power_on(node);
        }
        self.pair.reconnect(node);
        if self.offline.take_if(|offline| *offline == node).is_some() {
            self.pair.set_offline(node, false);
        }
        self.pair.wait_for_node(node);
    }

    fn end_outage(&mut self) {
        self.bring_back(2);
        self.bring_back(3);
        // Simulate an impatient operator. Gantry must refuse the command if it would lose a write.
        match self.rng.u8(..8) {
            0 => drop(self.try_run_on(1, "gantry instance replace-disks --on-secondary web1")),
            1 => drop(self.try_run_on(1, "gantry instance replace-disks --on-primary web1")),
            _ => {}
        }
    }

    fn repair(&mut self) {
        for _ in 0..REPAIRS_MAX {
            let list = "gantry instance list --no-headers -o status,disk_health,disk.problems web1";
            let listed = self.try_run_on(1, list);
            match listed.text().split_whitespace().nth(1).unwrap_or_default() {
                "ok" if !listed.matches("^running") => {
                    drop(self.try_run_on(1, "gantry instance startup web1"));
                }
                "ok" if self.is_replicated() => return self.remove_orphan_volumes(),
                // The watcher would do this a little later.
                "ok" | "disconnected" | "syncing" => {
                    self.try_run_on(1, "gantry instance activate-disks --wait-for-sync web1");
                }
                _ => self.follow_advice(listed.text()),
            }
        }
        panic!("the advice has not repaired the disk: {}", self.pair.master().run(HEALTH_COMMAND));
    }

    /// DRBD only notices a dead device when it writes.
    fn is_replicated(&mut self) -> bool {
        self.write();
        self.pair
            .node(self.primary)
            .run(crate::drbd::STATE_COMMAND)
            .matches(crate::drbd::IN_SYNC_PATTERN)
    }

    /// Forces a failover. Every write is still expected unless Gantry warns of data loss.
    fn force_failover(&mut self) {
        let forced = self.try_run_on(1, FORCED_FAILOVER);
        self.primary = self.pair.primary();
        if forced.succeeded() && forced.matches("loses") {
            self.keep_only(self.primary);
        }
    }

    fn follow_advice(&mut self, advice: &str) {
        if advice.contains("bring the device back") {
            for node in [2, 3] {
                if self.pair.node(node).run("dmsetup table").matches(" error") {
                    self.pair.power_off(node);
                    self.pair.power_on(node);
                }
            }
        }
        for command in quoted_commands(advice) {
            if !command.contains("resolve-split-brain") {
                let output = self.try_run_on(1, &command);
                if !output.succeeded()
                    && output.matches("`gnt-instance failover --ignore-consistency")
                {
                    self.force_failover();
                }
                continue;
            }
            let kept = self.rng.usize(2..=3);
            if kept != self.primary {
                self.try_run_on(1, "gantry instance shutdown web1");
            }
            if self
                .try_run_on(1, &command.replace("NODE", &format!("lab{kept} -f")))
                .matches("Discarding")
            {
                self.keep_only(kept);
            }
        }
    }

    /// Deletes the volumes that `verify` reports as orphans.
    fn remove_orphan_volumes(&self) {
        let report = self.pair.master().try_run("gantry cluster verify --live --error-codes");
        for line in report.text().lines().filter(|line| line.contains(":ENODEORPHANLV:")) {
            let node = if line.contains(":lab2") { 2 } else { 3 };
            for command in quoted_commands(line).filter(|command| command.starts_with("lvremove")) {
                self.try_run_on(node, &format!("{command} -y"));
            }
        }
    }
}
