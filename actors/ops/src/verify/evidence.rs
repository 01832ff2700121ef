//! The health checks that `verify` sends to nodes, and the evidence built from their answers.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use gantry_engine::query::ObservedState;
use gantry_engine::state::ClusterState;
use gantry_model::config::disks::Lookup;
use gantry_model::config::{Cluster, Disk, DiskTemplate, NicMode, Node, Volume};
use gantry_model::ids::{DiskUuid, GroupUuid, NodeUuid};
use gantry_model::jobs::steps::StepAction;
use gantry_model::messages::Report;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::OpCode;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::facts::{Fact, FactQuery, Facts};
use gantry_model::rpc::report::ReportEvent;
use gantry_model::units::Timestamp;
use gantry_model::verify::{Code, DiskDefect, HealthCheck, HealthReport};

/// Selects the disks whose existence is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// Only disks that can be checked without running a program for each.
    Routine,
    /// Also disks in Ceph and Gluster.
    Live,
}

impl Depth {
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
pub struct Work {
    pub instances: BTreeSet<InstanceName>,
    pub nodes: BTreeSet<NodeUuid>,
}

impl Work {
    /// Adds the instances and nodes that the unfinished jobs in `state` are changing.
    pub fn and(mut self, state: &ClusterState) -> Self {
        let ops =
            state.unfinished.iter().filter_map(|job| state.jobs.get(job)).flat_map(|job| &job.ops);
        for op in ops.filter(|op| !op.status.is_final() && !op.steps.is_empty()) {
            // A new instance is in the configuration before its guest starts.
            match &op.input.op {
                OpCode::InstanceCreate(op) => self.instances.extend([op.instance_name.clone()]),
                OpCode::InstanceRename(op) => self.instances.extend([op.new_name.clone()]),
                _ => {}
            }
            let mut named = op.input.op.clone();
            self.instances
                .extend(named.referenced_names().instances.into_iter().map(|name| name.clone()));
            self.nodes.extend(op.steps.iter().filter_map(|record| match record.step.act {
                StepAction::Call { node, .. } => Some(node),
                _ => None,
            }));
        }
        self
    }
}

/// Builds the health check for each online node that `is_selected` accepts.
pub fn checkups(
    state: &ClusterState,
    depth: Depth,
    is_selected: &dyn Fn(NodeUuid) -> bool,
) -> BTreeMap<NodeUuid, HealthCheck> {
    let mut checks = BTreeMap::new();
    let mut bridges = BTreeMap::<GroupUuid, BTreeSet<String>>::new();
    let Some(cluster) = &state.cluster else { return checks };
    let programs = state.nodes.values().filter_map(|node| state.oob_program(node));
    let mut oob_programs: Vec<String> = programs.map(str::to_owned).collect();
    oob_programs.sort_unstable();
    oob_programs.dedup();
    for node in state.nodes.values().filter(|node| !node.offline && is_selected(node.uuid)) {
        checks.insert(node.uuid, without_guests(state, cluster, node, &oob_programs));
    }
    for instance in state.instances.values() {
        for node in instance.nodes() {
            let disks = instance.disks.iter().filter(|disk| depth.includes(disk));
            if let Some(check) = checks.get_mut(&node) {
                check.disks.extend(disks.map(|disk| instance.volume(disk, node)));
            }
        }
        let group = state.group_of(instance.primary).zip(state.defaults_on(instance.primary));
        let is_real = instance.hypervisor() != HypervisorKind::Fake;
        let Some((group, defaults)) = group.filter(|_| is_real) else { continue };
        let nics = instance.nics.iter().map(|nic| defaults.nic_parameters(nic));
        let links = nics.filter(|nic| nic.mode != NicMode::Routed).map(|nic| nic.link);
        bridges.entry(group).or_default().extend(links);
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
    }
    introduce(state, depth, &mut checks);
    checks
}

/// The number of following nodes in its group that each node connects to in a routine check.
/// Checking all pairs would take 10,000 handshakes for 100 nodes.
const ROUTINE_NEIGHBORS: usize = 2;

/// The number of following nodes in its group that each node connects to with `--live`.
const LIVE_NEIGHBORS: usize = 32;

/// Assigns each node that can run guests the neighbors that it must connect to.
fn introduce(state: &ClusterState, depth: Depth, checks: &mut BTreeMap<NodeUuid, HealthCheck>) {
    let n_neighbors = if matches!(depth, Depth::Live) { LIVE_NEIGHBORS } else { ROUTINE_NEIGHBORS };
    let mut rings = BTreeMap::<GroupUuid, Vec<&Node>>::new();
    let hosts = checks.iter().filter(|(_, check)| !check.hypervisors.is_empty());
    for node in hosts.filter_map(|(node, _)| state.nodes.get(node)) {
        rings.entry(node.group).or_default().push(node);
    }
    for ring in rings.values() {
        for (position, node) in ring.iter().enumerate() {
            let next = ring.iter().cycle().skip(position + 1).take(n_neighbors.min(ring.len() - 1));
            let next = next.map(|neighbor| (neighbor.uuid, neighbor.address.clone()));
            checks.entry(node.uuid).or_default().neighbors.extend(next);
        }
    }
}

fn without_guests(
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
    if !node.vm_capable || node.witness {
        return check;
    }
    let has_pool = |template: &&DiskTemplate| template.is_on_lvm() || template.is_file_based();
    let pool = |template: &DiskTemplate| (*template, (template.rules().pool)(cluster).to_owned());
    let pools = cluster.enabled_disk_templates.iter().filter(has_pool).map(pool);
    let replicates = cluster
        .enabled_disk_templates
        .iter()
        .any(|template| template.features().network_replication);
    HealthCheck {
        hypervisors: cluster.enabled_hypervisors.clone(),
        pools: pools.filter(|(_, name)| !name.is_empty()).collect(),
        secondary_ip: node.own_secondary_ip().filter(|_| replicates),
        drbd_helper: cluster.settings.drbd_helper.clone(),
        exclusive_storage: state.has_exclusive_storage(node),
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
pub struct Examined {
    /// The master's time when the answer arrived.
    pub at: Timestamp,
    /// A hash of the request. `None` if a job was changing the node, which makes part of the answer
    /// unreliable.
    asked: Option<u64>,
    /// The node's report, with its `disks` moved to the field below, or the reason for the failure.
    pub(super) found: Result<HealthReport, ExaminationFailure>,
    pub disks: BTreeMap<DiskUuid, DiskDefect>,
}

fn digest(check: &HealthCheck) -> u64 {
    let mut hasher = DefaultHasher::new();
    check.hash(&mut hasher);
    hasher.finish()
}

impl Examined {
    /// Records an answer. `is_stable` is false if a job may have changed the node during the check.
    pub fn new(check: &HealthCheck, answer: Fact, received_at: Timestamp, is_stable: bool) -> Self {
        let mut result = match answer {
            Fact::HealthReport(report) => Ok(*report),
            Fact::No { reason } | Fact::Unreachable { reason } => {
                Err(ExaminationFailure { code: Code::NodeRpc, reason })
            }
            _ => Err(ExaminationFailure {
                code: Code::NodeRpc,
                reason: "it answered another question".to_owned(),
            }),
        };
        let mut disks = BTreeMap::new();
        if let Ok(report) = &mut result {
            disks.extend(std::mem::take(&mut report.disks));
            if !is_stable {
                (report.unknown_volumes, report.unknown_replicas) = Default::default();
            }
        }
        Self { at: received_at, asked: is_stable.then(|| digest(check)), found: result, disks }
    }

    /// Whether this is a complete answer to `check`.
    pub fn answers(&self, check: &HealthCheck) -> bool {
        self.asked == Some(digest(check))
    }

    /// Whether the node could not reach a neighbor. The neighbor may just have been restarting.
    pub fn has_missed_a_neighbor(&self) -> bool {
        self.found.as_ref().is_ok_and(|report| !report.unreached.is_empty())
    }

    /// Drops the result for a disk that a job was changing.
    pub fn forget(&mut self, disk: DiskUuid) {
        self.disks.remove(&disk);
    }

    /// Why the health check failed, if it did.
    pub fn failure(&self) -> Option<&str> {
        self.found.as_ref().err().map(|failure| failure.reason.as_str())
    }
}

/// The observed state and health check results that the checks evaluate.
pub struct Evidence {
    pub picture: Arc<ObservedState>,
    pub examined: BTreeMap<NodeUuid, Arc<Examined>>,
    /// Nodes whose new health check did not finish in time.
    pub overdue: BTreeSet<NodeUuid>,
    pub work: Work,
    pub depth: Depth,
}

impl Evidence {
    /// The queries that a job sends to `nodes`. Pass the answers to [`Evidence::of_facts`].
    pub fn queries(
        state: &ClusterState,
        depth: Depth,
        nodes: &[NodeUuid],
    ) -> Vec<(NodeUuid, FactQuery)> {
        let checks = checkups(state, depth, &|node| nodes.contains(&node)).into_iter();
        checks
            .flat_map(|(node, check)| {
                let check = FactQuery::HealthCheck(Box::new(check));
                [FactQuery::Node, FactQuery::Guests, check].map(|query| (node, query))
            })
            .collect()
    }

    pub fn of_facts(state: &ClusterState, facts: &Facts, depth: Depth) -> Self {
        let active_changes = Work::default().and(state);
        let mut observed = ObservedState::default();
        let current_checks = checkups(state, depth, &|_| true);
        let mut health_checks = BTreeMap::new();
        for (node, query, fact) in &facts.answers {
            let FactQuery::HealthCheck(check) = query else { continue };
            let is_stable =
                !active_changes.nodes.contains(node) && current_checks.get(node) == Some(check);
            let mut answer = Examined::new(check, fact.clone(), facts.now, is_stable);
            match (facts.get(*node, &FactQuery::Node), facts.get(*node, &FactQuery::Guests)) {
                (Some(Fact::Node(info)), Some(Fact::Guests(guests))) => {
                    let info = info.clone();
                    let guests = guests.clone();
                    let events = vec![ReportEvent::Full { info, guests, unreadable: Vec::new() }];
                    let boot = gantry_wire::BootId(Default::default());
                    observed.apply_report(Report { node: *node, boot, first: 0, events });
                }
                (Some(Fact::No { reason }), _) => {
                    answer.found =
                        Err(ExaminationFailure { code: Code::NodeSetup, reason: reason.clone() });
                }
                (_, Some(Fact::No { reason })) => {
                    answer.found =
                        Err(ExaminationFailure { code: Code::NodeHv, reason: reason.clone() });
                }
                _ => {}
            }
            health_checks.insert(*node, Arc::new(answer));
        }
        Self {
            picture: Arc::new(observed),
            examined: health_checks,
            overdue: BTreeSet::new(),
            work: active_changes,
            depth,
        }
    }

    /// A node's successful health check, unless the node is now offline or unreachable.
    pub(super) fn found(&self, node: &Node) -> Option<(&Examined, &HealthReport)> {
        let record = self.examined.get(&node.uuid).filter(|_| self.reaches(node))?;
        Some((record, record.found.as_ref().ok()?))
    }

    /// Whether the node is online, and not known to be disconnected.
    pub fn reaches(&self, node: &Node) -> bool {
        let is_connected = self.picture.node(node.uuid).is_some_and(|observed| observed.connected);
        !node.offline && (is_connected || node.witness)
    }
}
