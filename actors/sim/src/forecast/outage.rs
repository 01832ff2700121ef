//! Simulates an outage: first without intervention, then with an operator who follows
//! `docs/failures.md`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use gantry_daemon::DaemonError;
use gantry_daemon::recovery::read_state;
use gantry_engine::state::ClusterState;
use gantry_model::config::{AdminState, Instance};
use gantry_model::forecast::{Forecast, Scenario, StoppedInstance};
use gantry_model::ids::NodeUuid;
use gantry_model::names::{NodeName, PciPoolName};
use gantry_model::opcodes::{InstanceFailover, NodeSetParams, SHUTDOWN_TIMEOUT};
use gantry_model::units::Millis;
use tokio::time::Instant;

use super::obstacles;
use super::simulated_cluster::SimulatedCluster;
use crate::fake_backend_name;

/// How long the cluster runs without intervention: a minute until it declares a node dead, plus
/// time for two retries.
const UNATTENDED_TIME: Duration = Duration::from_secs(300);

/// How long to wait if no automatic failover is possible; enough for an election.
const ELECTION_TIME: Duration = Duration::from_secs(30);

/// How long an operator waits for a job.
const JOB_TIMEOUT: Duration = Duration::from_secs(300);

/// The stack size of the simulation's thread. Unoptimised builds have large futures.
const STACK_BYTES: usize = 32 << 20;

/// Simulates `scenario` on a separate thread, because a simulation needs its own runtime and clock.
pub async fn forecast(scenario: Scenario) -> Result<Forecast, DaemonError> {
    let (result_tx, result_rx) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().name("simulation".into()).stack_size(STACK_BYTES);
    let run = move || {
        // In a gateway's log, the simulated power cuts and elections would look real.
        let _silenced = tracing::subscriber::set_default(tracing::subscriber::NoSubscriber::new());
        drop(result_tx.send(gantry_runtime::simulate(Box::pin(run_scenario(&scenario)))));
    };
    thread.spawn(run).map_err(DaemonError::context("start a thread"))?;
    result_rx.await.map_err(DaemonError::context("the simulation has crashed"))?
}

async fn run_scenario(scenario: &Scenario) -> Result<Forecast, DaemonError> {
    let mut saved = read_state(&scenario.state)?;
    for name in &scenario.user_down {
        let id = saved.state.instance_names.get(name).copied();
        if let Some(instance) = id.and_then(|id| saved.state.instances.get_mut(&id)) {
            std::sync::Arc::make_mut(instance).admin_state = AdminState::Down;
        }
    }
    let real = &saved.state;
    let mut sim = SimulatedCluster::build(&saved, scenario).await?;
    let failing = |node| real.nodes.get(&node).filter(|node| scenario.failing.contains(&node.name));
    let up = real.instance_names.values().filter_map(|id| real.instances.get(id));
    let up: Vec<&Instance> =
        up.filter(|instance| instance.admin_state == AdminState::Up).map(AsRef::as_ref).collect();
    let stop = |instance: &&Instance| {
        let name = instance.name.clone();
        let node = failing(instance.primary)?.name.clone();
        Some(StoppedInstance { name, node, new_node: None, after: None, obstacle: None })
    };
    let loses_replica = |instance: &&&Instance| {
        failing(instance.primary).is_none() && instance.standby_node().and_then(failing).is_some()
    };
    let mut forecast = Forecast {
        master: None,
        election: None,
        stopped: up.iter().filter_map(stop).collect(),
        unprotected: up
            .iter()
            .filter(loses_replica)
            .map(|instance| instance.name.clone())
            .collect(),
    };
    for node in real.nodes.keys().filter(|node| failing(**node).is_some()) {
        sim.cut_power(*node).await;
    }
    run_unattended(&mut sim, real, &mut forecast).await?;
    let has_majority = sim.has_majority().await;
    let Some(unattended_state) = sim.state().filter(|_| has_majority) else {
        forecast.master = None;
        forecast.election = None;
        for stopped in &mut forecast.stopped {
            stopped.obstacle = Some(obstacles::no_master_obstacle());
        }
        forecast.stopped.extend(find_watchdog_resets(real, scenario, &up));
        return Ok(forecast);
    };
    let mut manual = Vec::new();
    for stopped in forecast.stopped.iter_mut().filter(|stopped| stopped.new_node.is_none()) {
        let Some(instance) = real.instance_by_name(&stopped.name) else { continue };
        stopped.obstacle = obstacles::storage_obstacle(real, instance, scenario);
        if stopped.obstacle.is_none() {
            stopped.obstacle =
                Some(obstacles::explain_missing_failover(real, &unattended_state, instance));
            manual.push((instance.as_ref(), stopped));
        }
    }
    if !manual.is_empty() {
        act_as_operator(&mut sim, real, &unattended_state, scenario, manual).await?;
    }
    Ok(forecast)
}

/// The instances on the surviving nodes that cannot renew their leases without a majority.
fn find_watchdog_resets(
    real: &ClusterState,
    scenario: &Scenario,
    running: &[&Instance],
) -> Vec<StoppedInstance> {
    let mut stopped = Vec::new();
    for instance in running {
        let Some(node) = real.nodes.get(&instance.primary) else { continue };
        if node.fencing.lease.is_some() && !scenario.failing.contains(&node.name) {
            stopped.push(StoppedInstance {
                name: instance.name.clone(),
                node: node.name.clone(),
                new_node: None,
                after: None,
                obstacle: Some(obstacles::watchdog_obstacle()),
            });
        }
    }
    stopped
}

/// Runs the cluster without intervention, and records the master and when each instance restarts.
async fn run_unattended(
    sim: &mut SimulatedCluster,
    real: &ClusterState,
    forecast: &mut Forecast,
) -> Result<(), DaemonError> {
    let start = Instant::now();
    let elapsed = || Millis(u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX));
    let is_automatic = real.cluster.as_ref().is_some_and(|cluster| cluster.settings.auto_failover);
    let may_move = |stopped: &StoppedInstance| {
        let instance = real.instance_by_name(&stopped.name);
        is_automatic
            && stopped.after.is_none()
            && instance.is_some_and(|instance| real.failover_blocker(instance).is_none())
    };
    while start.elapsed()
        < if forecast.stopped.iter().any(may_move) { UNATTENDED_TIME } else { ELECTION_TIME }
    {
        sim.tick().await?;
        let state = sim.state();
        let master = state.as_ref().and_then(|state| state.nodes.get(&state.master?));
        forecast.master = master.map(|node| node.name.clone());
        let Some(state) = state.as_ref() else { continue };
        if state.master != real.master && forecast.election.is_none() {
            forecast.election = Some(elapsed());
        }
        let has_moved = |stopped: &&mut StoppedInstance| {
            stopped.after.is_none()
                && primary_node(state, stopped).is_some_and(|node| node != stopped.node)
        };
        let moved: Vec<&mut StoppedInstance> =
            forecast.stopped.iter_mut().filter(has_moved).collect();
        if moved.is_empty() {
            continue;
        }
        let running =
            sim.env.guests.list_guests().await.map_err(DaemonError::context("list guests"))?;
        for stopped in moved {
            let id = state.instance_names.get(&stopped.name);
            let node = primary_node(state, stopped);
            let fake_node = node.as_ref().map(|node| fake_backend_name(node.as_str()));
            let mut guests = running.iter().filter(|guest| Some(&guest.instance) == id);
            if guests.any(|guest| guest.executes && Some(&guest.node) == fake_node.as_ref()) {
                stopped.new_node = node;
                stopped.after = Some(elapsed());
            }
        }
    }
    Ok(())
}

fn primary_node(state: &ClusterState, stopped: &StoppedInstance) -> Option<NodeName> {
    let instance = state.instance_by_name(&stopped.name)?;
    Some(state.nodes.get(&instance.primary)?.name.clone())
}

/// Marks the failed nodes offline and fails the instances over, the largest first. Instances
/// without a secondary go to the node with the most free memory, among those with their devices.
async fn act_as_operator(
    sim: &mut SimulatedCluster,
    real: &ClusterState,
    current: &ClusterState,
    scenario: &Scenario,
    mut instances: Vec<(&Instance, &mut StoppedInstance)>,
) -> Result<(), DaemonError> {
    let online = scenario
        .failing
        .iter()
        .filter(|name| current.node_by_name(name).is_some_and(|node| !node.offline));
    let offline = |name: &NodeName| {
        let op = NodeSetParams::new(name.clone());
        NodeSetParams { offline: Some(true), force: true, auto_promote: true, ..op }.into()
    };
    let marked = sim.run_jobs(online.map(offline).collect(), JOB_TIMEOUT).await?;
    if let Some(fault) = marked.into_iter().find_map(Result::err) {
        for (_, stopped) in &mut instances {
            stopped.obstacle = Some(obstacles::failed_job_obstacle(&fault));
        }
        return Ok(());
    }
    let defaults =
        real.cluster.as_ref().map(|cluster| cluster.beparams.clone()).unwrap_or_default();
    let memory = |instance: &Instance| i64::from(instance.beparams.apply_to(&defaults).maxmem);
    let targets = real.nodes.values().filter(|node| {
        node.vm_capable
            && !node.offline
            && !node.is_unallocatable()
            && !scenario.failing.contains(&node.name)
    });
    let free_mib = |name| scenario.free_memory.get(name).map_or(0, |mib| mib.0.cast_signed());
    let mut free: BTreeMap<NodeUuid, i64> =
        targets.map(|node| (node.uuid, free_mib(&node.name))).collect();
    for moved in current.instances.values() {
        if real
            .instance_by_name(&moved.name)
            .is_some_and(|original| original.primary != moved.primary)
        {
            free.entry(moved.primary).and_modify(|free| *free -= memory(moved));
        }
    }
    instances.sort_by_key(|(instance, _)| {
        (instance.standby_node().is_none(), Reverse(memory(instance)))
    });
    let mut ops = Vec::new();
    let mut tried = Vec::new();
    let mut taken_devices = BTreeMap::<(NodeUuid, PciPoolName), usize>::new();
    for (instance, stopped) in instances {
        let group = real.group_of(instance.primary);
        let in_group = free.iter().filter(|(node, _)| real.group_of(**node) == group);
        let demand = real.pci_demand(instance);
        let has_devices = |node: NodeUuid| {
            demand.iter().all(|(pool, n_needed)| {
                let n_present =
                    current.pci_devices_on(node).filter(|(own, _)| *own == pool).count();
                let n_taken = taken_devices.get(&(node, pool.clone())).copied().unwrap_or(0);
                current.count_used_pci_devices(pool, node, None) + n_taken + n_needed <= n_present
            })
        };
        let emptiest = in_group.max_by_key(|(node, free)| (has_devices(**node), **free));
        let emptiest = emptiest.map(|(node, _)| *node);
        let Some(target) =
            instance.standby_node().or(emptiest).and_then(|node| real.nodes.get(&node))
        else {
            stopped.obstacle = Some(obstacles::no_node_obstacle());
            continue;
        };
        free.entry(target.uuid).and_modify(|free| *free -= memory(instance));
        for (pool, n_needed) in demand {
            *taken_devices.entry((target.uuid, pool)).or_default() += n_needed;
        }
        ops.push(failover(instance, &target.name).into());
        tried.push((stopped, target.name.clone()));
    }
    for ((stopped, target), outcome) in tried.into_iter().zip(sim.run_jobs(ops, JOB_TIMEOUT).await?)
    {
        match outcome {
            Ok(()) => stopped.new_node = Some(target),
            Err(fault) => stopped.obstacle = Some(obstacles::failed_job_obstacle(&fault)),
        }
    }
    Ok(())
}

fn failover(instance: &Instance, target: &NodeName) -> InstanceFailover {
    InstanceFailover {
        instance_name: instance.name.clone(),
        shutdown_timeout: SHUTDOWN_TIMEOUT,
        ignore_consistency: false,
        unattended: false,
        target_node: instance.standby_node().is_none().then(|| target.clone()),
        iallocator: None,
        ignore_ipolicy: true,
    }
}
