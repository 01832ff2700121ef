//! Chooses new nodes for one instance after the other, with the built-in allocator.

use std::collections::BTreeMap;

use gantry_engine::memory::{MemoryReservations, min_memory};
use gantry_engine::state::ClusterState;
use gantry_model::config::disks::Reach;
use gantry_model::config::{Defaults, DiskTemplate, Instance, Node, NodeGroup};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::names::join_names;
use gantry_model::rpc::report::NodeInfo;
use gantry_placement::FailMode;
use gantry_placement::cluster::{Cluster, Layout, N1Rules, PrepareOptions};
use gantry_placement::evacuate::{EvacuateError, find_new_primary};
use gantry_placement::index::NodeIdx;

use super::description::describe_with_online;
use super::{built_in_options, instance_index, is_allocable};
use crate::steps::guest;
use crate::steps::links::RequiredSpace;

/// The resources of all nodes, minus what earlier choices have taken.
pub(crate) struct Capacity<'a> {
    state: &'a ClusterState,
    cluster: Cluster,
    layout: Layout,
    /// The nodes that accept instances and have reported their resources.
    hosts: BTreeMap<NodeUuid, Host<'a>>,
    /// Whether the cluster's allocator parameters accept all soft errors.
    ignores_soft_errors: bool,
}

/// What the allocator does not know about a node: it sees only one storage pool, and no balloons.
struct Host<'a> {
    node: &'a Node,
    index: NodeIdx,
    info: &'a NodeInfo,
    free_memory_mib: u64,
    taken_disk_mib: u64,
    /// The memory of the instances that would start here if their primary node died, by that node.
    standby_mib: BTreeMap<NodeUuid, u64>,
}

/// The node that an instance gets.
pub(crate) struct Choice<'a> {
    pub(crate) node: &'a Node,
    /// The soft limit that the instance violates there.
    pub(crate) conflict: Option<String>,
}

/// Why no node can take an instance.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoTarget {
    #[error("no other node of its group is in service")]
    NoCandidate,
    #[error("its secondary node {node} is not in service; give it another with `replace-disks`")]
    Secondary { node: String },
    #[error("its replica is on node {node}, which cannot take it; name another node with `move`")]
    Replica { node: String },
    #[error("too little disk space on {nodes}")]
    DiskSpace { nodes: String },
    #[error("{reasons}")]
    HardLimit { reasons: String },
    #[error("{reasons}; --ignore-soft-errors accepts that")]
    SoftLimit { reasons: String },
    #[error("{}", .0.message)]
    Internal(Fault),
}

impl<'a> Capacity<'a> {
    /// `info_of` returns `None` for the nodes that do not answer. The `leaving` nodes get no
    /// instances.
    pub(crate) fn new(
        state: &'a ClusterState,
        info_of: &dyn Fn(NodeUuid) -> Option<&'a NodeInfo>,
        leaving: &[NodeUuid],
    ) -> Result<Self, Fault> {
        let config = guest::cluster(state)?;
        let policy = |group: Option<&NodeGroup>| Defaults { cluster: config, group }.policy();
        // The allocator would ignore all soft limits for the guests of a drained node.
        let is_online =
            |node: &Node| is_allocable(node) || (!node.offline && leaving.contains(&node.uuid));
        let description = describe_with_online(config, state, info_of, &policy, &is_online);
        let reservations = MemoryReservations::new(state);
        let mut hosts = BTreeMap::new();
        for node in state.nodes.values().map(AsRef::as_ref) {
            let mut names = description.nodes.iter().map(|described| &described.name);
            let index = names.position(|name| name == node.name.as_str()).map(NodeIdx::new);
            if let Some((index, info)) = index.zip(info_of(node.uuid))
                && is_allocable(node)
                && !leaving.contains(&node.uuid)
            {
                let free_memory_mib = reservations.free_memory(node.uuid, info).0;
                let standby_mib = BTreeMap::new();
                let host =
                    Host { node, index, info, free_memory_mib, taken_disk_mib: 0, standby_mib };
                hosts.insert(node.uuid, host);
            }
        }
        for instance in state.instances.values() {
            if let Some(host) = instance.standby_node().and_then(|node| hosts.get_mut(&node)) {
                host.stand_by_for(state, instance);
            }
        }
        let cluster = Cluster::new(description, &PrepareOptions::default()).map_err(|error| {
            Fault::from_error(FaultCode::InternalError, "describe the cluster", &error)
        })?;
        let layout = Layout::from_description(&cluster, N1Rules::default());
        let ignores_soft_errors = built_in_options(config, false)?.ignore_soft_errors;
        Ok(Self { state, cluster, layout, hosts, ignores_soft_errors })
    }

    /// Chooses among the nodes that are `eligible`, and takes the instance's resources from that
    /// node. A soft limit is only violated if that is accepted, and no node does without.
    pub(crate) fn place(
        &mut self,
        instance: &Instance,
        eligible: &dyn Fn(&Node) -> bool,
        accepts_conflicts: bool,
    ) -> Result<Choice<'a>, NoTarget> {
        let index =
            instance_index(&self.cluster.description, instance).map_err(NoTarget::Internal)?;
        let is_mirrored = self.layout.placement(index).secondary.is_some();
        let targets = self.find_targets(instance, is_mirrored, eligible)?;
        let find = |force| {
            find_new_primary(&self.cluster, &self.layout, index, &targets, force)
                .map_err(failures_of)
        };
        let strict = match find(false) {
            Ok(change) => {
                self.layout.apply(&self.cluster, &change);
                return self.take(instance, change.placement.primary, None);
            }
            Err(failures) => failures,
        };
        let is_accepted = accepts_conflicts || self.ignores_soft_errors;
        let (node, conflict) = match find(true) {
            Ok(_) if !is_accepted => {
                return Err(NoTarget::SoftLimit { reasons: describe(&strict, soft_reason) });
            }
            Ok(change) => {
                self.layout.apply(&self.cluster, &change);
                let node = change.placement.primary;
                let name = &self.cluster.description.node(node).name;
                let failure = strict.iter().find(|(other, _)| other == name);
                (node, failure.map(|(_, mode)| soft_reason(*mode)))
            }
            Err(failures) => self.find_by_memory(instance, &failures)?,
        };
        self.take(instance, node, conflict)
    }

    /// Chooses a node with space for the instance's asynchronous replica, and takes that space.
    /// Nodes that keep their N+1 redundancy come first, and then those with the most spare memory.
    pub(crate) fn place_replica(
        &mut self,
        instance: &Instance,
        eligible: &dyn Fn(&Node) -> bool,
    ) -> Result<Choice<'a>, NoTarget> {
        let disk_mib = local_disk_mib(instance);
        let memory_mib = min_memory(self.state, instance).0;
        let keeps_redundancy = |host: &Host<'_>| {
            let standby_mib = host.standby_mib.get(&instance.primary).copied().unwrap_or(0);
            host.free_memory_mib >= standby_mib + memory_mib
        };
        let hosts = self.hosts_with_space(instance, disk_mib, eligible)?.into_iter();
        let best = hosts.max_by_key(|host| (keeps_redundancy(host), host.spare_memory_mib()));
        let best = best.ok_or(NoTarget::NoCandidate)?;
        let conflict = (!keeps_redundancy(best)).then(|| soft_reason(FailMode::Mem).to_owned());
        let node = best.node;
        if let Some(host) = self.hosts.get_mut(&node.uuid) {
            host.taken_disk_mib += disk_mib;
            host.stand_by_for(self.state, instance);
        }
        Ok(Choice { node, conflict })
    }

    fn find_targets(
        &self,
        instance: &Instance,
        is_mirrored: bool,
        eligible: &dyn Fn(&Node) -> bool,
    ) -> Result<Vec<NodeIdx>, NoTarget> {
        if let Some(replica) = instance.replica_node().filter(|_| is_mirrored) {
            let host = self.hosts.get(&replica).filter(|host| eligible(host.node));
            let node = self.state.name_of_node(replica);
            return Ok(vec![host.ok_or(NoTarget::Replica { node })?.index]);
        }
        if let Some(secondary) = instance.secondary {
            let host = self.hosts.get(&secondary).filter(|host| eligible(host.node));
            let node = self.state.name_of_node(secondary);
            return Ok(vec![host.ok_or(NoTarget::Secondary { node })?.index]);
        }
        let hosts = self.hosts_with_space(instance, moved_space_mib(instance), eligible)?;
        Ok(hosts.iter().map(|host| host.index).collect())
    }

    /// The eligible nodes other than the instance's own, sorted by name. There is at least one.
    fn hosts_with_space(
        &self,
        instance: &Instance,
        needed_mib: u64,
        eligible: &dyn Fn(&Node) -> bool,
    ) -> Result<Vec<&Host<'a>>, NoTarget> {
        let mut hosts: Vec<&Host<'_>> = self.hosts.values().collect();
        hosts.retain(|host| host.node.uuid != instance.primary && eligible(host.node));
        hosts.sort_by(|a, b| a.node.name.cmp(&b.node.name));
        if hosts.is_empty() {
            return Err(NoTarget::NoCandidate);
        }
        let (with_space, full): (Vec<_>, Vec<_>) =
            hosts.into_iter().partition(|host| host.has_space(instance.disk_template, needed_mib));
        if with_space.is_empty() {
            let nodes = join_names(full.iter().map(|host| &host.node.name));
            return Err(NoTarget::DiskSpace { nodes });
        }
        Ok(with_space)
    }

    /// The allocator counts each instance's `maxmem`. A job needs only `minmem` for a guest
    /// without PCI devices, and nothing for an instance that stays stopped.
    fn find_by_memory(
        &self,
        instance: &Instance,
        failures: &Failures,
    ) -> Result<(NodeIdx, Option<&'static str>), NoTarget> {
        let should_run = self.state.should_run(instance);
        let (needed_mib, conflict) = if should_run && !self.state.pci_demand(instance).is_empty() {
            return Err(NoTarget::HardLimit { reasons: describe(failures, FailMode::description) });
        } else if should_run {
            (min_memory(self.state, instance).0, "it may get less than its maxmem")
        } else {
            (0, "the node has too little memory to start it")
        };
        let lacks_only_memory = |host: &&Host<'_>| {
            failures
                .iter()
                .any(|(name, mode)| name == host.node.name.as_str() && *mode == FailMode::Mem)
        };
        let best =
            self.hosts.values().filter(lacks_only_memory).max_by_key(|host| host.free_memory_mib);
        match best.filter(|host| host.free_memory_mib >= needed_mib) {
            Some(host) => Ok((host.index, Some(conflict))),
            None => Err(NoTarget::HardLimit { reasons: describe(failures, FailMode::description) }),
        }
    }

    fn take(
        &mut self,
        instance: &Instance,
        node: NodeIdx,
        conflict: Option<&str>,
    ) -> Result<Choice<'a>, NoTarget> {
        let host = self.hosts.values_mut().find(|host| host.index == node);
        let host = host.ok_or(NoTarget::NoCandidate)?;
        if self.state.should_run(instance) {
            let config = guest::cluster(self.state).map_err(NoTarget::Internal)?;
            let memory_mib = instance.beparams.apply_to(&config.beparams).maxmem;
            host.free_memory_mib = host.free_memory_mib.saturating_sub(memory_mib.into());
        }
        if instance.replica_node() != Some(host.node.uuid) {
            host.taken_disk_mib += moved_space_mib(instance);
        }
        Ok(Choice { node: host.node, conflict: conflict.map(str::to_owned) })
    }
}

impl Host<'_> {
    /// If the node reports no pool for the template, the job finds out.
    fn has_space(&self, template: DiskTemplate, needed_mib: u64) -> bool {
        let pools = self.info.pools.iter().filter(|pool| pool.template == template);
        let free_mib = pools.map(|pool| pool.free.0).max();
        needed_mib == 0 || free_mib.is_none_or(|free| free >= self.taken_disk_mib + needed_mib)
    }

    fn stand_by_for(&mut self, state: &ClusterState, instance: &Instance) {
        *self.standby_mib.entry(instance.primary).or_default() += min_memory(state, instance).0;
    }

    /// What would be left if all other nodes died.
    fn spare_memory_mib(&self) -> i128 {
        i128::from(self.free_memory_mib) - i128::from(self.standby_mib.values().sum::<u64>())
    }
}

/// The space that a new primary node needs at once. Some snapshots are full copies.
fn moved_space_mib(instance: &Instance) -> u64 {
    let with_snapshots = RequiredSpace::for_instance(instance).total().0;
    if instance.has_local_data() { with_snapshots } else { local_disk_mib(instance) }
}

/// The size of the disks that would be copied to a new primary node.
pub(crate) fn local_disk_mib(instance: &Instance) -> u64 {
    match instance.disk_template.rules().reach {
        Reach::Node => instance.disks.iter().map(|disk| disk.size.0).sum(),
        Reach::Pair | Reach::Everywhere => 0,
    }
}

/// The name of each node that was tried, and why it was rejected.
type Failures = Vec<(String, FailMode)>;

fn failures_of(error: EvacuateError) -> Failures {
    if let EvacuateError::NoNode { failures } = error { failures } else { Vec::new() }
}

/// Names each reason once, with its nodes.
fn describe(failures: &Failures, reason: fn(FailMode) -> &'static str) -> String {
    let mut nodes_by_reason = BTreeMap::<&str, Vec<&String>>::new();
    for (node, mode) in failures {
        nodes_by_reason.entry(reason(*mode)).or_default().push(node);
    }
    let parts = nodes_by_reason.into_iter();
    let parts = parts.map(|(reason, nodes)| format!("{}: {reason}", join_names(nodes)));
    parts.collect::<Vec<_>>().join("; ")
}

fn soft_reason(mode: FailMode) -> &'static str {
    if mode == FailMode::Mem {
        "too little memory would be left for failovers (N+1)"
    } else {
        mode.description()
    }
}
