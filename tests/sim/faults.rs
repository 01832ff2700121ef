//! What goes wrong, when, and how it ends.
//!
//! Faults are drawn one after the other; each has its end in the agenda, so many can last at the
//! same time. Whatever stops is started again after a while, as a service manager does. Disks keep
//! what they have flushed: a machine that forgets its log is another story (`gnt-node add
//! --readd`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gantry_engine::state::NEXT_LEVELS;
use gantry_hv::fake::FakeEffect;
use gantry_link::sim::Dice;
use gantry_model::ids::DiskUuid;
use gantry_node::{CrashAt, CrashSpec};
use gantry_sim::world_name;
use gantry_storage::fake::{FakeLink, FakeStoreEffect};
use gantry_store::Store;
use gantry_wire::ErrorChain;
use tokio::time::Instant;

use super::shape::Shape;
use crate::{CrashPlan, MachineNumber, SimClient, SimCluster, guests_write, ops};

/// Shortest and longest time that something is broken.
const LASTS: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(25)];
/// Shortest and longest flush of a slow disk. Longer than an election is what finds mistakes.
const SLOW_FLUSH: [Duration; 2] = [Duration::from_millis(2), Duration::from_millis(700)];
/// So many bytes at most fit onto a disk that becomes full.
const LAST_BYTES: usize = 400_000;
/// Furthest jump of a wall clock, either way.
const JUMP_MAX: Duration = Duration::from_secs(2 * 3600);
/// At which of its next flushes, or of all effects, a machine dies.
const POINTS_AHEAD: usize = 60;
/// How long the word of a new master is held back at most; a connection does not live much longer
/// without an answer.
const HELD_BACK: Duration = Duration::from_millis(1_900);
/// How long a daemon that stopped by itself stays down.
const RESTART: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(5)];
/// How long a start may take. The log of a lone voter is open once all of it is applied, over a
/// disk that may be slow.
const START_MAX: Duration = Duration::from_secs(120);

/// How many of a thousand faults are for the machine that leads, beside those that it gets by
/// chance.
const AIMED: u16 = 250;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// A daemon dies; what its disks had not flushed is gone.
    Crash,
    /// A machine loses its power, with its guests.
    PowerLoss,
    /// The same, and unflushed sectors are there or not as it happens.
    TornDisks,
    /// All machines at once.
    PowerLossOfAll,
    /// A daemon stands still, and goes on as if nothing had been.
    Pause,
    /// Two machines cannot reach each other.
    Partition,
    /// What a machine sends gets lost, to one other or to all, or what it is sent.
    OneWay,
    /// A machine reaches nobody.
    Isolation,
    /// Some machines cannot reach the others.
    Split,
    /// The replicas of the disks on a machine cannot reach their peers, while guests write.
    ReplicationCut,
    /// Flushes of a log take long.
    SlowDisk,
    /// The disk of a log has no space.
    FullDisk,
    /// A wall clock jumps.
    ClockJump,
    /// An agent dies within a node call.
    AgentCrash,
    /// The same, and its machine loses its power with it.
    PowerLossInCall,
    /// A machine dies around one of its next flushes.
    CrashAtFlush,
    /// Something in the worlds of guests and disks fails.
    EffectFails,
    /// The administrator wants another master.
    HandOver,
    /// The administrator wants more candidates, or fewer.
    AnotherPool,
    /// A machine gets the next version of the program; in some clusters only.
    Upgrade,
}

impl FaultKind {
    /// All of them.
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

    /// For people.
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

/// How a fault ends.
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

/// The trouble of one run.
pub(super) struct Trouble {
    pub(super) cluster: SimCluster,
    dice: Dice,
    machines: Vec<MachineNumber>,
    agenda: Vec<(Instant, End)>,
    paused: BTreeSet<MachineNumber>,
    /// Those whose guests die with them next.
    with_guests: BTreeSet<MachineNumber>,
    /// The disks whose replicas do not reach each other.
    cut_off: BTreeSet<DiskUuid>,
    /// Whether machines are upgraded, one after the other.
    upgrades: bool,
    /// Asks for other masters.
    administrator: SimClient,
    pub(super) counts: BTreeMap<FaultKind, u64>,
    pub(super) wrong: Vec<String>,
}

impl Trouble {
    pub(super) fn new(cluster: SimCluster, dice: Dice, shape: &Shape) -> Self {
        let administrator = cluster.client();
        Self {
            cluster,
            dice,
            machines: (1..=shape.n_nodes).map(MachineNumber).collect(),
            agenda: Vec::new(),
            paused: BTreeSet::new(),
            with_guests: BTreeSet::new(),
            cut_off: BTreeSet::new(),
            upgrades: shape.upgrades,
            administrator,
            counts: BTreeMap::new(),
            wrong: Vec::new(),
        }
    }

    /// Something goes wrong now.
    pub(super) async fn strike(&mut self) {
        let (Some(kind), Some(victim)) = (self.dice.one_of(&FaultKind::ALL), self.victim()) else {
            return;
        };
        let runs = !self.cluster.is_down(victim) && !self.paused.contains(&victim);
        if !runs || (kind == FaultKind::Upgrade && !self.upgrades) {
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
                if let Some(other) = self.dice.one_of(&self.machines).filter(|m| *m != victim) {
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
                self.cluster.arm(CrashPlan { victim, at, acts_itself: false });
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

    /// Any machine, but more often than others the one that leads: what it has on its way when
    /// another one takes over is what most rules are about.
    fn victim(&mut self) -> Option<MachineNumber> {
        let any = self.dice.one_of(&self.machines);
        if self.dice.hits(AIMED) { self.cluster.leader().or(any) } else { any }
    }

    /// Whatever was broken by then ends in some time.
    fn ends(&mut self, end: End) {
        let [shortest, longest] = LASTS;
        let lasts = self.dice.between(shortest, longest);
        // Most things are short.
        let lasts = if self.dice.hits(600) { lasts / 8 } else { lasts };
        self.agenda.push((Instant::now() + lasts, end));
    }

    async fn cut_power(&mut self, machine: MachineNumber, torn_by: Option<u64>) {
        self.paused.remove(&machine);
        self.cluster.rejoin(machine);
        self.cluster.lose_power(machine, torn_by).await;
        self.ends(End::Start(machine));
    }

    async fn cut_all_power(&mut self) {
        for machine in self.machines.clone() {
            self.cut_power(machine, None).await;
        }
    }

    /// It may be no candidate, or not be fit: then it is refused. Sometimes it does not lead for
    /// long, and what it has told the nodes without a log comes when another one leads.
    fn hand_over(&mut self, to: MachineNumber) {
        let client = self.administrator.clone();
        let heir = self.cluster.node(to);
        let mut next = None;
        if self.dice.hits(500) {
            next = self.dice.one_of(&self.machines).map(|next| self.cluster.node(next));
            for other in self.machines.clone() {
                if other != to && self.cluster.store_of(other).is_none() {
                    self.cluster.partition_one_way(to, other);
                    let late = self.dice.between(HELD_BACK / 2, HELD_BACK);
                    self.agenda.push((Instant::now() + late, End::Heal(to, other)));
                }
            }
        }
        tokio::task::spawn_local(async move {
            drop(client.fail_master_over(heir).await);
            if let Some(next) = next {
                drop(client.fail_master_over(next).await);
            }
        });
    }

    /// Roles change while leaders do.
    fn change_pool(&mut self) {
        let size = 1 + u32::try_from(self.dice.below(self.machines.len())).unwrap_or_default();
        let client = self.administrator.clone();
        tokio::task::spawn_local(async move { client.submit_ops(vec![ops::pool_of(size)]).await });
    }

    fn cut_one_way(&mut self, victim: MachineNumber) {
        let mut others = self.machines.clone();
        others.retain(|other| *other != victim);
        if self.dice.hits(500) {
            others = self.dice.one_of(&others).into_iter().collect();
        }
        let is_mute = self.dice.hits(500);
        for other in others {
            let (from, to) = if is_mute { (victim, other) } else { (other, victim) };
            self.cluster.partition_one_way(from, to);
            self.ends(End::Heal(from, to));
        }
    }

    fn cut(&mut self, a: MachineNumber, b: MachineNumber) {
        self.cluster.partition(a, b);
        self.ends(End::Heal(a, b));
    }

    fn split(&mut self) {
        let (some, others): (Vec<_>, Vec<_>) =
            self.machines.clone().into_iter().partition(|_| self.dice.hits(500));
        for a in &some {
            for b in &others {
                self.cut(*a, *b);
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
        let by = self.dice.between(Duration::ZERO, JUMP_MAX).as_micros();
        let by = i64::try_from(by).unwrap_or_default();
        self.cluster.jump_clock(machine, if self.dice.hits(500) { by } else { -by });
    }

    fn crash_in_call(&mut self, machine: MachineNumber) {
        let drawn = (self.dice.one_of(&CALLS), self.dice.one_of(&CrashAt::ALL));
        if let (Some(call), Some(at)) = drawn {
            self.cluster.crash_agent_at(machine, CrashSpec { call, at });
        }
    }

    fn fail_effect(&mut self) {
        let times = 1 + u32::try_from(self.dice.below(2)).unwrap_or_default();
        if self.dice.hits(500) {
            let effect = self.dice.one_of(&GUEST_EFFECTS).unwrap_or(FakeEffect::Begin);
            self.cluster.guests().injector().fail_next(effect, times);
        } else {
            let effect = self.dice.one_of(&DISK_EFFECTS).unwrap_or(FakeStoreEffect::Create);
            self.cluster.disks().injector().fail_next(effect, times);
        }
    }

    /// Ends what is due, and does what service managers do.
    pub(super) async fn tend(&mut self) {
        if !self.cut_off.is_empty() {
            guests_write(self.cluster.guests(), self.cluster.disks()).await;
        }
        let now = Instant::now();
        let due: Vec<End> = self.agenda.extract_if(.., |(at, _)| *at <= now).map(|e| e.1).collect();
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
                let why = self.cluster.store_of(machine).and_then(Store::failure);
                let why = why.unwrap_or_default();
                // No disk here comes from an old backup.
                assert!(!why.contains("they have lost a part of the log"), "{why}");
                tracing::info!(machine = machine.0, why, "its log has stopped");
                self.cluster.crash(machine);
                self.start_later(machine);
            }
        }
    }

    fn start_later(&mut self, machine: MachineNumber) {
        let is_this = |end: &End| matches!(end, End::Start(other) if *other == machine);
        if !self.agenda.iter().any(|(_, end)| is_this(end)) {
            let [soon, late] = RESTART;
            let at = Instant::now() + self.dice.between(soon, late);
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
            End::Heal(a, b) => self.cluster.heal(a, b),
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

    /// Whether every machine runs as it was told to.
    pub(super) fn all_run(&self) -> bool {
        self.machines.iter().all(|machine| {
            !self.cluster.is_down(*machine)
                && !self.cluster.must_change(*machine)
                && !self.cluster.has_stopped(*machine)
        })
    }

    /// A start may fail while a disk is full, or because the machine dies in it; it is tried again.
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

    /// Ends everything at once: from here on all machines work, and all reach each other.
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
                // An old program on one machine would keep the others from what the next can do.
                self.cluster.install(machine, NEXT_LEVELS);
                self.cluster.crash(machine);
                self.start(machine).await;
            }
        }
    }
}

/// Calls that clients of the simulation cause, by their wire names.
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
    fn agents_die_in_calls_that_there_are() {
        assert!(CALLS.iter().all(|call| NodeCall::ALL.contains(call)), "{CALLS:?}");
    }
}
