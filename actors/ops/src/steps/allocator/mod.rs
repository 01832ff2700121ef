//! Node selection by an allocator (Ganeti's iallocator), for opcodes that name no nodes.
//!
//! [`BUILT_IN`] uses `gantry-placement` and selects as Ganeti's `hail` does. Any other name refers
//! to an external program on the master, which reads a JSON description of the cluster and returns
//! node names. A logical unit determines the candidate nodes first, and checks the selected nodes
//! as if the user had named them.
//!
//! This module only builds the query for an external program; the master's node agent runs it.

mod answer;
pub(crate) mod balancer;
mod batch;
pub(crate) mod capacity;
mod description;
pub(crate) mod reboot_planner;
mod request;
pub(crate) mod risks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::{
    Cluster, Defaults, DiskTemplate, Instance, InstancePolicy, Node, NodeGroup, Ratio,
};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{GroupUuid, NodeUuid};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{EvacuationMode, InstanceCreate};
use gantry_model::rpc::facts::{Fact, FactQuery, Facts, TypedQuery};
use gantry_model::search_paths::is_program_name;
use gantry_placement::allocate::AllocateOptions;
use gantry_placement::cluster::{Cluster as Prepared, Layout, N1Rules, PrepareOptions};
use gantry_placement::description::Description;
use gantry_placement::index::{GroupIdx, InstanceIdx, NodeIdx};
use gantry_placement::request::{Answer, AnswerResult, NewInstance, Request, run};

use self::description::{describe, describe_constraints, describe_new_instance};
use crate::instance::settings::with_changes;
use crate::last_stage;
use crate::pci::guests::{check_free, check_present, demand_of_request, shortage_on_all_nodes};
use crate::steps::guest;
use crate::steps::policy::check_request;

/// The name of the built-in allocator, which is also the default if the cluster sets none.
const BUILT_IN: &str = "hail";

/// A ratio that no node reaches: a million per CPU or spindle.
const NO_LIMIT: Ratio = Ratio(1_000_000_000);

/// The value of an allocator parameter that is an enabled flag.
const FLAG_ON: &str = "True";
/// The value of a disabled flag.
const FLAG_OFF: &str = "False";

/// Whether a node accepts new instances.
pub(crate) fn is_allocable(node: &Node) -> bool {
    !node.offline && !node.is_unallocatable() && node.vm_capable
}

/// The nodes that accept new instances, sorted by name.
pub(crate) fn allocable_nodes(state: &ClusterState) -> Vec<&Arc<Node>> {
    let mut nodes: Vec<&Arc<Node>> =
        state.nodes.values().filter(|node| is_allocable(node)).collect();
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    nodes
}

/// The allocable nodes that are in a new instance's group and connected to its networks. Groups
/// whose policy forbids the instance are left out, unless all do: a later check then says why.
/// So are nodes that lack one of its ISOs, or its PCI devices, which other allocators do not know.
pub(crate) fn eligible_nodes<'a>(
    op: &InstanceCreate,
    state: &'a ClusterState,
) -> Result<Vec<&'a Arc<Node>>, Fault> {
    let requested_group = op.group_name.as_ref().map(|name| state.find_group(name)).transpose()?;
    let mut nodes = allocable_nodes(state);
    nodes.retain(|node| requested_group.is_none_or(|group| group.uuid == node.group));
    for name in op.nics.iter().filter_map(|nic| nic.requested_network()) {
        let network = state.find_network(name)?.uuid;
        nodes.retain(|node| {
            state.groups_connected_to(network).any(|group| group.uuid == node.group)
        });
    }
    let mut groups: BTreeSet<GroupUuid> = nodes.iter().map(|node| node.group).collect();
    groups.retain(|group| {
        state.defaults_in(*group).is_some_and(|defaults| check_request(defaults, op).is_ok())
    });
    if !groups.is_empty() {
        nodes.retain(|node| groups.contains(&node.group));
    }
    let settings = with_changes(Default::default(), op.settings.as_ref())?;
    let demand = demand_of_request(state, guest::cluster(state)?, op, &settings);
    for pool in demand.keys() {
        state.find_pci_pool(pool)?;
    }
    let has_devices = |node: &&Arc<Node>| check_free(state, node, None, &demand).is_ok();
    if nodes.iter().any(has_devices) {
        nodes.retain(has_devices);
    } else if !nodes.is_empty() {
        nodes.retain(|node| !op.start && check_present(state, node, &demand).is_ok());
        if nodes.is_empty() {
            return Err(shortage_on_all_nodes(&demand));
        }
    }
    super::cdrom::prefer_nodes_with_isos(op, state, &mut nodes);
    Ok(nodes)
}

/// The queries for the node resources that an allocator needs.
pub(crate) fn node_queries(
    named: Option<&String>,
    state: &ClusterState,
) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    let closed =
        unallocable_node_queries(effective_allocator(named, guest::cluster(state)?), state);
    Ok(allocable_nodes(state)
        .iter()
        .map(|node| (node.uuid, FactQuery::Node))
        .chain(closed)
        .collect())
}

/// The queries for nodes that are drained or in maintenance. Only external allocators need them.
pub(crate) fn unallocable_node_queries(
    allocator: &str,
    state: &ClusterState,
) -> impl Iterator<Item = (NodeUuid, FactQuery)> {
    let is_closed = |node: &&Arc<Node>| node.is_unallocatable() && !node.offline && node.vm_capable;
    let nodes = state.nodes.values().filter(is_closed);
    let is_needed = allocator != BUILT_IN;
    nodes.filter(move |_| is_needed).map(|node| (node.uuid, FactQuery::Node))
}

/// Locks all nodes, because the selection is not known yet. Adding or removing a node needs the big
/// lock, so the set of nodes is stable after the first lock stage.
pub(crate) fn lock_all_nodes(state: &ClusterState) -> LockStage {
    last_stage(guest::node_locks(state.nodes.keys().copied()))
}

/// The locks to keep once nodes are selected for an instance. All other nodes are released.
pub(crate) fn locks_after_selection(
    instance: &InstanceName,
    nodes: impl Iterator<Item = NodeUuid>,
) -> Vec<(LockName, LockMode)> {
    let base =
        [(LockName::bgl(), LockMode::Shared), (LockName::instance(instance), LockMode::Exclusive)];
    base.into_iter().chain(guest::node_locks(nodes)).collect()
}

/// Ganeti's shorthand for the cluster's default allocator.
const DEFAULT_ALLOCATOR_ALIAS: &str = ".";

/// Rejects an allocator that is given together with nodes, or whose name is invalid.
pub(crate) fn check_iallocator(
    name: Option<&String>,
    named_nodes: &[&Option<NodeName>],
) -> Result<(), Fault> {
    if name.is_some() && named_nodes.iter().any(|node| node.is_some()) {
        let text = "iallocator and nodes are both given: an allocator chooses the nodes itself";
        return Err(Fault::new(FaultCode::WrongInput, text));
    }
    check_name("iallocator", name.filter(|name| *name != DEFAULT_ALLOCATOR_ALIAS))
}

/// Rejects a name that is not a valid program name.
pub(crate) fn check_name(field: &str, name: Option<&String>) -> Result<(), Fault> {
    match name.filter(|name| !is_program_name(name)) {
        Some(name) => {
            let text = format!("{field} {name:?} must be a program name without a path");
            Err(Fault::new(FaultCode::WrongInput, text))
        }
        None => Ok(()),
    }
}

/// The allocator that an opcode names, or else the cluster's default.
pub(crate) fn effective_allocator<'a>(named: Option<&'a String>, cluster: &'a Cluster) -> &'a str {
    let named = named.filter(|name| *name != DEFAULT_ALLOCATOR_ALIAS);
    match named.unwrap_or(&cluster.settings.default_iallocator).as_str() {
        "" => BUILT_IN,
        name => name,
    }
}

/// Whether an opcode with this choice of allocator runs an external program.
pub(crate) fn is_external(named: Option<&String>, state: &ClusterState) -> bool {
    state.cluster.as_ref().is_some_and(|cluster| effective_allocator(named, cluster) != BUILT_IN)
}

/// The query that runs an external allocator. `build_request` is only called if the allocator is
/// external. If it fails there is no query, and the opcode's check reports the error.
pub(crate) fn external_query<'a>(
    named: Option<&String>,
    state: &ClusterState,
    build_request: impl FnOnce() -> Result<AllocationRequest<'a>, Fault>,
) -> Vec<(NodeUuid, FactQuery)> {
    let request = is_external(named, state).then(build_request).and_then(Result::ok);
    request.and_then(|request| request.query()).into_iter().collect()
}

/// What the allocator selects nodes for.
pub(crate) enum RequestKind<'a> {
    /// A new instance.
    Allocate(&'a InstanceCreate),
    /// An instance that leaves its secondary node, or its primary node if it has no secondary.
    Relocate(&'a Instance),
    /// An instance that gets its first secondary node.
    AllocateSecondary(&'a Instance),
    /// Several new instances.
    MultiAllocate(&'a [InstanceCreate]),
    /// Instances that are evacuated from their nodes or their group.
    Evacuate(Evacuation<'a>),
}

/// Instances that are evacuated together.
#[derive(Clone)]
pub(crate) struct Evacuation<'a> {
    pub(crate) instances: Vec<&'a Instance>,
    /// Which of their nodes they leave, if they stay in their group.
    pub(crate) mode: EvacuationMode,
    /// The target groups. With `None`, the instances stay in their group.
    pub(crate) groups: Option<Vec<GroupUuid>>,
    /// Whether the ratios of the policy may be exceeded.
    pub(crate) ignore_ratios: bool,
}

fn n_nodes(op: &InstanceCreate) -> usize {
    if op.disk_template.is_mirrored() { 2 } else { 1 }
}

/// A request to an allocator.
pub(crate) struct AllocationRequest<'a> {
    pub(crate) allocator: &'a str,
    pub(crate) state: &'a ClusterState,
    pub(crate) cluster: &'a Cluster,
    /// Includes the resources of all allocable nodes.
    pub(crate) facts: &'a Facts,
    pub(crate) kind: RequestKind<'a>,
    /// The names of the nodes that may be selected; at least one.
    pub(crate) candidates: Vec<String>,
}

impl AllocationRequest<'_> {
    /// The policy that the allocator must respect. An ignored policy is replaced by one without
    /// limits, because the protocol cannot express that otherwise. A relocation always ignores the
    /// policy: a ratio must not keep an instance from leaving a dead node.
    fn policy(&self, group: Option<&NodeGroup>) -> InstancePolicy {
        let applies = match &self.kind {
            RequestKind::Allocate(op) => !op.ignore_ipolicy,
            RequestKind::MultiAllocate(ops) => ops.iter().any(|op| !op.ignore_ipolicy),
            RequestKind::Evacuate(evacuation) => !evacuation.ignore_ratios,
            RequestKind::AllocateSecondary(_) | RequestKind::Relocate(_) => false,
        };
        if applies {
            Defaults { cluster: self.cluster, group }.policy()
        } else {
            InstancePolicy {
                vcpu_ratio: NO_LIMIT,
                spindle_ratio: NO_LIMIT,
                std: self.cluster.policy.std,
                ..InstancePolicy::without_bounds(DiskTemplate::ALL.to_vec())
            }
        }
    }

    fn group_name(&self, op: &InstanceCreate) -> Option<String> {
        Some(self.state.find_group(op.group_name.as_ref()?).ok()?.name.to_string())
    }

    /// The candidate nodes for one of several new instances.
    fn candidates_for(&self, op: &InstanceCreate) -> Vec<String> {
        let candidates: BTreeSet<&str> = self.candidates.iter().map(String::as_str).collect();
        let nodes = eligible_nodes(op, self.state).unwrap_or_default();
        let names = nodes.into_iter().map(|node| node.name.as_str());
        names.filter(|name| candidates.contains(name)).map(str::to_owned).collect()
    }

    /// The groups with only one allocable node. No other node could take over its instances, so
    /// N+1 checks are pointless there.
    fn single_node_groups(&self) -> Vec<GroupIdx> {
        let mut sizes = BTreeMap::<GroupUuid, usize>::new();
        for node in allocable_nodes(self.state) {
            *sizes.entry(node.group).or_default() += 1;
        }
        let has_one_node = |group: &GroupUuid| sizes.get(group) == Some(&1);
        let groups = self.state.groups.keys().enumerate();
        groups
            .filter(|(_, group)| has_one_node(group))
            .map(|(index, _)| GroupIdx::new(index))
            .collect()
    }

    /// The JSON input for an external allocator.
    pub(crate) fn build_input_json(&self) -> String {
        request::build_input(self).to_string()
    }

    /// The allocator's raw response, even if it reports a failure.
    pub(crate) fn compute_output(&self) -> Result<String, Fault> {
        match self.allocator {
            BUILT_IN => Ok(serde_json::json!(self.run_built_in()?).to_string()),
            _ => self.external_response().map(str::to_owned),
        }
    }

    /// The query that runs the external allocator on the master.
    fn query(&self) -> Option<(NodeUuid, FactQuery)> {
        let query = FactQuery::Allocator {
            program: self.allocator.to_owned(),
            options: program_options(self.cluster),
            request: self.build_input_json(),
        };
        Some((self.state.master?, query))
    }

    /// Returns the selected nodes, primary first.
    pub(crate) fn select_nodes(&self) -> Result<Vec<NodeName>, Fault> {
        let n_required = if let RequestKind::Allocate(op) = self.kind { n_nodes(op) } else { 1 };
        let selected = match self.allocator {
            BUILT_IN => self.select_built_in()?,
            _ if matches!(self.kind, RequestKind::AllocateSecondary(_)) => {
                vec![answer::parse_node(self.allocator, self.external_response()?)?]
            }
            _ => answer::parse_nodes(self.allocator, self.external_response()?, n_required)?,
        };
        selected.iter().map(|name| self.resolve_node(name)).collect()
    }

    fn resolve_node(&self, name: &str) -> Result<NodeName, Fault> {
        let node = NodeName::new(name).ok().and_then(|name| self.state.node_by_name(&name));
        node.map(|node| node.name.clone()).ok_or_else(|| {
            let text = format!(
                "iallocator '{}' has chosen node '{name}', which is not in the cluster",
                self.allocator
            );
            Fault::new(FaultCode::EnvironmentError, text)
        })
    }

    /// The job log line that reports the selection, in Ganeti's wording.
    pub(crate) fn log_line(&self, instance: &InstanceName, selected: &[NodeName]) -> String {
        let nodes: Vec<&str> = selected.iter().map(NodeName::as_str).collect();
        format!(
            " - INFO: Selected nodes for instance {instance} via iallocator {}: {}",
            self.allocator,
            nodes.join(", ")
        )
    }

    fn external_response(&self) -> Result<&str, Fault> {
        let mut answers = self.facts.answers.iter();
        let found = answers.find(|(_, query, _)| matches!(query, FactQuery::Allocator { .. }));
        let reason = match found.map(|(_, _, fact)| fact) {
            Some(Fact::Allocator { answer }) => return Ok(answer),
            Some(Fact::No { reason } | Fact::Unreachable { reason }) => reason.as_str(),
            Some(_) => "unexpected answer from the master",
            None => "there is no master to ask",
        };
        let text = format!("Failure while running the iallocator script: {reason}");
        Err(Fault::new(FaultCode::EnvironmentError, text))
    }

    fn select_built_in(&self) -> Result<Vec<String>, Fault> {
        let answer = self.run_built_in()?;
        match answer.result {
            AnswerResult::Nodes(names) if answer.success => Ok(names),
            AnswerResult::Node(name) if answer.success => Ok(vec![name]),
            _ => Err(answer::allocation_error(BUILT_IN, &answer.info)),
        }
    }

    fn run_built_in(&self) -> Result<Answer, Fault> {
        let policy = |group: Option<&NodeGroup>| self.policy(group);
        let info_of = |node| self.facts.answer(node, &TypedQuery::node());
        let mut description = describe(self.cluster, self.state, &info_of, &policy);
        let request = self.built_in_request(&mut description)?;
        let n_online = description.nodes.iter().filter(|node| !node.is_offline).count();
        let options = built_in_options(self.cluster, n_online > 1)?;
        let options = AllocateOptions { unchecked_groups: self.single_node_groups(), ..options };
        let mut prepared =
            Prepared::new(description, &PrepareOptions::default()).map_err(|error| {
                Fault::from_error(FaultCode::InternalError, "describe the cluster", &error)
            })?;
        let mut layout = Layout::from_description(&prepared, N1Rules::default());
        Ok(run(&mut prepared, &mut layout, &request, &options))
    }

    fn describe_instance(&self, op: &InstanceCreate, candidates: Vec<String>) -> NewInstance {
        let InstanceCreate { instance_name, beparams, disk_template, tags, .. } = op;
        let disks = op.disks.iter().filter(|disk| !disk.is_firmware());
        let sizes = disks.map(|disk| (disk.size, disk.spindles));
        let mut instance = describe_new_instance(
            self.cluster,
            instance_name,
            beparams,
            sizes,
            *disk_template,
            tags,
        );
        // The check of the opcode's arguments has refused invalid settings.
        let settings = with_changes(Default::default(), op.settings.as_ref()).unwrap_or_default();
        let devices = demand_of_request(self.state, self.cluster, op, &settings);
        instance.constraints = describe_constraints(&devices, Some(&settings.affinity));
        NewInstance {
            instance,
            n_nodes: n_nodes(op),
            group: self.group_name(op),
            restrict_to: Some(candidates),
        }
    }

    fn built_in_request(&self, description: &mut Description) -> Result<Request, Fault> {
        match &self.kind {
            RequestKind::Allocate(op) => {
                Ok(Request::Allocate(Box::new(self.describe_instance(op, self.candidates.clone()))))
            }
            RequestKind::MultiAllocate(ops) => {
                let instances =
                    ops.iter().map(|op| self.describe_instance(op, self.candidates_for(op)));
                Ok(Request::MultiAllocate(instances.collect()))
            }
            RequestKind::Evacuate(evacuation) => batch::evacuation_request(evacuation, description),
            RequestKind::Relocate(instance) | RequestKind::AllocateSecondary(instance) => {
                let idx = instance_index(description, instance)?;
                let described = description.instance(idx);
                let primary = described.primary;
                let from = described.secondary.unwrap_or(described.primary);
                // A relocation request can exclude nodes only by marking them offline.
                for (index, node) in description.nodes.iter_mut().enumerate() {
                    let is_current = [primary, from].contains(&NodeIdx::new(index));
                    node.is_offline |= !is_current && !self.candidates.contains(&node.name);
                }
                Ok(match self.kind {
                    RequestKind::AllocateSecondary(_) => Request::AllocateSecondary(idx),
                    _ => Request::Relocate { instance: idx, n_nodes: 1, from: vec![from] },
                })
            }
        }
    }
}

/// Finds an instance in a description, whose instances are sorted by name.
fn instance_index(description: &Description, instance: &Instance) -> Result<InstanceIdx, Fault> {
    let name = instance.name.as_str();
    let found = description.instances.binary_search_by(|entry| entry.name.as_str().cmp(name));
    found.map(InstanceIdx::new).map_err(|_| {
        Fault::new(FaultCode::InternalError, format!("instance {name} is not in the description"))
    })
}

/// The cluster's allocator parameters as command-line options.
fn program_options(cluster: &Cluster) -> Vec<String> {
    let set = cluster.settings.default_iallocator_params.iter();
    let option = |(name, value): (&String, &String)| match value.as_str() {
        FLAG_ON => Some(format!("--{name}")),
        FLAG_OFF => None,
        value => Some(format!("--{name}={value}")),
    };
    set.filter_map(option).collect()
}

/// The built-in allocator's options. The cluster's parameters apply only if it is the default.
fn built_in_options(cluster: &Cluster, capacity_checks: bool) -> Result<AllocateOptions, Fault> {
    let mut options = AllocateOptions { capacity_checks, ..AllocateOptions::default() };
    let is_default = effective_allocator(None, cluster) == BUILT_IN;
    let set = cluster.settings.default_iallocator_params.iter().filter(|_| is_default);
    for (name, value) in set {
        let is_on = value != FLAG_OFF;
        match name.as_str() {
            "no-capacity-checks" => options.capacity_checks &= !is_on,
            "ignore-soft-errors" => options.ignore_soft_errors = is_on,
            // There is no dynamic utilization data yet.
            "ignore-dynu" => {}
            _ => {
                let text = format!(
                    "iallocator '{BUILT_IN}' has no parameter '{name}', which the cluster has set \
                     for allocators; it supports no-capacity-checks, ignore-soft-errors and \
                     ignore-dynu"
                );
                return Err(Fault::new(FaultCode::WrongState, text));
            }
        }
    }
    Ok(options)
}

#[cfg(test)]
mod tests;
