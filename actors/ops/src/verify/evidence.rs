//! The health checks that `verify` sends to nodes, and the evidence built from their answers.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use gantry_engine::query::ObservedState;
use gantry_engine::state::ClusterState;
use gantry_model::config::disks::{Lookup, StoragePool};
use gantry_model::config::drills::drill_copy_name;
use gantry_model::config::{Cluster, Disk, DiskTemplate, Instance, Node, Volume};
use gantry_model::ids::{DiskUuid, GroupUuid, NodeUuid};
use gantry_model::jobs::steps::{StepAction, StepRecord};
use gantry_model::messages::Report;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::OpCode;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::DiskCreate;
use gantry_model::rpc::facts::{Fact, FactQuery, Facts};
use gantry_model::rpc::report::ReportEvent;
use gantry_model::units::Timestamp;
use gantry_model::verify::{Code, DiskDefect, HealthCheck, HealthReport};

use crate::steps::pools::ClusterPools;

/// Selects the disks whose existence is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckDepth {
    /// Only disks that can be checked without running a program for each.
    Routine,
    /// Also disks in Ceph and Gluster.
    Live,
}

impl CheckDepth {
    pub(super) fn includes(self, disk: &Disk) -> bool {
        match disk.template().features().lookup {
            Lookup::Local => true,
            Lookup::Remote => self == Self::Live,
            Lookup::Attach => false,
        }
    }
}

/// The instances and nodes that running jobs have started to change.
#[derive(Clone, Debug, Default)]
pub struct ActiveChanges {
    pub instances: BTreeSet<InstanceName>,
    pub nodes: BTreeSet<NodeUuid>,
    /// The disks that they create, which the configuration may not have yet.
    pub new_disks: BTreeSet<DiskUuid>,
}

impl ActiveChanges {
    /// Adds the instances and nodes that the unfinished jobs in `state` are changing.
    pub fn with_running_jobs(mut self, state: &ClusterState) -> Self {
        let ops =
            state.unfinished.iter().filter_map(|job| state.jobs.get(job)).flat_map(|job| &job.ops);
        for op in ops.filter(|op| !op.status.is_final() && !op.steps.is_empty()) {
            // A new instance is in the configuration before its guest starts.
            match &op.input.op {
                OpCode::InstanceCreate(op) => self.instances.extend([op.instance_name.clone()]),
                OpCode::InstanceClone(op) => self.instances.extend([op.new_name.clone()]),
                OpCode::BackupDrill(op) => {
                    self.instances.extend(drill_copy_name(&op.instance_name));
                }
                OpCode::InstanceRename(op) => self.instances.extend([op.new_name.clone()]),
                _ => {}
            }
            let mut named = op.input.op.clone();
            self.instances
                .extend(named.referenced_names().instances.into_iter().map(|name| name.clone()));
            self.nodes.extend(op.steps.iter().filter_map(|record| match record.step.action {
                StepAction::Call { node, .. } => Some(node),
                _ => None,
            }));
            let creations = op.steps.iter().filter_map(StepRecord::call::<DiskCreate>);
            self.new_disks.extend(creations.map(|call| call.disk.uuid));
        }
        self
    }
}

/// Builds the health check for each online node that `is_selected` accepts.
pub fn build_health_checks(
    state: &ClusterState,
    depth: CheckDepth,
    is_selected: &dyn Fn(NodeUuid) -> bool,
) -> BTreeMap<NodeUuid, HealthCheck> {
    let mut checks = BTreeMap::new();
    let mut bridges = BTreeMap::<GroupUuid, BTreeSet<String>>::new();
    let Some(cluster) = &state.cluster else { return checks };
    let programs = state.nodes.values().filter_map(|node| state.power_program(node));
    let mut oob_programs: Vec<String> = programs.collect();
    oob_programs.sort_unstable();
    oob_programs.dedup();
    let cluster_pools = ClusterPools::collect(state, cluster);
    for node in state.nodes.values().filter(|node| !node.offline && is_selected(node.uuid)) {
        let mut check = base_health_check(state, cluster, node, &oob_programs);
        check.pools.extend(cluster_pools.needed_on(node).cloned());
        check.lists_san_volumes = depth == CheckDepth::Live;
        checks.insert(node.uuid, check);
    }
    for instance in state.instances.values() {
        for node in instance.nodes() {
            let disks = instance.disks.iter().filter(|disk| depth.includes(disk));
            if let Some(check) = checks.get_mut(&node) {
                check.disks.extend(disks.map(|disk| instance.volume(disk, node)));
                check.snapshot_volumes.extend(super::snapshots::expected_volumes(instance, node));
                add_providers(check, cluster, instance);
            }
        }
        if let Some(replica) = &instance.async_replica
            && let Some(check) = checks.get_mut(&replica.node)
        {
            let disks = replica.disks.iter().filter(|disk| depth.includes(disk));
            check.disks.extend(disks.map(|disk| instance.volume(disk, replica.node)));
        }
        for (_, path) in super::guest_files::list(cluster, instance) {
            for node in super::guest_files::possible_hosts(state, instance) {
                if let Some(check) = checks.get_mut(&node.uuid) {
                    check.guest_files.insert(path.clone());
                }
            }
        }
        let group = state.group_of(instance.primary).zip(state.defaults_on(instance.primary));
        let is_real = instance.hypervisor() != HypervisorKind::Fake;
        let Some((group, defaults)) = group.filter(|_| is_real) else { continue };
        let nics = instance.nics.iter().map(|nic| defaults.nic_parameters(nic));
        let links = nics.filter(|nic| {
            let link = nic.mode.link_kind();
            link.is_interface() && link.is_external()
        });
        bridges.entry(group).or_default().extend(links.map(|nic| nic.link));
    }
    for detached in state.detached.values() {
        let Disk { uuid, instance, index, size, mode, ref location, .. } = detached.disk;
        for node in &detached.nodes {
            let location = location.clone();
            let replica = None;
            let firmware = None;
            let disk = Volume { uuid, instance, index, size, mode, replica, firmware, location };
            if let Some(check) = checks.get_mut(node) {
                check.disks.push(disk.clone());
            }
        }
    }
    for (node, check) in checks.iter_mut().filter(|(_, check)| !check.hypervisors.is_empty()) {
        let group_bridges = state.group_of(*node).and_then(|group| bridges.get(&group));
        check.bridges.extend(group_bridges.into_iter().flatten().cloned());
        let devices = state.pci_devices_on(*node);
        check.pci_devices.extend(devices.map(|(pool, device)| (pool.clone(), device.clone())));
    }
    assign_neighbors(state, depth, &mut checks);
    checks
}

/// Makes a node check that it has the providers which `instance` needs.
fn add_providers(check: &mut HealthCheck, cluster: &Cluster, instance: &Instance) {
    if instance.hypervisor() == HypervisorKind::External {
        let hvparams = cluster.hvparams_of(instance);
        check.hypervisor_providers.extend(hvparams.provider().map(str::to_owned));
    }
    for provider in instance.disks.iter().filter_map(|disk| disk.location.provider()) {
        let pool = StoragePool::named(DiskTemplate::Ext, provider);
        if !check.pools.contains(&pool) {
            check.pools.push(pool);
        }
    }
}

/// The number of following nodes in its group that each node connects to in a routine check.
/// Checking all pairs would take 10,000 handshakes for 100 nodes.
const ROUTINE_NEIGHBORS_MAX: usize = 2;

/// The number of following nodes in its group that each node connects to with `--live`.
const LIVE_NEIGHBORS_MAX: usize = 32;

/// The number of connections that `--live` shares out in a group: all pairs of 33 nodes. A lower
/// value misses more blocked pairs; each connection costs two nodes a handshake.
const LIVE_PROBES_PER_GROUP: usize = (LIVE_NEIGHBORS_MAX + 1) * LIVE_NEIGHBORS_MAX;

/// The number of neighbors of each node in a group of `n_nodes`, which must not be zero.
fn count_neighbors(depth: CheckDepth, n_nodes: usize) -> usize {
    let n_wanted = match depth {
        CheckDepth::Routine => ROUTINE_NEIGHBORS_MAX,
        CheckDepth::Live => {
            (LIVE_PROBES_PER_GROUP / n_nodes).clamp(ROUTINE_NEIGHBORS_MAX, LIVE_NEIGHBORS_MAX)
        }
    };
    n_wanted.min(n_nodes - 1)
}

/// Assigns each node that can run guests the neighbors that it must connect to.
fn assign_neighbors(
    state: &ClusterState,
    depth: CheckDepth,
    checks: &mut BTreeMap<NodeUuid, HealthCheck>,
) {
    let mut rings = BTreeMap::<GroupUuid, Vec<&Node>>::new();
    let hosts = checks.iter().filter(|(_, check)| !check.hypervisors.is_empty());
    for node in hosts.filter_map(|(node, _)| state.nodes.get(node)) {
        rings.entry(node.group).or_default().push(node);
    }
    for ring in rings.values() {
        let n_neighbors = count_neighbors(depth, ring.len());
        for (position, node) in ring.iter().enumerate() {
            let next = ring.iter().cycle().skip(position + 1).take(n_neighbors);
            let next = next.map(|neighbor| (neighbor.uuid, neighbor.bulk_address_for(node)));
            checks.entry(node.uuid).or_default().neighbors.extend(next);
        }
    }
}

fn base_health_check(
    state: &ClusterState,
    cluster: &Cluster,
    node: &Node,
    oob: &[String],
) -> HealthCheck {
    let mut check = HealthCheck::default();
    if node.master_capable {
        check.oob_programs = oob.to_vec();
        check.master_ip_script = cluster.settings.use_external_mip_script;
    }
    if !node.runs_guests() {
        return check;
    }
    let has_pool = |template: &&DiskTemplate| template.is_on_lvm() || template.is_file_based();
    let pool =
        |template: &DiskTemplate| StoragePool::named(*template, (template.rules().pool)(cluster));
    let pools = cluster.enabled_disk_templates.iter().filter(has_pool).map(pool);
    let replicates = cluster
        .enabled_disk_templates
        .iter()
        .any(|template| template.features().network_replication);
    let images = cluster.images.iter().filter(|image| image.nodes.contains(&node.uuid));
    HealthCheck {
        hypervisors: cluster.enabled_hypervisors.clone(),
        images: images.map(|image| (image.uuid, image.name.clone())).collect(),
        pools: pools.filter(|pool| !pool.name().is_empty()).collect(),
        secondary_ip: node.own_secondary_ip().filter(|_| replicates),
        drbd_helper: cluster.settings.drbd_helper.clone(),
        exclusive_storage: state.has_exclusive_storage(node),
        watchdog: state.watchdog_timeout(node).is_some(),
        private_networks: (state.private_networks().filter(|_| cluster.has_real_guests()))
            .map(|(network, _)| (network.uuid, network.name.clone()))
            .collect(),
        ..check
    }
}

/// Why a node could not be examined.
#[derive(Debug)]
pub(super) struct ExaminationFailure {
    /// The code under which `verify` reports it.
    pub(super) code: Code,
    /// The error message from the node or from the connection to it.
    pub(super) reason: String,
}

/// A node's answer to a health check.
#[derive(Debug)]
pub struct HealthCheckRecord {
    /// The master's time when the answer arrived.
    pub received_at: Timestamp,
    /// A hash of the request. `None` if a job was changing the node, which makes part of the answer
    /// unreliable.
    request_digest: Option<u64>,
    /// The node's report, with its `disks` moved to the field below, or the reason for the failure.
    pub(super) result: Result<HealthReport, ExaminationFailure>,
    pub disks: BTreeMap<DiskUuid, DiskDefect>,
}

fn digest(check: &HealthCheck) -> u64 {
    let mut hasher = DefaultHasher::new();
    check.hash(&mut hasher);
    hasher.finish()
}

impl HealthCheckRecord {
    /// Records an answer. `is_stable` is false if a job may have changed the node during the check.
    pub fn new(check: &HealthCheck, answer: Fact, received_at: Timestamp, is_stable: bool) -> Self {
        let mut result = match answer {
            Fact::HealthReport(report) => Ok(*report),
            Fact::No { reason } | Fact::Unreachable { reason } => {
                Err(ExaminationFailure { code: Code::NodeRpc, reason })
            }
            _ => Err(ExaminationFailure {
                code: Code::NodeRpc,
                reason: "it answered another query".to_owned(),
            }),
        };
        let mut disks = BTreeMap::new();
        if let Ok(report) = &mut result {
            disks.extend(std::mem::take(&mut report.disks));
            if !is_stable {
                (report.unknown_volumes, report.unknown_replicas) = Default::default();
                report.leftovers.clear();
            }
        }
        Self { received_at, request_digest: is_stable.then(|| digest(check)), result, disks }
    }

    /// Whether this is a complete answer to `check`.
    pub fn is_complete_for(&self, check: &HealthCheck) -> bool {
        self.request_digest == Some(digest(check))
    }

    /// Whether the node could not reach a neighbor. The neighbor may just have been restarting.
    pub fn has_unreachable_neighbor(&self) -> bool {
        self.result.as_ref().is_ok_and(|report| !report.unreachable_neighbors.is_empty())
    }

    /// Drops the result for a disk that a job was changing.
    pub fn forget_disk(&mut self, disk: DiskUuid) {
        self.disks.remove(&disk);
    }

    /// Why the health check failed, if it did.
    pub fn failure(&self) -> Option<&str> {
        self.result.as_ref().err().map(|failure| failure.reason.as_str())
    }
}

/// The observed state and health check results that the checks evaluate.
pub struct Evidence {
    pub observed: Arc<ObservedState>,
    pub health_checks: BTreeMap<NodeUuid, Arc<HealthCheckRecord>>,
    /// Nodes whose new health check did not finish in time.
    pub overdue: BTreeSet<NodeUuid>,
    pub active_changes: ActiveChanges,
    pub depth: CheckDepth,
}

impl Evidence {
    /// The queries that a job sends to `nodes`. Pass the answers to [`Evidence::from_facts`].
    pub fn queries(
        state: &ClusterState,
        depth: CheckDepth,
        nodes: &[NodeUuid],
    ) -> Vec<(NodeUuid, FactQuery)> {
        let checks = build_health_checks(state, depth, &|node| nodes.contains(&node)).into_iter();
        checks
            .flat_map(|(node, check)| {
                let check = FactQuery::HealthCheck(Box::new(check));
                [FactQuery::Node, FactQuery::Guests, check].map(|query| (node, query))
            })
            .collect()
    }

    pub fn from_facts(state: &ClusterState, facts: &Facts, depth: CheckDepth) -> Self {
        let active_changes = ActiveChanges::default().with_running_jobs(state);
        let mut observed = ObservedState::default();
        let current_checks = build_health_checks(state, depth, &|_| true);
        let mut health_checks = BTreeMap::new();
        for (node, query, fact) in &facts.answers {
            let FactQuery::HealthCheck(check) = query else { continue };
            let is_stable =
                !active_changes.nodes.contains(node) && current_checks.get(node) == Some(check);
            let mut answer = HealthCheckRecord::new(check, fact.clone(), facts.now, is_stable);
            match (facts.get(*node, &FactQuery::Node), facts.get(*node, &FactQuery::Guests)) {
                (Some(Fact::Node(info)), Some(Fact::Guests(guests))) => {
                    let info = info.clone();
                    let guests = guests.clone();
                    let events = vec![ReportEvent::Full { info, guests, unreadable: Vec::new() }];
                    let boot = gantry_wire::BootId(Default::default());
                    observed.apply_report(Report { node: *node, boot, first: 0, events });
                }
                (Some(Fact::No { reason }), _) => {
                    answer.result =
                        Err(ExaminationFailure { code: Code::NodeSetup, reason: reason.clone() });
                }
                (_, Some(Fact::No { reason })) => {
                    answer.result =
                        Err(ExaminationFailure { code: Code::NodeHv, reason: reason.clone() });
                }
                _ => {}
            }
            health_checks.insert(*node, Arc::new(answer));
        }
        Self {
            observed: Arc::new(observed),
            health_checks,
            overdue: BTreeSet::new(),
            active_changes,
            depth,
        }
    }

    /// A node's successful health check, unless the node is now offline or unreachable.
    pub(super) fn health_report(&self, node: &Node) -> Option<(&HealthCheckRecord, &HealthReport)> {
        let record = self.health_checks.get(&node.uuid).filter(|_| self.is_reachable(node))?;
        Some((record, record.result.as_ref().ok()?))
    }

    /// Whether the node is online, and not known to be disconnected.
    pub fn is_reachable(&self, node: &Node) -> bool {
        let is_connected = self.observed.node(node.uuid).is_some_and(|observed| observed.connected);
        !node.offline && (is_connected || node.witness)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_live_check_probes_all_pairs_of_a_small_group_and_few_of_a_large_one() {
        let counts = [1, 3, 33, 100, 300, 1_000].map(|n| count_neighbors(CheckDepth::Live, n));
        assert_eq!(counts, [0, 2, 32, 10, 3, 2]);
    }
}
