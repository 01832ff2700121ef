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
use gantry_sim::world_name;
use gantry_storage::fake::{FakeLink, FakeStoreEffect};
use gantry_store::Store;
use gantry_wire::ErrorChain;
use tokio::time::Instant;

use super::shape::Shape;
use crate::{CrashPlan, MachineNumber, SimClient, SimCluster, guests_write, ops};

/// Shortest and longest duration of a fault.
const LASTS: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(25)];
/// Shortest and longest flush of a slow disk. Flushes that outlast an election find the most bugs.
const SLOW_FLUSH: [Duration; 2] = [Duration::from_millis(2), Duration::from_millis(700)];
/// Maximum free space, in bytes, that is left on a disk that is about to fill up.
const LAST_BYTES: usize = 400_000;
/// Largest jump of a wall clock, in either direction.
const JUMP_MAX: Duration = Duration::from_secs(2 * 3600);
/// A planned crash happens within this many crash points (flushes or effects).
const POINTS_AHEAD: usize = 60;
/// Maximum time for which a new master's messages are delayed. A connection does not survive much
/// longer without a reply.
const HELD_BACK: Duration = Duration::from_millis(1_900);
/// Shortest and longest delay before a daemon that has stopped is restarted.
const RESTART: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(5)];
/// How long a start may take. A lone voter's log only opens once all of it is applied, and the disk
/// may be slow.
const START_MAX: Duration = Duration::from_secs(120);

/// How many of a thousand faults target the leader, in addition to those that hit it by chance.
const AIMED: u16 = 250;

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
    PowerLossOfAll,
    /// A daemon is suspended, and later resumes without noticing.
    Pause,
    /// Two machines cannot reach each other.
    Partition,
    /// A machine's outgoing or incoming packets are dropped, for one peer or for all.
    OneWay,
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
    EffectFails,
    /// The administrator requests a master failover.
    HandOver,
    /// The administrator changes the size of the candidate pool.
    AnotherPool,
    /// A machine is upgraded to the next version. Only some runs enable this.
    Upgrade,
}

impl FaultKind {
    /// Every kind of fault.
    pub const ALL: [Self; 20] = [
        Self::Crash,
        Self::PowerLoss,
        Self::TornDisks,
        Self::PowerLossOfAll,
        Self::Pause,
        Self::Partition,
        Self::OneWay,
        Self::Isolation,
        Self::Split,
        Self::ReplicationCut,
        Self::SlowDisk,
        Self::FullDisk,
        Self::ClockJump,
        Self::AgentCrash,
        Self::PowerLossInCall,
        Self::CrashAtFlush,
        Self::EffectFails,
        Self::HandOver,
        Self::AnotherPool,
        Self::Upgrade,
    ];

    /// The name that reports and traces show.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Crash => "crash",
            Self::PowerLoss => "power loss",
            Self::TornDisks => "torn disks",
            Self::PowerLossOfAll => "power loss of all",
            Self::Pause => "pause",
            Self::Partition => "partition",
            Self::OneWay => "one-way partition",
            Self::Isolation => "isolation",
            Self::Split => "split",
            Self::ReplicationCut => "cut replication",
            Self::SlowDisk => "slow disk",
            Self::FullDisk => "full disk",
            Self::ClockJump => "clock jump",
            Self::AgentCrash => "crash in a call",
            Self::PowerLossInCall => "power loss in a call",
            Self::CrashAtFlush => "crash at a flush",
            Self::EffectFails => "failing effect",
            Self::HandOver => "hand-over",
            Self::AnotherPool => "another pool",
            Self::Upgrade => "upgrade",
        }
    }
}

/// A scheduled action that ends a fault.
#[derive(Clone, Copy, Debug)]
enum End {
    Start(MachineNumber),
    Resume(MachineNumber),
    Heal(MachineNumber, MachineNumber),
    Rejoin(MachineNumber),
    NoticeCut(DiskUuid),
    Reconnect(DiskUuid),
    FastDisk(MachineNumber),
    MakeRoom(MachineNumber),
}

/// Injects and ends the faults of one run.
pub(super) struct Trouble {
    pub(super) cluster: SimCluster,
    dice: SimRng,
    machines: Vec<MachineNumber>,
    agenda: Vec<(Instant, End)>,
    paused: BTreeSet<MachineNumber>,
    /// The machines whose next crash is a power loss, which also kills their guests.
    with_guests: BTreeSet<MachineNumber>,
    /// The disks whose replicas cannot reach each other.
    cut_off: BTreeSet<DiskUuid>,
    /// Whether this run does a rolling upgrade.
    upgrades: bool,
    /// The client that requests master failovers and pool changes.
    administrator: SimClient,
    pub(super) counts: BTreeMap<FaultKind, u64>,
    pub(super) wrong: Vec<String>,
}

impl Trouble {
    pub(super) fn new(cluster: SimCluster, rng: SimRng, config: &Shape) -> Self {
        let administrator = cluster.client();
        Self {
            cluster,
            dice: rng,
            machines: (1..=config.n_nodes).map(MachineNumber).collect(),
            agenda: Vec::new(),
            paused: BTreeSet::new(),
            with_guests: BTreeSet::new(),
            cut_off: BTreeSet::new(),
            upgrades: config.upgrades,
            administrator,
            counts: BTreeMap::new(),
            wrong: Vec::new(),
        }
    }

    /// Injects one random fault, unless the chosen machine is down or paused.
    pub(super) async fn strike(&mut self) {
        let (Some(kind), Some(victim)) = (self.dice.choose(&FaultKind::ALL), self.victim()) else {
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
                self.ends(End::Start(victim));
            }
            FaultKind::PowerLoss => self.cut_power(victim, None).await,
            FaultKind::TornDisks => {
                let seed = self.dice.next();
                self.cut_power(victim, Some(seed)).await;
            }
            FaultKind::PowerLossOfAll => self.cut_all_power().await,
            FaultKind::Pause => {
                self.cluster.pause(victim);
                self.paused.insert(victim);
                self.ends(End::Resume(victim));
            }
            FaultKind::Partition => {
                if let Some(other) =
                    self.dice.choose(&self.machines).filter(|machine| *machine != victim)
                {
                    self.cut(victim, other);
                }
            }
            FaultKind::OneWay => self.cut_one_way(victim),
            FaultKind::Isolation => {
                self.cluster.isolate(victim);
                self.ends(End::Rejoin(victim));
            }
            FaultKind::Split => self.split(),
            FaultKind::ReplicationCut => self.cut_replication(victim).await,
            FaultKind::SlowDisk => {
                let [fast, slow] = SLOW_FLUSH;
                self.cluster.slow_flushes(victim, self.dice.between(fast, slow));
                self.ends(End::FastDisk(victim));
            }
            FaultKind::FullDisk => {
                let bytes = u64::try_from(self.dice.below(LAST_BYTES)).unwrap_or_default();
                self.cluster.fill_log_disk(victim, Some(bytes));
                self.ends(End::MakeRoom(victim));
            }
            FaultKind::ClockJump => self.jump_clock(victim),
            FaultKind::AgentCrash => self.crash_in_call(victim),
            FaultKind::PowerLossInCall => {
                self.crash_in_call(victim);
                self.with_guests.insert(victim);
            }
            FaultKind::CrashAtFlush => {
                let at = Some(self.dice.below(POINTS_AHEAD));
                self.cluster.arm(CrashPlan { victim, at, victim_runs_effects: false });
            }
            FaultKind::EffectFails => self.fail_effect(),
            FaultKind::Upgrade => {
                self.cluster.install(victim, NEXT_LEVELS);
                self.cluster.crash(victim);
                self.ends(End::Start(victim));
            }
            FaultKind::HandOver => self.hand_over(victim),
            FaultKind::AnotherPool => self.change_pool(),
        }
    }

    /// Picks a machine, favoring the leader: most safety rules concern the work that a leader has
    /// in flight when another one takes over.
    fn victim(&mut self) -> Option<MachineNumber> {
        let random = self.dice.choose(&self.machines);
        if self.dice.chance(AIMED) { self.cluster.leader().or(random) } else { random }
    }

    /// Schedules the end of a fault after a random duration.
    fn ends(&mut self, end: End) {
        let [shortest, longest] = LASTS;
        let duration = self.dice.between(shortest, longest);
        // Most faults are short.
        let duration = if self.dice.chance(600) { duration / 8 } else { duration };
        self.agenda.push((Instant::now() + duration, end));
    }

    async fn cut_power(&mut self, machine: MachineNumber, tear_seed: Option<u64>) {
        self.paused.remove(&machine);
        self.cluster.rejoin(machine);
        self.cluster.lose_power(machine, tear_seed).await;
        self.ends(End::Start(machine));
    }

    async fn cut_all_power(&mut self) {
        for machine in self.machines.clone() {
            self.cut_power(machine, None).await;
        }
    }

    /// Requests a master failover, which is refused if `to` is not a healthy candidate. Sometimes a
    /// second failover follows at once, and the first new master's messages to the nodes without a
    /// log only arrive after it has been replaced.
    fn hand_over(&mut self, to: MachineNumber) {
        let client = self.administrator.clone();
        let new_master = self.cluster.node(to);
        let mut next = None;
        if self.dice.chance(500) {
            next = self.dice.choose(&self.machines).map(|next| self.cluster.node(next));
            for other in self.machines.clone() {
                if other != to && self.cluster.store_of(other).is_none() {
                    self.cluster.partition_one_way(to, other);
                    let delay = self.dice.between(HELD_BACK / 2, HELD_BACK);
                    self.agenda.push((Instant::now() + delay, End::Heal(to, other)));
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
        let size = 1 + u32::try_from(self.dice.below(self.machines.len())).unwrap_or_default();
        let client = self.administrator.clone();
        tokio::task::spawn_local(async move { client.submit_ops(vec![ops::pool_of(size)]).await });
    }

    fn cut_one_way(&mut self, victim: MachineNumber) {
        let mut others = self.machines.clone();
        others.retain(|other| *other != victim);
        if self.dice.chance(500) {
            others = self.dice.choose(&others).into_iter().collect();
        }
        let drops_outgoing = self.dice.chance(500);
        for other in others {
            let (from, to) = if drops_outgoing { (victim, other) } else { (other, victim) };
            self.cluster.partition_one_way(from, to);
            self.ends(End::Heal(from, to));
        }
    }

    fn cut(&mut self, first: MachineNumber, second: MachineNumber) {
        self.cluster.partition(first, second);
        self.ends(End::Heal(first, second));
    }

    fn split(&mut self) {
        let (first_group, second_group): (Vec<_>, Vec<_>) =
            self.machines.clone().into_iter().partition(|_| self.dice.chance(500));
        for first in &first_group {
            for second in &second_group {
                self.cut(*first, *second);
            }
        }
    }

    async fn cut_replication(&mut self, machine: MachineNumber) {
        let node = world_name(self.cluster.name(machine).as_str());
        let disks = self.cluster.disks().disks().await.expect("a world in memory");
        for disk in disks.iter().filter(|disk| disk.node == node && disk.replica.is_some()) {
            if self.cut_off.insert(disk.disk) {
                self.set_link(disk.disk, FakeLink::Failing).await;
                self.ends(End::NoticeCut(disk.disk));
            }
        }
    }

    async fn set_link(&self, disk: DiskUuid, link: FakeLink) {
        self.cluster.disks().set_link(disk, link).await.expect("a world in memory");
    }

    fn jump_clock(&mut self, machine: MachineNumber) {
        let offset_us = self.dice.between(Duration::ZERO, JUMP_MAX).as_micros();
        let offset_us = i64::try_from(offset_us).unwrap_or_default();
        self.cluster
            .jump_clock(machine, if self.dice.chance(500) { offset_us } else { -offset_us });
    }

    fn crash_in_call(&mut self, machine: MachineNumber) {
        let drawn = (self.dice.choose(&CALLS), self.dice.choose(&CrashAt::ALL));
        if let (Some(call), Some(at)) = drawn {
            self.cluster.crash_agent_at(machine, CrashSpec { call, at });
        }
    }

    fn fail_effect(&mut self) {
        let times = 1 + u32::try_from(self.dice.below(2)).unwrap_or_default();
        if self.dice.chance(500) {
            let effect = self.dice.choose(&GUEST_EFFECTS).unwrap_or(FakeEffect::Begin);
            self.cluster.guests().injector().fail_next(effect, times);
        } else {
            let effect = self.dice.choose(&DISK_EFFECTS).unwrap_or(FakeStoreEffect::Create);
            self.cluster.disks().injector().fail_next(effect, times);
        }
    }

    /// Ends the faults that are due, and restarts stopped daemons as a service manager would.
    pub(super) async fn tend(&mut self) {
        if !self.cut_off.is_empty() {
            guests_write(self.cluster.guests(), self.cluster.disks()).await;
        }
        let now = Instant::now();
        let due: Vec<End> =
            self.agenda.extract_if(.., |(at, _)| *at <= now).map(|(_, end)| end).collect();
        for end in due {
            self.end(end).await;
        }
        for machine in self.machines.clone() {
            if self.paused.contains(&machine) {
                continue;
            }
            if self.cluster.is_down(machine) {
                if self.with_guests.remove(&machine) {
                    self.cut_power(machine, None).await;
                }
                self.start_later(machine);
            } else if self.cluster.change_if_told(machine) {
                self.start(machine).await;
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
        let starts_machine = |end: &End| matches!(end, End::Start(other) if *other == machine);
        if !self.agenda.iter().any(|(_, end)| starts_machine(end)) {
            let [shortest, longest] = RESTART;
            let at = Instant::now() + self.dice.between(shortest, longest);
            self.agenda.push((at, End::Start(machine)));
        }
    }

    async fn end(&mut self, end: End) {
        tracing::info!(?end, "ends");
        match end {
            End::Start(machine) => {
                if self.cluster.is_down(machine) {
                    self.start(machine).await;
                }
            }
            End::Resume(machine) => {
                if self.paused.remove(&machine) {
                    self.cluster.resume(machine);
                }
            }
            End::Heal(first, second) => self.cluster.heal(first, second),
            End::Rejoin(machine) => {
                if !self.paused.contains(&machine) {
                    self.cluster.rejoin(machine);
                }
            }
            End::NoticeCut(disk) => {
                self.set_link(disk, FakeLink::Cut).await;
                self.ends(End::Reconnect(disk));
            }
            End::Reconnect(disk) => {
                self.set_link(disk, FakeLink::Up).await;
                self.cut_off.remove(&disk);
            }
            End::FastDisk(machine) => self.cluster.slow_flushes(machine, Duration::ZERO),
            End::MakeRoom(machine) => self.cluster.fill_log_disk(machine, None),
        }
    }

    /// Whether every machine is running, with no restart pending for a change of Raft membership.
    pub(super) fn all_run(&self) -> bool {
        self.machines.iter().all(|machine| {
            !self.cluster.is_down(*machine)
                && !self.cluster.must_change(*machine)
                && !self.cluster.has_stopped(*machine)
        })
    }

    /// Starts a machine. The start may fail because a disk is full or the machine crashes; it is
    /// then retried later.
    async fn start(&mut self, machine: MachineNumber) {
        let started = tokio::time::timeout(START_MAX, self.cluster.power_on(machine)).await;
        match started {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                let error = ErrorChain(&error);
                tracing::info!(machine = machine.0, %error, "no start");
                self.cluster.crash(machine);
            }
            Err(_) if self.cluster.is_down(machine) => self.cluster.crash(machine),
            Err(_) => {
                self.wrong.push(format!("machine {} did not start in {START_MAX:?}", machine.0));
                self.cluster.crash(machine);
            }
        }
    }

    /// Ends all faults at once. Afterwards all machines work and can reach each other.
    pub(super) async fn mend(&mut self) {
        tracing::info!("everything is mended");
        self.cluster.disarm();
        self.with_guests.clear();
        for effect in GUEST_EFFECTS {
            self.cluster.guests().injector().fail_next(effect, 0);
        }
        for effect in DISK_EFFECTS {
            self.cluster.disks().injector().fail_next(effect, 0);
        }
        let agenda = std::mem::take(&mut self.agenda);
        let (starts, others): (Vec<_>, Vec<_>) =
            agenda.into_iter().map(|(_, end)| end).partition(|end| matches!(end, End::Start(_)));
        for end in others.into_iter().chain(starts) {
            self.end(end).await;
        }
        for machine in self.machines.clone() {
            self.cluster.spare_agent(machine);
            if self.upgrades {
                // A single machine with the old version would keep the state level from rising.
                self.cluster.install(machine, NEXT_LEVELS);
                self.cluster.crash(machine);
                self.start(machine).await;
            }
        }
    }
}

/// The wire names of the node calls that the simulated clients cause.
const CALLS: [&str; 11] = [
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

    use super::CALLS;

    #[test]
    fn every_call_in_the_list_exists() {
        assert!(CALLS.iter().all(|call| NodeCall::ALL.contains(call)), "{CALLS:?}");
    }
}
