//! A simulated copy of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gantry_daemon::DaemonError;
use gantry_engine::state::{Applied, ClusterState, Command, InitCluster, STATE_LEVEL};
use gantry_link::sim::SimConfig;
use gantry_model::config::async_replica::AsyncReplica;
use gantry_model::config::job_filters::JobFilter;
use gantry_model::config::pci::{PciPool, PciPoolKind};
use gantry_model::config::{
    AdminState, Cluster, DiskTemplate, Instance, InstanceSettings, Node, NodeChange, NodeGroup,
    NodeOverrides,
};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::forecast::Scenario;
use gantry_model::ids::NodeUuid;
use gantry_model::messages::{SubmitJobs, cluster_path};
use gantry_model::opcodes::{DiskRequest, InstanceCreate, JobStatus, NewJob, OpRequest};
use gantry_model::params::HypervisorKind;
use gantry_model::units::{MiB, Timestamp};
use gantry_store::{Leadership, SavedState, Snapshot, Store};
use gantry_wire::RequestId;
use tokio::time::{Instant, sleep};

use crate::{Machine, MachineNumber, OOB_PROGRAM, SimEnvironment};

/// The simulation's seed. It is fixed, so that the same scenario always gives the same forecast.
const SEED: u64 = 1;

/// How often the simulation is polled, in simulated time. This determines the precision of the
/// times in the forecast.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Timeout, in simulated time, for setup steps that are expected to succeed.
const SETUP_TIMEOUT: Duration = Duration::from_secs(600);

/// Number of jobs submitted at once. The queue holds and remembers a few thousand.
const JOBS_PER_BATCH: usize = 1_000;

/// A creation time that is before the start of the simulated clocks.
const LONG_AGO: Timestamp = Timestamp(0);

pub(super) struct SimulatedCluster {
    pub(super) env: SimEnvironment,
    machines: Vec<Machine>,
}

fn internal_error(what: &str) -> DaemonError {
    DaemonError::Input(format!("in the simulation, {what}; please report this as a bug"))
}

impl SimulatedCluster {
    /// Builds a copy of the cluster. Instances are copied only in the groups of the failing nodes,
    /// because a failover never leaves its group.
    pub(super) async fn build(
        saved: &SavedState,
        scenario: &Scenario,
    ) -> Result<Self, DaemonError> {
        let real = &saved.state;
        let (Some(cluster), Some(master)) = (&real.cluster, real.master) else {
            return Err(DaemonError::Input("the state has no cluster".to_owned()));
        };
        let failing = scenario.failing.iter().filter_map(|name| real.node_by_name(name));
        let groups: BTreeSet<_> = failing.map(|node| node.group).collect();
        let instances = groups.iter().flat_map(|group| real.instances_in(*group));
        let instances: Vec<&Instance> = instances.map(AsRef::as_ref).collect();
        let env = SimEnvironment::new(SEED, cluster.candidate_pool_size, SimConfig::default());
        let mut sim = Self { env, machines: Vec::new() };
        sim.add_machines(real, master, scenario, &instances);
        sim.start(saved, cluster).await?;
        let creations = instances
            .iter()
            .map(|instance| create_opcode(real, instance, scenario).into())
            .collect();
        if let Some(fault) =
            sim.run_jobs(creations, SETUP_TIMEOUT).await?.into_iter().find_map(Result::err)
        {
            return Err(DaemonError::Refused { attempted: "copy an instance", fault });
        }
        sim.adopt_settings(real, cluster).await?;
        Ok(sim)
    }

    /// Adds the machines, the master first. Each has as much free memory as the real node once its
    /// guests are running.
    fn add_machines(
        &mut self,
        real: &ClusterState,
        master: NodeUuid,
        scenario: &Scenario,
        instances: &[&Instance],
    ) {
        let defaults =
            real.cluster.as_ref().map(|cluster| cluster.beparams.clone()).unwrap_or_default();
        let mut used: BTreeMap<NodeUuid, u64> = BTreeMap::new();
        for instance in instances.iter().filter(|instance| instance.admin_state == AdminState::Up) {
            *used.entry(instance.primary).or_default() +=
                u64::from(instance.beparams.apply_to(&defaults).maxmem);
        }
        let mut nodes: Vec<&Arc<Node>> = real.nodes.values().collect();
        nodes.sort_by_key(|node| node.uuid != master);
        for (number, node) in (1..).map(MachineNumber).zip(nodes) {
            let mut machine = Machine::new(number, node.uuid, node.name.clone(), master, &self.env);
            let free = scenario.free_memory.get(&node.name).copied().unwrap_or_default();
            let bytes = (free.0 + used.get(&node.uuid).copied().unwrap_or_default()) << 20;
            machine.resources.memory_available_bytes = bytes;
            machine.resources.memory_total_bytes = bytes + (1 << 30);
            self.machines.push(machine);
        }
    }

    /// Bootstraps the cluster. Only the real voters start as candidates, so the same nodes vote.
    async fn start(&mut self, saved: &SavedState, real: &Cluster) -> Result<(), DaemonError> {
        let state = &saved.state;
        let node = |machine: &Machine| {
            let real = &state.nodes[&machine.node];
            let address = self.env.network.addr(machine.id()).to_string();
            let oob_program = state.has_working_power_control(real).then(|| OOB_PROGRAM.to_owned());
            Node {
                master_candidate: saved.voters.contains(&real.uuid) && !real.witness,
                master_capable: real.master_capable,
                vm_capable: real.vm_capable,
                witness: real.witness,
                ndparams: NodeOverrides { oob_program, ..NodeOverrides::default() },
                ..Node::new(real.uuid, real.name.clone(), address, real.group, LONG_AGO)
            }
        };
        let mut nodes: Vec<Node> = self.machines.iter().map(node).collect();
        let first = nodes.remove(0);
        let group = |real: &Arc<NodeGroup>| {
            let mut group = NodeGroup::new(real.uuid, real.name.clone(), LONG_AGO);
            group.settings.ndparams.watchdog = real.settings.ndparams.watchdog;
            group.settings.ndparams.watchdog_timeout = real.settings.ndparams.watchdog_timeout;
            group
        };
        let cluster = Cluster {
            enabled_hypervisors: vec![HypervisorKind::Fake],
            enabled_disk_templates: [
                DiskTemplate::Fake,
                DiskTemplate::FakeMirrored,
                DiskTemplate::Diskless,
            ]
            .into(),
            beparams: real.beparams.clone(),
            candidate_pool_size: real.candidate_pool_size,
            max_running_jobs: real.max_running_jobs,
            ..Cluster::new(real.uuid, real.name.clone(), LONG_AGO)
        };
        let others = state.groups.values().filter(|other| other.uuid != first.group);
        let mut deltas: Vec<_> =
            others.map(|other| ConfigDelta::GroupAdd(group(other).into())).collect();
        deltas.extend(nodes.into_iter().map(|node| ConfigDelta::NodeAdd(node.into())));
        let master = first.uuid;
        let group = group(&state.groups[&first.group]);
        let entry = InitCluster { cluster, group, node: first, level: STATE_LEVEL };
        let platform = self.machines[0].create_boot_platform(&self.env);
        self.machines[0].log_parts().bootstrap(master, &platform, entry).await?;
        self.boot(0).await?;
        self.machines[0].wait_for_leader().await;
        self.change_config(deltas).await?;
        for index in 1..self.machines.len() {
            self.boot(index).await?;
        }
        let has_voters = |sim: &Self| {
            sim.store().is_some_and(|store| store.members().voters == [saved.voters.clone()])
        };
        if self.run_until(SETUP_TIMEOUT, has_voters).await? {
            Ok(())
        } else {
            Err(DaemonError::Input("the voting nodes are changing; try again".into()))
        }
    }

    /// Copies the remaining settings, which would have prevented the creation of the instances.
    async fn adopt_settings(
        &mut self,
        state: &ClusterState,
        real: &Cluster,
    ) -> Result<(), DaemonError> {
        let simulated = self.state().ok_or_else(|| internal_error("there is no master"))?;
        let mut cluster = Cluster::clone(
            simulated.cluster.as_ref().ok_or_else(|| internal_error("there is no cluster"))?,
        );
        cluster.settings.auto_failover = real.settings.auto_failover;
        cluster.settings.queue_drained = real.settings.queue_drained;
        let mut deltas =
            vec![ConfigDelta::ClusterSet { expected: cluster.serial, cluster: cluster.into() }];
        for node in
            state.nodes.values().filter(|node| simulated.nodes[&node.uuid].role() != node.role())
        {
            let change = NodeChange::from_role(node.role()).into();
            deltas.push(ConfigDelta::NodeChange { node: node.uuid, expected: None, change });
        }
        deltas.extend(copy_constraints(state, real, &simulated));
        let copy_filter = |filter: &Arc<JobFilter>| JobFilter {
            watermark: simulated.last_job,
            ..JobFilter::clone(filter)
        };
        deltas.extend(
            state.filters.values().map(|filter| ConfigDelta::FilterSet(copy_filter(filter).into())),
        );
        for node in state.nodes.values().filter(|node| node.in_maintenance) {
            let change = NodeChange::from_maintenance(true).into();
            deltas.push(ConfigDelta::NodeChange { node: node.uuid, expected: None, change });
        }
        self.change_config(deltas).await?;
        for node in state.nodes.values().filter(|node| node.offline) {
            self.cut_power(node.uuid).await;
        }
        // Give the other candidates time to get the log, and all nodes time to report their memory.
        self.run_until(Duration::from_secs(15), |_| false).await.map(drop)
    }

    async fn change_config(&self, deltas: Vec<ConfigDelta>) -> Result<(), DaemonError> {
        let store = self.store().ok_or_else(|| internal_error("there is no master"))?;
        let command = Command::Config { term: store.snapshot().term, deltas };
        let attempted = "copy the configuration";
        match store
            .propose(command, SETUP_TIMEOUT)
            .await
            .map_err(DaemonError::context(attempted))?
            .applied
        {
            Applied::Refused(fault) => Err(DaemonError::Refused { attempted, fault }),
            _ => Ok(()),
        }
    }

    async fn boot(&mut self, index: usize) -> Result<(), DaemonError> {
        self.machines[index].crash();
        // Let the tasks of the old boot be polled once, which drops them.
        sleep(Duration::from_millis(1)).await;
        let members = self.machines.iter().filter(|machine| machine.holds_log).map(Machine::id);
        let members: Vec<_> = members.collect();
        self.machines[index].boot(&self.env, None, &members).await
    }

    pub(super) async fn cut_power(&mut self, node: NodeUuid) {
        if let Some(machine) = self.machines.iter_mut().find(|machine| machine.node == node) {
            machine.crash();
            self.env.management.switch_off(machine.name.as_str()).await;
        }
    }

    fn master(&self) -> Option<&Machine> {
        let leads = |store: &Store| {
            *store.leadership().borrow() == Leadership::Leader
                && store.snapshot().master == Some(store.node())
        };
        self.machines.iter().find(|machine| machine.store().is_some_and(leads))
    }

    fn store(&self) -> Option<&Store> {
        self.master()?.store()
    }

    /// Returns the master's state, or `None` while there is no master.
    pub(super) fn state(&self) -> Option<Snapshot> {
        self.store().map(Store::snapshot)
    }

    /// Whether there is a master with a majority. A master that loses it does not step down.
    pub(super) async fn has_majority(&self) -> bool {
        match self.store() {
            Some(store) => store.read_index(Duration::from_secs(5)).await.is_ok(),
            None => false,
        }
    }

    /// Advances the simulation by one poll interval, and lets the daemons join or leave the Raft
    /// group as they were told.
    pub(super) async fn tick(&mut self) -> Result<(), DaemonError> {
        for machine in self.machines.iter_mut().filter(|machine| !machine.is_down()) {
            machine.change_role(&self.env).await?;
        }
        sleep(POLL_INTERVAL).await;
        Ok(())
    }

    /// Runs the simulation until `condition` holds. Returns `false` on timeout.
    async fn run_until(
        &mut self,
        timeout: Duration,
        condition: impl Fn(&Self) -> bool,
    ) -> Result<bool, DaemonError> {
        let deadline = Instant::now() + timeout;
        while !condition(self) {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            self.tick().await?;
        }
        Ok(true)
    }

    /// Runs each opcode as a job and returns the outcomes. `timeout` applies to each batch.
    pub(super) async fn run_jobs(
        &mut self,
        ops: Vec<OpRequest>,
        timeout: Duration,
    ) -> Result<Vec<Result<(), Fault>>, DaemonError> {
        let mut outcomes = Vec::new();
        for batch in ops.chunks(JOBS_PER_BATCH) {
            let running = self.master().and_then(|master| master.running.as_ref());
            let system =
                running.ok_or_else(|| internal_error("there is no master"))?.assembly.system();
            let request = RequestId(system.platform().random_uuid());
            let jobs = batch.iter().map(|op| NewJob { ops: vec![op.clone()] }).collect();
            let asked = system
                .actor_ref::<SubmitJobs>(cluster_path())
                .ask(SubmitJobs { request, jobs, ignores_drain: false }, SETUP_TIMEOUT);
            let jobs = asked.await.map_err(DaemonError::context("submit jobs"))?;
            let jobs = jobs.unwrap_or_else(|fault| vec![Err(fault); batch.len()]);
            let have_ended =
                |state: Snapshot| jobs.iter().flatten().all(|job| !state.unfinished.contains(job));
            self.run_until(timeout, |sim| sim.state().is_some_and(have_ended)).await?;
            let state = self.state().ok_or_else(|| internal_error("there is no master"))?;
            outcomes.extend(jobs.into_iter().map(|job| {
                match state.jobs.get(&job?) {
                    Some(job) if job.status() == JobStatus::Success => Ok(()),
                    job => Err(job
                        .and_then(|job| job.ops.iter().find_map(|op| op.fault.clone()))
                        .unwrap_or_else(|| {
                            Fault::new(
                                FaultCode::WrongState,
                                "its job does not run; a filter may pause it",
                            )
                        })),
                }
            }));
        }
        Ok(outcomes)
    }
}

/// Returns the opcode that creates a fake instance with the same failover options as `instance`.
fn create_opcode(real: &ClusterState, instance: &Instance, scenario: &Scenario) -> InstanceCreate {
    let name = |node: NodeUuid| real.nodes.get(&node).map(|node| node.name.clone());
    // A replica stands in for a mirror if the instance may start there unattended.
    let may_start = |replica: &&AsyncReplica| {
        replica.loss_max.is_some() && real.recovery_point(instance).is_some()
    };
    let replica = instance.async_replica.as_deref().filter(may_start).map(|replica| replica.node);
    let secondary =
        instance.secondary.filter(|_| !scenario.degraded.contains(&instance.name)).or(replica);
    let template = match secondary {
        Some(_) => DiskTemplate::FakeMirrored,
        None if instance.disk_template.is_reachable_everywhere() => DiskTemplate::Diskless,
        None => DiskTemplate::Fake,
    };
    let disk = DiskRequest { size: MiB(1), ..DiskRequest::default() };
    InstanceCreate {
        pnode: name(instance.primary),
        snode: secondary.and_then(name),
        disks: Vec::from_iter((template != DiskTemplate::Diskless).then_some(disk)),
        beparams: instance.beparams.clone(),
        os_type: Some("noop".to_owned()),
        start: instance.admin_state == AdminState::Up,
        ignore_ipolicy: true,
        ..InstanceCreate::new(instance.name.clone(), template)
    }
}

/// Copies what restricts the nodes of instances. The copies have no NICs, so they take their
/// virtual functions as whole devices.
fn copy_constraints(
    real: &ClusterState,
    cluster: &Cluster,
    simulated: &ClusterState,
) -> Vec<ConfigDelta> {
    let pools = cluster.pci_pools.iter().map(|(name, pool)| {
        let pool = PciPool { kind: PciPoolKind::Devices, ..pool.clone() };
        ConfigDelta::PciPool { name: name.clone(), pool: Some(pool) }
    });
    let instances = simulated.instances.values().filter_map(|copy| {
        let original = real.instance_by_name(&copy.name)?;
        let demand = real.pci_demand(original).into_iter();
        let settings = InstanceSettings {
            pci_devices: demand.flat_map(|(pool, count)| vec![pool; count]).collect(),
            affinity: original.settings.affinity.clone(),
            ..InstanceSettings::default()
        };
        let change = (!settings.is_default()).then(|| InstanceChange::Settings(settings.into()))?;
        Some(ConfigDelta::InstanceChange { instance: copy.uuid, expected: None, change })
    });
    pools.chain(instances).collect()
}
