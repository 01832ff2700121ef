//! Injects random faults into a simulated cluster and ends them again.
//!
//! Faults are drawn one at a time, and each schedules its own end, so many can overlap. A daemon
//! that stops is restarted after a delay, as a service manager would do. Disks keep what they have
//! flushed; a machine that loses its log (`gnt-node add --readd`) is not simulated here.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gantry_engine::state::NEXT_LEVELS;
use gantry_hv::fake::FakeEffect;
use gantry_link::sim::SimRng;
use gantry_model::ids::DiskUuid;
use gantry_node::{CrashAt, CrashSpec};
use gantry_sim::fake_backend_name;
use gantry_storage::fake::{FakeLink, FakeStoreEffect};
use gantry_store::Store;
use gantry_wire::ErrorChain;
use tokio::time::Instant;

use super::config::RunConfig;
use crate::{CrashPlan, MachineNumber, SimClient, SimCluster, ops, simulate_guest_writes};

/// Shortest and longest duration of a fault.
const FAULT_DURATION: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(25)];
/// Shortest and longest flush of a slow disk. Flushes that outlast an election find the most bugs.
const SLOW_FLUSH: [Duration; 2] = [Duration::from_millis(2), Duration::from_millis(700)];
/// Maximum free space, in bytes, that is left on a disk that is about to fill up.
const FREE_BYTES_MAX: usize = 400_000;
/// Largest jump of a wall clock, in either direction.
const CLOCK_JUMP_MAX: Duration = Duration::from_secs(2 * 3600);
/// A planned crash happens within this many crash points (flushes or effects).
const CRASH_POINTS_MAX: usize = 60;
/// Maximum time for which a new master's messages are delayed. A connection does not survive much
/// longer without a reply.
const MESSAGE_DELAY_MAX: Duration = Duration::from_millis(1_900);
/// Shortest and longest delay before a daemon that has stopped is restarted.
const RESTART_DELAY: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(5)];
/// How long a start may take. A lone voter's log only opens once all of it is applied, and the disk
/// may be slow.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// How many of a thousand faults target the leader, in addition to those that hit it by chance.
const LEADER_FAULTS_PER_MILLE: u16 = 250;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// A daemon crashes, and unflushed writes are lost.
    Crash,
    /// A machine loses power, which also kills its guests.
    PowerLoss,
    /// A power loss in which a random subset of the unflushed sectors survives.
    TornDisks,
    /// All machines lose power at once.
    ClusterPowerLoss,
    /// A daemon is suspended, and later resumes without noticing.
    Pause,
    /// Two machines cannot reach each other.
    Partition,
    /// A machine's outgoing or incoming packets are dropped, for one peer or for all.
    OneWayPartition,
    /// A machine is cut off from all others.
    Isolation,
    /// The cluster is split into two groups that cannot reach each other.
    Split,
    /// The replicas of the disks on a machine cannot reach their peers, while guests write.
    ReplicationCut,
    /// Flushes of a Raft log are slow.
    SlowDisk,
    /// The disk that holds a Raft log fills up.
    FullDisk,
    /// A wall clock jumps.
    ClockJump,
    /// A node agent crashes during a node call.
    AgentCrash,
    /// A machine loses power during a node call.
    PowerLossInCall,
    /// A machine crashes around one of its next flushes.
    CrashAtFlush,
    /// An operation of the fake hypervisor or the fake storage fails.
    EffectFailure,
    /// The administrator requests a master failover.
    MasterFailover,
    /// The administrator changes the size of the candidate pool.
    PoolResize,
    /// A machine is upgraded to the next version. Only some runs enable this.
    Upgrade,
}

impl FaultKind {
    /// Every kind of fault.
    pub const ALL: [Self; 20] = [
        Self::Crash,
        Self::PowerLoss,
        Self::TornDisks,
        Self::ClusterPowerLoss,
        Self::Pause,
        Self::Partition,
        Self::OneWayPartition,
        Self::Isolation,
        Self::Split,
        Self::ReplicationCut,
        Self::SlowDisk,
        Self::FullDisk,
        Self::ClockJump,
        Self::AgentCrash,
        Self::PowerLossInCall,
        Self::CrashAtFlush,
        Self::EffectFailure,
        Self::MasterFailover,
        Self::PoolResize,
        Self::Upgrade,
    ];

    /// The name that reports and traces show.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Crash => "crash",
            Self::PowerLoss => "power loss",
            Self::TornDisks => "torn disks",
            Self::ClusterPowerLoss => "power loss of all",
            Self::Pause => "pause",
            Self::Partition => "partition",
            Self::OneWayPartition => "one-way partition",
            Self::Isolation => "isolation",
            Self::Split => "split",
            Self::ReplicationCut => "cut replication",
            Self::SlowDisk => "slow disk",
            Self::FullDisk => "full disk",
            Self::ClockJump => "clock jump",
            Self::AgentCrash => "crash in a call",
            Self::PowerLossInCall => "power loss in a call",
            Self::CrashAtFlush => "crash at a flush",
            Self::EffectFailure => "failing effect",
            Self::MasterFailover => "hand-over",
            Self::PoolResize => "another pool",
            Self::Upgrade => "upgrade",
        }
    }
}

/// A scheduled action that ends a fault.
#[derive(Clone, Copy, Debug)]
enum FaultEnd {
    Start(MachineNumber),
    Resume(MachineNumber),
    Heal(MachineNumber, MachineNumber),
    Rejoin(MachineNumber),
    NoticeCut(DiskUuid),
    Reconnect(DiskUuid),
    FastDisk(MachineNumber),
    FreeSpace(MachineNumber),
}

/// Injects and ends the faults of one run.
pub(super) struct FaultInjector {
    pub(super) cluster: SimCluster,
    rng: SimRng,
    machines: Vec<MachineNumber>,
    scheduled: Vec<(Instant, FaultEnd)>,
    paused: BTreeSet<MachineNumber>,
    /// The machines whose next crash is a power loss, which also kills their guests.
    pending_power_losses: BTreeSet<MachineNumber>,
    /// The disks whose replicas cannot reach each other.
    disconnected_disks: BTreeSet<DiskUuid>,
    /// Whether this run does a rolling upgrade.
    upgrades: bool,
    /// The node calls in which an agent may crash.
    node_calls: &'static [&'static str],
    /// The effects of the fake hypervisor that may fail.
    guest_effects: &'static [FakeEffect],
    /// The client that requests master failovers and pool changes.
    administrator: SimClient,
    pub(super) counts: BTreeMap<FaultKind, u64>,
    pub(super) violations: Vec<String>,
}

impl FaultInjector {
    pub(super) fn new(cluster: SimCluster, rng: SimRng, config: &RunConfig) -> Self {
        let administrator = cluster.client();
        Self {
            cluster,
            rng,
            machines: (1..=config.n_nodes).map(MachineNumber).collect(),
            scheduled: Vec::new(),
            paused: BTreeSet::new(),
            pending_power_losses: BTreeSet::new(),
            disconnected_disks: BTreeSet::new(),
            upgrades: config.upgrades,
            node_calls: if config.has_shared_storage { &SHARED_STORAGE_CALLS } else { &NODE_CALLS },
            guest_effects: if config.has_shared_storage {
                &SHARED_STORAGE_EFFECTS
            } else {
                &GUEST_EFFECTS
            },
            administrator,
            counts: BTreeMap::new(),
            violations: Vec::new(),
        }
    }

    /// Injects one random fault, unless the chosen machine is down or paused.
    pub(super) async fn inject_fault(&mut self) {
        let (Some(kind), Some(victim)) = (self.rng.choose(&FaultKind::ALL), self.pick_victim())
        else {
            return;
        };
        let is_running = !self.cluster.is_down(victim) && !self.paused.contains(&victim);
        if !is_running || (kind == FaultKind::Upgrade && !self.upgrades) {
            return;
        }
        *self.counts.entry(kind).or_default() += 1;
        tracing::info!(fault = kind.name(), machine = victim.0, "fault");
        match kind {
            FaultKind::Crash => {
                self.cluster.crash(victim);
                self.schedule_end(FaultEnd::Start(victim));
            }
            FaultKind::PowerLoss => self.cut_power(victim, None).await,
            FaultKind::TornDisks => {
                let seed = self.rng.next();
                self.cut_power(victim, Some(seed)).await;
            }
            FaultKind::ClusterPowerLoss => self.cut_all_power().await,
            FaultKind::Pause => {
                self.cluster.pause(victim);
                self.paused.insert(victim);
                self.schedule_end(FaultEnd::Resume(victim));
            }
            FaultKind::Partition => {
                if let Some(other) =
                    self.rng.choose(&self.machines).filter(|machine| *machine != victim)
                {
                    self.partition(victim, other);
                }
            }
            FaultKind::OneWayPartition => self.partition_one_way(victim),
            FaultKind::Isolation => {
                self.cluster.isolate(victim);
                self.schedule_end(FaultEnd::Rejoin(victim));
            }
            FaultKind::Split => self.split(),
            FaultKind::ReplicationCut => self.cut_replication(victim).await,
            FaultKind::SlowDisk => {
                let [fast, slow] = SLOW_FLUSH;
                self.cluster.set_flush_duration(victim, self.rng.between(fast, slow));
                self.schedule_end(FaultEnd::FastDisk(victim));
            }
            FaultKind::FullDisk => {
                let bytes = u64::try_from(self.rng.below(FREE_BYTES_MAX)).unwrap_or_default();
                self.cluster.fill_log_disk(victim, Some(bytes));
                self.schedule_end(FaultEnd::FreeSpace(victim));
            }
            FaultKind::ClockJump => self.jump_clock(victim),
            FaultKind::AgentCrash => self.crash_in_call(victim),
            FaultKind::PowerLossInCall => {
                self.crash_in_call(victim);
                self.pending_power_losses.insert(victim);
            }
            FaultKind::CrashAtFlush => {
                let at = Some(self.rng.below(CRASH_POINTS_MAX));
                self.cluster.arm(CrashPlan { victim, at, victim_runs_effects: false });
            }
            FaultKind::EffectFailure => self.fail_effect(),
            FaultKind::Upgrade => {
                self.cluster.install_version(victim, NEXT_LEVELS);
                self.cluster.crash(victim);
                self.schedule_end(FaultEnd::Start(victim));
            }
            FaultKind::MasterFailover => self.fail_over_master(victim),
            FaultKind::PoolResize => self.change_pool(),
        }
    }

    /// Picks a machine, favoring the leader: most safety rules concern the work that a leader has
    /// in flight when another one takes over.
    fn pick_victim(&mut self) -> Option<MachineNumber> {
        let random = self.rng.choose(&self.machines);
        if self.rng.chance(LEADER_FAULTS_PER_MILLE) {
            self.cluster.leader().or(random)
        } else {
            random
        }
    }

    /// Schedules the end of a fault after a random duration.
    fn schedule_end(&mut self, end: FaultEnd) {
        let [shortest, longest] = FAULT_DURATION;
        let duration = self.rng.between(shortest, longest);
        // Most faults are short.
        let duration = if self.rng.chance(600) { duration / 8 } else { duration };
        self.scheduled.push((Instant::now() + duration, end));
    }

    async fn cut_power(&mut self, machine: MachineNumber, tear_seed: Option<u64>) {
        self.paused.remove(&machine);
        self.cluster.rejoin(machine);
        self.cluster.lose_power(machine, tear_seed).await;
        self.schedule_end(FaultEnd::Start(machine));
    }

    async fn cut_all_power(&mut self) {
        for machine in self.machines.clone() {
            self.cut_power(machine, None).await;
        }
    }

    /// Requests a master failover, which is refused if `to` is not a healthy candidate. Sometimes a
    /// second failover follows at once, and the first new master's messages to the nodes without a
    /// log only arrive after it has been replaced.
    fn fail_over_master(&mut self, to: MachineNumber) {
        let client = self.administrator.clone();
        let new_master = self.cluster.node(to);
        let mut next = None;
        if self.rng.chance(500) {
            next = self.rng.choose(&self.machines).map(|next| self.cluster.node(next));
            for other in self.machines.clone() {
                if other != to && self.cluster.store_of(other).is_none() {
                    self.cluster.partition_one_way(to, other);
                    let delay = self.rng.between(MESSAGE_DELAY_MAX / 2, MESSAGE_DELAY_MAX);
                    self.scheduled.push((Instant::now() + delay, FaultEnd::Heal(to, other)));
                }
            }
        }
        tokio::task::spawn_local(async move {
            drop(client.fail_over_master(new_master).await);
            if let Some(next) = next {
                drop(client.fail_over_master(next).await);
            }
        });
    }

    /// Resizes the candidate pool, so that roles change at the same time as leaders.
    fn change_pool(&mut self) {
        let size = 1 + u32::try_from(self.rng.below(self.machines.len())).unwrap_or_default();
        let client = self.administrator.clone();
        tokio::task::spawn_local(
            async move { client.submit_ops(vec![ops::set_pool_size(size)]).await },
        );
    }

    fn partition_one_way(&mut self, victim: MachineNumber) {
        let mut others = self.machines.clone();
        others.retain(|other| *other != victim);
        if self.rng.chance(500) {
            others = self.rng.choose(&others).into_iter().collect();
        }
        let drops_outgoing = self.rng.chance(500);
        for other in others {
            let (from, to) = if drops_outgoing { (victim, other) } else { (other, victim) };
            self.cluster.partition_one_way(from, to);
            self.schedule_end(FaultEnd::Heal(from, to));
        }
    }

    fn partition(&mut self, first: MachineNumber, second: MachineNumber) {
        self.cluster.partition(first, second);
        self.schedule_end(FaultEnd::Heal(first, second));
    }

    fn split(&mut self) {
        let (first_group, second_group): (Vec<_>, Vec<_>) =
            self.machines.clone().into_iter().partition(|_| self.rng.chance(500));
        for first in &first_group {
            for second in &second_group {
                self.partition(*first, *second);
            }
        }
    }

    async fn cut_replication(&mut self, machine: MachineNumber) {
        let node = fake_backend_name(self.cluster.name(machine).as_str());
        let disks = self.cluster.disks().disks().await.expect("a store in memory");
        for disk in disks.iter().filter(|disk| disk.node == node && disk.replica.is_some()) {
            if self.disconnected_disks.insert(disk.disk) {
                self.set_link(disk.disk, FakeLink::Failing).await;
                self.schedule_end(FaultEnd::NoticeCut(disk.disk));
            }
        }
    }

    async fn set_link(&self, disk: DiskUuid, link: FakeLink) {
        self.cluster.disks().set_link(disk, link).await.expect("a store in memory");
    }

    fn jump_clock(&mut self, machine: MachineNumber) {
        let offset_us = self.rng.between(Duration::ZERO, CLOCK_JUMP_MAX).as_micros();
        let offset_us = i64::try_from(offset_us).unwrap_or_default();
        self.cluster.jump_clock(machine, if self.rng.chance(500) { offset_us } else { -offset_us });
    }

    fn crash_in_call(&mut self, machine: MachineNumber) {
        let drawn = (self.rng.choose(self.node_calls), self.rng.choose(&CrashAt::ALL));
        if let (Some(call), Some(at)) = drawn {
            self.cluster.crash_agent_at(machine, CrashSpec { call, at });
        }
    }

    fn fail_effect(&mut self) {
        let times = 1 + u32::try_from(self.rng.below(2)).unwrap_or_default();
        if self.rng.chance(500) {
            let effect = self.rng.choose(self.guest_effects).unwrap_or(FakeEffect::Begin);
            self.cluster.guests().injector().fail_next(effect, times);
        } else {
            let effect = self.rng.choose(&DISK_EFFECTS).unwrap_or(FakeStoreEffect::Create);
            self.cluster.disks().injector().fail_next(effect, times);
        }
    }

    /// Ends the faults that are due, and restarts stopped daemons as a service manager would.
    pub(super) async fn tick(&mut self) {
        if !self.disconnected_disks.is_empty() {
            simulate_guest_writes(self.cluster.guests(), self.cluster.disks()).await;
        }
        let now = Instant::now();
        let due: Vec<FaultEnd> =
            self.scheduled.extract_if(.., |(at, _)| *at <= now).map(|(_, end)| end).collect();
        for end in due {
            self.end_fault(end).await;
        }
        for machine in self.machines.clone() {
            if self.paused.contains(&machine) {
                continue;
            }
            if self.cluster.is_down(machine) {
                if self.pending_power_losses.remove(&machine) {
                    self.cut_power(machine, None).await;
                }
                self.start_later(machine);
            } else if self.cluster.needs_role_change(machine) {
                self.change_role(machine).await;
            } else if self.cluster.has_stopped(machine) {
                let reason = self.cluster.store_of(machine).and_then(Store::failure);
                let reason = reason.unwrap_or_default();
                // No disk in the simulation is restored from an old backup.
                assert!(!reason.contains("they have lost a part of the log"), "{reason}");
                tracing::info!(machine = machine.0, reason, "its log has stopped");
                self.cluster.crash(machine);
                self.start_later(machine);
            }
        }
    }

    fn start_later(&mut self, machine: MachineNumber) {
        let starts_machine =
            |end: &FaultEnd| matches!(end, FaultEnd::Start(other) if *other == machine);
        if !self.scheduled.iter().any(|(_, end)| starts_machine(end)) {
            let [shortest, longest] = RESTART_DELAY;
            let at = Instant::now() + self.rng.between(shortest, longest);
            self.scheduled.push((at, FaultEnd::Start(machine)));
        }
    }

    async fn end_fault(&mut self, end: FaultEnd) {
        tracing::info!(?end, "ends");
        match end {
            FaultEnd::Start(machine) => {
                if self.cluster.is_down(machine) {
                    self.start(machine).await;
                }
            }
            FaultEnd::Resume(machine) => {
                if self.paused.remove(&machine) {
                    self.cluster.resume(machine);
                }
            }
            FaultEnd::Heal(first, second) => self.cluster.heal(first, second),
            FaultEnd::Rejoin(machine) => {
                if !self.paused.contains(&machine) {
                    self.cluster.rejoin(machine);
                }
            }
            FaultEnd::NoticeCut(disk) => {
                self.set_link(disk, FakeLink::Cut).await;
                self.schedule_end(FaultEnd::Reconnect(disk));
            }
            FaultEnd::Reconnect(disk) => {
                self.set_link(disk, FakeLink::Up).await;
                self.disconnected_disks.remove(&disk);
            }
            FaultEnd::FastDisk(machine) => self.cluster.set_flush_duration(machine, Duration::ZERO),
            FaultEnd::FreeSpace(machine) => self.cluster.fill_log_disk(machine, None),
        }
    }

    /// Whether every machine is running, with no change of its role pending.
    pub(super) fn are_all_running(&self) -> bool {
        self.machines.iter().all(|machine| {
            !self.cluster.is_down(*machine)
                && !self.cluster.needs_role_change(*machine)
                && !self.cluster.has_stopped(*machine)
        })
    }

    /// Lets a machine take its new role. If a fault prevents that, it restarts, like a real daemon.
    async fn change_role(&mut self, machine: MachineNumber) {
        match tokio::time::timeout(START_TIMEOUT, self.cluster.change_role(machine)).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => {
                let error = ErrorChain(&error);
                tracing::info!(machine = machine.0, %error, "no change of role");
            }
            Err(_) if self.cluster.is_down(machine) => {}
            Err(_) => {
                let number = machine.0;
                let text = format!("machine {number} did not take its role in {START_TIMEOUT:?}");
                self.violations.push(text);
            }
        }
        self.cluster.crash(machine);
    }

    /// Starts a machine. The start may fail because a disk is full or the machine crashes; it is
    /// then retried later.
    async fn start(&mut self, machine: MachineNumber) {
        let started = tokio::time::timeout(START_TIMEOUT, self.cluster.power_on(machine)).await;
        match started {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                let error = ErrorChain(&error);
                tracing::info!(machine = machine.0, %error, "no start");
                self.cluster.crash(machine);
            }
            Err(_) if self.cluster.is_down(machine) => self.cluster.crash(machine),
            Err(_) => {
                self.violations
                    .push(format!("machine {} did not start in {START_TIMEOUT:?}", machine.0));
                self.cluster.crash(machine);
            }
        }
    }

    /// Ends all faults at once. Afterwards all machines work and can reach each other.
    pub(super) async fn end_all_faults(&mut self) {
        tracing::info!("all faults are repaired");
        self.cluster.disarm();
        self.pending_power_losses.clear();
        for &effect in self.guest_effects {
            self.cluster.guests().injector().fail_next(effect, 0);
        }
        for effect in DISK_EFFECTS {
            self.cluster.disks().injector().fail_next(effect, 0);
        }
        let agenda = std::mem::take(&mut self.scheduled);
        let (starts, others): (Vec<_>, Vec<_>) = agenda
            .into_iter()
            .map(|(_, end)| end)
            .partition(|end| matches!(end, FaultEnd::Start(_)));
        for end in others.into_iter().chain(starts) {
            self.end_fault(end).await;
        }
        for machine in self.machines.clone() {
            self.cluster.cancel_agent_crash(machine);
            if self.upgrades {
                // A single machine with the old version would keep the state level from rising.
                self.cluster.install_version(machine, NEXT_LEVELS);
                self.cluster.crash(machine);
                self.start(machine).await;
            }
        }
    }
}

/// The wire names of the node calls that the simulated clients cause.
const NODE_CALLS: [&str; 11] = [
    "disk.change-replica",
    "disk.grow",
    "disk.create",
    "disk.remove",
    "disk.set-role",
    "instance.start",
    "instance.stop",
    "instance.reboot",
    "instance.accept",
    "instance.migrate",
    "node.delay",
];

/// Replaces [`NODE_CALLS`] in a run with shared storage.
const SHARED_STORAGE_CALLS: [&str; 6] = [
    "instance.start",
    "instance.stop",
    "instance.accept",
    "instance.migrate",
    "instance.resume",
    "instance.discard",
];

/// Replaces [`GUEST_EFFECTS`] in a run with shared storage.
const SHARED_STORAGE_EFFECTS: [FakeEffect; 5] = [
    FakeEffect::Begin,
    FakeEffect::Kill,
    FakeEffect::Accept,
    FakeEffect::Transfer,
    FakeEffect::Resume,
];

const GUEST_EFFECTS: [FakeEffect; 7] = [
    FakeEffect::Create,
    FakeEffect::Begin,
    FakeEffect::PowerButton,
    FakeEffect::Kill,
    FakeEffect::Reset,
    FakeEffect::Accept,
    FakeEffect::Transfer,
];

const DISK_EFFECTS: [FakeStoreEffect; 6] = [
    FakeStoreEffect::Reserve,
    FakeStoreEffect::Create,
    FakeStoreEffect::Remove,
    FakeStoreEffect::Attach,
    FakeStoreEffect::Detach,
    FakeStoreEffect::SetRole,
];

#[cfg(test)]
mod tests {
    use gantry_model::rpc::calls::NodeCall;

    use super::{NODE_CALLS, SHARED_STORAGE_CALLS};

    #[test]
    fn every_call_in_the_list_exists() {
        for call in NODE_CALLS.iter().chain(&SHARED_STORAGE_CALLS) {
            assert!(NodeCall::ALL.contains(call), "{call}");
        }
    }
}
