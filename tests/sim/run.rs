//! One run: trouble and work, then peace, then judgement.

use std::time::Duration;

use gantry_engine::state::ClusterState;
use gantry_hv::fake::FakeRunning;
use gantry_link::sim::Dice;
use gantry_model::jobs::JobStatus;
use gantry_model::objects::{AdminState, Disk, Instance, JobPlacement, MirrorRole};
use gantry_model::opcodes::{InstanceGrowDisk, InstanceMigrate, OpCode};
use gantry_model::query::Resource;
use gantry_model::sabotage::{self, Guard};
use gantry_runtime::simulate;
use gantry_storage::fake::FakeDisk;
use gantry_wire::ErrorChain;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::faults::Trouble;
use super::history::History;
use super::panics;
use super::report::Outcome;
use super::shape::Shape;
use super::workload::Worker;
use crate::invariants::world_name;
use crate::seeds::derived_seed;
use crate::{MachineNumber, SimCluster, ops};

/// How often the machines are looked at, in virtual time.
const LOOK: Duration = Duration::from_millis(20);

/// How long everything may take to come to its end after the last fault. Longest are a client's
/// patience, and the calls to a node that had no power; together some minutes.
const PEACE_MAX: Duration = Duration::from_secs(30 * 60);

/// How long nothing may be left to do before it counts as over: machines may still be told to hold
/// the log, or no more.
const CALM: Duration = Duration::from_secs(15);

/// Runs one seed, `without` a guard if one is taken away to show that it matters.
#[must_use]
pub fn run(seed: u64, without: Option<Guard>) -> Outcome {
    let simulation = || sabotage::without(without, || simulate(simulation(seed)));
    let (outcome, panics) = panics::watch(simulation);
    let mut outcome = outcome.unwrap_or_else(|| Outcome { seed, ..Outcome::default() });
    outcome.violations.extend(panics);
    outcome
}

async fn simulation(seed: u64) -> Outcome {
    let begun = Instant::now();
    let mut dice = Dice::new(derived_seed(seed, "simulation", 0));
    let shape = Shape::draw(&mut dice);
    tracing::info!(?shape, seed, "a cluster");
    let cluster = SimCluster::build(seed, shape.n_nodes, shape.network.clone(), shape.pool).await;
    set_up(&cluster, &shape);
    let history = History::default();
    let (close, closing) = watch::channel(false);
    let workers: Vec<JoinHandle<()>> = (0..shape.n_clients)
        .map(|number| {
            let doors = (1..=shape.n_nodes).map(|at| cluster.client_at(MachineNumber(at)));
            let worker = Worker {
                number,
                dice: Dice::new(dice.next()),
                doors: doors.collect(),
                history: history.clone(),
                closing: closing.clone(),
                own: Default::default(),
                n_done: 0,
            };
            tokio::task::spawn_local(worker.work())
        })
        .collect();
    let mut trouble = Trouble::new(cluster, Dice::new(dice.next()), &shape);
    let until = Instant::now() + shape.trouble;
    let mut next_fault = Instant::now();
    while Instant::now() < until {
        tokio::time::sleep(LOOK).await;
        trouble.tend().await;
        if Instant::now() >= next_fault {
            trouble.strike().await;
            next_fault = Instant::now() + dice.between(Duration::ZERO, shape.fault_every * 2);
        }
    }
    trouble.mend().await;
    close.send_replace(true);
    let mut violations = peace(&mut trouble, &workers).await;
    violations.append(&mut trouble.wrong);
    if violations.is_empty() {
        violations = judge(&trouble.cluster, shape.n_nodes, &history).await;
    }
    if tracing::enabled!(tracing::Level::TRACE) {
        for event in trouble.cluster.trace() {
            tracing::trace!(?event, "on the network");
        }
    }
    Outcome {
        seed,
        simulated: begun.elapsed(),
        faults: trouble.counts,
        acknowledged: u64::try_from(trouble.cluster.state().jobs.len()).unwrap_or(u64::MAX),
        histories: u64::try_from(history.len()).unwrap_or(u64::MAX),
        takeovers: trouble.cluster.n_reigns(),
        violations,
        digest: trouble.cluster.trace_digest(),
    }
}

/// Has the cluster become what it is to be, in the midst of trouble; what fails stays as it is.
fn set_up(cluster: &SimCluster, shape: &Shape) {
    let mut ops: Vec<OpCode> = Vec::new();
    if shape.witness {
        ops.push(ops::witness(MachineNumber(shape.n_nodes)).into());
    }
    if shape.spreads {
        ops.push(ops::place_jobs(JobPlacement::Spread).into());
    }
    let client = cluster.client();
    for op in ops {
        let client = client.clone();
        tokio::task::spawn_local(async move { client.submit_ops([op]).await });
    }
}

/// Liveness: with everything mended, every client gets its answers and every job ends.
async fn peace(trouble: &mut Trouble, workers: &[JoinHandle<()>]) -> Vec<String> {
    let until = Instant::now() + PEACE_MAX;
    let mut calm_since = Instant::now();
    loop {
        trouble.tend().await;
        let n_busy = workers.iter().filter(|worker| !worker.is_finished()).count();
        let idle = trouble.cluster.leader().is_some_and(|leader| {
            let store = trouble.cluster.store_of(leader);
            store.is_some_and(|store| store.snapshot().unfinished.is_empty())
        });
        if n_busy > 0 || !idle || !trouble.all_run() {
            calm_since = Instant::now();
        } else if calm_since.elapsed() > CALM {
            return Vec::new();
        }
        if Instant::now() > until {
            let state = trouble.cluster.leader().map(|_| trouble.cluster.state());
            let left = state.map(|state| state.unfinished.iter().copied().collect::<Vec<_>>());
            let all_run = trouble.all_run();
            return vec![format!(
                "no peace after {PEACE_MAX:?}: {n_busy} clients wait, unfinished jobs: {left:?}, \
                 all machines run: {all_run}"
            )];
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// What must hold now, and what clients were told.
async fn judge(cluster: &SimCluster, n_nodes: usize, history: &History) -> Vec<String> {
    let mut wrong = lost_machines(cluster, n_nodes).await;
    // Before the clearing up, which takes away what a client's removal has left half done.
    wrong.extend(history.check(&cluster.state()));
    wrong.extend(clear_up(cluster).await);
    wrong.extend(cluster.wrongs().await);
    wrong
}

/// Any node takes any command, so every one must have found out who leads.
async fn lost_machines(cluster: &SimCluster, n_nodes: usize) -> Vec<String> {
    let mut wrong = Vec::new();
    for door in (1..=n_nodes).map(MachineNumber) {
        if let Err(error) = cluster.client_at(door).query(Resource::Cluster, &[], &[]).await {
            let why = ErrorChain(&error);
            wrong.push(format!("machine {} does not reach the master: {why}", door.0));
        }
    }
    wrong
}

/// Whether a removal of this instance has failed when some of its disks were gone already.
fn is_replica_removed(state: &ClusterState, instance: &Instance, disks: &[FakeDisk]) -> bool {
    let n_replicas = 1 + usize::from(instance.secondary.is_some());
    let is_whole =
        |disk: &Disk| disks.iter().filter(|found| found.disk == disk.uuid).count() == n_replicas;
    !instance.disks.iter().all(is_whole)
        && has_failed(state, &ops::remove(instance.name.as_str()).into())
}

/// Whether a migration of this instance has ended between its nodes: something of it is where it
/// does not belong, or both replicas of a disk may still be used.
fn is_replica_moved(state: &ClusterState, instance: &Instance, world: &Worlds) -> bool {
    let home = state.nodes.get(&instance.primary).map(|node| world_name(node.name.as_str()));
    let is_shared = |disk: &FakeDisk| {
        let role = disk.replica.and_then(|replica| replica.role);
        role == Some(MirrorRole::Shared) && instance.disks.iter().any(|own| own.uuid == disk.disk)
    };
    world.guests_of(instance).any(|guest| Some(&guest.node) != home.as_ref())
        || world.disks.iter().any(is_shared)
}

/// What there is outside of the nodes.
struct Worlds {
    running: Vec<FakeRunning>,
    disks: Vec<FakeDisk>,
}

impl Worlds {
    fn guests_of(&self, instance: &Instance) -> impl Iterator<Item = &FakeRunning> {
        self.running.iter().filter(|guest| guest.instance == instance.uuid)
    }
}

/// What is to be done about an instance, if anything.
fn remedies(state: &ClusterState, instance: &Instance, world: &Worlds) -> Vec<OpCode> {
    let name = instance.name.as_str();
    let executes = world.guests_of(instance).any(|guest| guest.executes);
    let is_there = world.guests_of(instance).next().is_some();
    if is_replica_removed(state, instance, &world.disks) {
        return vec![ops::remove(name).into()];
    }
    let of_guest = match instance.admin_state == AdminState::Up {
        true if executes && is_replica_moved(state, instance, world) => {
            vec![InstanceMigrate { cleanup: true, ..ops::migrate(name) }.into()]
        }
        true if executes => Vec::new(),
        // What is left of a move that never came to its moment.
        true if is_there => vec![ops::shutdown(name).into(), ops::startup(name).into()],
        true => vec![ops::startup(name).into()],
        false if is_there => vec![ops::shutdown(name).into()],
        false => Vec::new(),
    };
    finish_growth(state, instance, &world.disks).into_iter().chain(of_guest).collect()
}

/// The command that completes a failed `grow-disk`. Without a failed job, a disk that is too small
/// is a violation.
fn finish_growth(state: &ClusterState, instance: &Instance, disks: &[FakeDisk]) -> Option<OpCode> {
    let (disk, grow) = (instance.disks.first()?, ops::grow(instance.name.as_str()));
    let is_short = disks.iter().any(|found| found.disk == disk.uuid && found.size < disk.size);
    (is_short && has_failed(state, &grow.clone().into()))
        .then(|| InstanceGrowDisk { amount: disk.size, absolute: true, ..grow }.into())
}

fn has_failed(state: &ClusterState, op: &OpCode) -> bool {
    let mut failed = state.jobs.values().filter(|job| job.status() == JobStatus::Error);
    failed.any(|job| job.ops.iter().any(|record| record.input.op == *op))
}

/// What a watcher or an administrator does after such a day: guests that were lost with the power
/// of their machine are started again, those whose stop has failed are stopped, removals that have
/// failed half way are repeated, and migrations cleaned up after.
async fn clear_up(cluster: &SimCluster) -> Vec<String> {
    let running = cluster.guests().running().await.expect("a world in memory");
    let disks = cluster.disks().disks().await.expect("a world in memory");
    let (world, state) = (Worlds { running, disks }, cluster.state());
    let mut wrong = Vec::new();
    for instance in state.instances.values() {
        for op in remedies(&state, instance, &world) {
            let end = cluster.client().submit_and_wait(op).await;
            if let Some(fault) = end.fault {
                let name = &instance.name;
                wrong.push(format!("{name} cannot be put right: {}", fault.one_line()));
            }
        }
    }
    wrong
}
