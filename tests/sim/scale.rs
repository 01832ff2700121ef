//! Measures the traffic per node in a cluster of a given size, while it is idle and in storms.

use std::time::Duration;

use gantry_link::sim::SimTraffic;
use gantry_model::query::Resource;
use gantry_runtime::simulate;
use tokio::time::Instant;

use crate::{MachineNumber, SimCluster, ops};

const N_VOTERS: usize = 3;

/// The smallest cluster that has a regular node.
pub const SCALE_NODES_MIN: usize = N_VOTERS + 1;

/// The minimum length of a phase, so that periodic messages weigh the same in every cluster. It
/// outlasts the time in which a new master shows recorded statuses instead of reported ones.
const PHASE_DURATION: Duration = Duration::from_secs(30);

/// Instances that are created with one request.
const BATCH: usize = 100;

/// The master, until it is killed.
const FIRST: MachineNumber = MachineNumber(1);

/// The voter that the client uses.
const SECOND: MachineNumber = MachineNumber(2);

/// What happens to the cluster while its traffic is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Idle,
    VerifyLive,
    RestartRegularNodes,
    KillMaster,
}

/// Traffic, divided by a number of nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TrafficPerNode {
    pub messages: f64,
    pub bytes: f64,
    pub handshakes: f64,
}

/// The traffic of one phase.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct PhaseCost {
    pub phase: Phase,
    /// What an average regular node has sent and received.
    pub regular: TrafficPerNode,
    /// What all voters have sent and received, per node of the cluster.
    pub voters: TrafficPerNode,
}

/// Builds a cluster with three voters and one running instance per node, and runs all phases.
///
/// # Panics
/// If `n_nodes` is below [`SCALE_NODES_MIN`], the master changes although it was not killed, or a
/// guest is not reported as running after a phase.
#[must_use]
pub fn measure_scale(n_nodes: usize) -> Vec<PhaseCost> {
    assert!(n_nodes >= SCALE_NODES_MIN, "at least {SCALE_NODES_MIN} nodes are needed");
    simulate(async move {
        let mut cluster = build(n_nodes).await;
        let mut costs = Vec::new();
        for phase in [Phase::Idle, Phase::VerifyLive, Phase::RestartRegularNodes, Phase::KillMaster]
        {
            costs.push(measure_phase(&mut cluster, phase).await);
        }
        costs
    })
}

async fn build(n_nodes: usize) -> SimCluster {
    let mut cluster = SimCluster::with_pool(1, n_nodes, N_VOTERS as u32).await;
    cluster.wait_for_raft_members(N_VOTERS, 0).await;
    let client = cluster.client();
    let numbers: Vec<usize> = (1..=n_nodes).collect();
    for batch in numbers.chunks(BATCH) {
        let creations = batch.iter().map(|n| ops::create(&format!("web{n}"), MachineNumber(*n)));
        for job in client.submit_ops(creations).await.expect("the jobs are accepted") {
            client.wait(job).await.expect_success();
        }
    }
    tokio::time::sleep(PHASE_DURATION).await;
    cluster
}

async fn measure_phase(cluster: &mut SimCluster, phase: Phase) -> PhaseCost {
    let n_nodes = cluster.machines.len();
    let client = cluster.client_at(SECOND);
    let term = cluster.state().term;
    let before = read_traffic(cluster);
    let end = Instant::now() + PHASE_DURATION;
    match phase {
        Phase::Idle => {}
        Phase::VerifyLive => drop(client.run_ok(ops::verify_live()).await),
        Phase::RestartRegularNodes => {
            let regular = (N_VOTERS + 1..=n_nodes).map(MachineNumber);
            for machine in regular.clone() {
                cluster.crash(machine);
            }
            for machine in regular {
                cluster.power_on(machine).await.expect("the machine starts");
            }
        }
        Phase::KillMaster => cluster.crash(FIRST),
    }
    tokio::time::sleep_until(end.max(Instant::now() + PHASE_DURATION / 2)).await;
    let after = read_traffic(cluster);

    let is_killed = phase == Phase::KillMaster;
    assert_eq!(cluster.state().term != term, is_killed, "{phase:?}: whether the master changed");
    let statuses = client.list_column::<String>(Resource::Instance, "status", &[]).await;
    let statuses = statuses.expect("the master answers");
    let n_running = statuses.iter().filter(|status| *status == "running").count();
    assert_eq!(n_running, n_nodes - usize::from(is_killed), "{phase:?}: running guests");
    PhaseCost {
        phase,
        regular: divide(&before[N_VOTERS..], &after[N_VOTERS..], n_nodes - N_VOTERS),
        voters: divide(&before[..N_VOTERS], &after[..N_VOTERS], n_nodes),
    }
}

fn read_traffic(cluster: &SimCluster) -> Vec<SimTraffic> {
    let network = &cluster.environment.network;
    cluster.machines.iter().map(|machine| network.traffic_of(machine.id())).collect()
}

/// Adds up the traffic between two readings, and divides it by `n_nodes`.
fn divide(before: &[SimTraffic], after: &[SimTraffic], n_nodes: usize) -> TrafficPerNode {
    let share = |count: u64| count as f64 / n_nodes as f64;
    let mut traffic = TrafficPerNode::default();
    for (before, after) in before.iter().zip(after) {
        traffic.messages += share(after.n_messages - before.n_messages);
        traffic.bytes += share(after.n_bytes - before.n_bytes);
        traffic.handshakes += share(after.n_handshakes - before.n_handshakes);
    }
    traffic
}
