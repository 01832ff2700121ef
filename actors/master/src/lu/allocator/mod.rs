//! Who chooses the nodes that nobody has named (rows S36, S48, X150 to X163).
//!
//! [`BUILT_IN`] chooses as Ganeti's `hail` does: both are `gantry-placement`. Any other name is
//! that of a program of the operator on the master, which is given all of the cluster in a document
//! and answers with names. A unit finds out which nodes are fit before it asks, and checks
//! what was chosen as if somebody had named it.
//!
//! Deliberately absent: running the program (a question to a node), and what is done with the
//! nodes.

mod answer;
mod description;
mod request;

use std::borrow::Cow;
use std::sync::Arc;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::facts::{Fact, FactQuery, Facts};
use gantry_model::ids::NodeUuid;
use gantry_model::locks::{LockMode, LockName};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::objects::{Cluster, DiskTemplate, Instance, InstancePolicy, Node, Ratio};
use gantry_model::opcodes::InstanceCreate;
use gantry_model::search_paths::is_program_name;
use gantry_placement::allocate::AllocateOptions;
use gantry_placement::cluster::{Cluster as Prepared, Layout, Preparation, Rules};
use gantry_placement::description::Description;
use gantry_placement::index::{InstanceIdx, NodeIdx};
use gantry_placement::request::{Answered, NewInstance, Request, run};

use self::description::{describe, new_instance};
use super::{guest, last_stage};

/// The allocator that is built in, and the default of a cluster that has set none.
const BUILT_IN: &str = "hail";

/// A ratio that no node reaches: a million for each of its processors or spindles.
const NO_LIMIT: Ratio = Ratio(1_000_000_000);

/// What a parameter of allocators is that was only said.
const ON: &str = "True";
/// One that was said not to be.
const OFF: &str = "False";

/// Whether it may be given instances.
pub(super) fn takes_instances(node: &Node) -> bool {
    !node.offline && !node.drained && node.vm_capable
}

/// Those that may be given instances, by their names.
pub(super) fn takers(state: &ClusterState) -> Vec<&Arc<Node>> {
    let mut nodes: Vec<&Arc<Node>> =
        state.nodes.values().filter(|node| takes_instances(node)).collect();
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    nodes
}

/// What a program is told of nodes that get no new instances, and have some.
pub(super) fn also_told(
    allocator: &str,
    state: &ClusterState,
) -> impl Iterator<Item = (NodeUuid, FactQuery)> {
    let is_told = |node: &&Arc<Node>| node.drained && !node.offline && node.vm_capable;
    let nodes = state.nodes.values().filter(is_told);
    let is_program = allocator != BUILT_IN;
    nodes.filter(move |_| is_program).map(|node| (node.uuid, FactQuery::Node))
}

/// All nodes: which of them is chosen is known later. They are only added and removed under the big
/// lock, so after a first stage it is certain which there are.
pub(super) fn all_nodes(state: &ClusterState) -> LockStage {
    last_stage(guest::node_locks(state.nodes.keys().copied()))
}

/// What remains once nodes are chosen for an instance: the others are free.
pub(super) fn locks_of_chosen(
    instance: &InstanceName,
    nodes: impl Iterator<Item = NodeUuid>,
) -> Vec<(LockName, LockMode)> {
    let own =
        [(LockName::bgl(), LockMode::Shared), (LockName::instance(instance), LockMode::Exclusive)];
    own.into_iter().chain(guest::node_locks(nodes)).collect()
}

/// Ganeti's word for the default allocator of the cluster.
const DEFAULT: &str = ".";

/// Refuses an allocator beside nodes that are named, and a name that no program can have.
pub(super) fn check_iallocator(
    name: Option<&String>,
    named_nodes: &[&Option<NodeName>],
) -> Result<(), Fault> {
    if name.is_some() && named_nodes.iter().any(|node| node.is_some()) {
        let text = "iallocator and nodes are both given: an allocator chooses the nodes itself";
        return Err(Fault::new(FaultCode::WrongInput, text));
    }
    check_name("iallocator", name.filter(|name| *name != DEFAULT))
}

/// Refuses a name that no program can have.
pub(super) fn check_name(field: &str, name: Option<&String>) -> Result<(), Fault> {
    match name.filter(|name| !is_program_name(name)) {
        Some(name) => {
            let text = format!("{field} {name:?} must be a program name without a path");
            Err(Fault::new(FaultCode::WrongInput, text))
        }
        None => Ok(()),
    }
}

/// The allocator that an opcode names, or the cluster's.
pub(super) fn allocator<'a>(named: Option<&'a String>, cluster: &'a Cluster) -> &'a str {
    let named = named.filter(|name| *name != DEFAULT);
    match named.unwrap_or(&cluster.settings.default_iallocator).as_str() {
        "" => BUILT_IN,
        name => name,
    }
}

/// What a program is asked, if one is to choose: only then is it found out what there is to choose
/// from. Where something is wrong with that it is asked nothing, and whoever decides says why.
pub(super) fn question<'a>(
    named: Option<&String>,
    state: &ClusterState,
    choice: impl FnOnce() -> Result<Choice<'a>, Fault>,
) -> Vec<(NodeUuid, FactQuery)> {
    let cluster = state.cluster.as_ref();
    let is_program = cluster.is_some_and(|cluster| allocator(named, cluster) != BUILT_IN);
    let choice = is_program.then(choice).and_then(Result::ok);
    choice.and_then(|choice| choice.question()).into_iter().collect()
}

/// What nodes are wanted for.
pub(super) enum Wanted<'a> {
    /// A new instance.
    New(&'a InstanceCreate),
    /// An instance that every node can run, and that is to leave its own.
    Other(&'a Instance),
}

impl Wanted<'_> {
    fn n_nodes(&self) -> usize {
        match self {
            Self::New(op) if op.disk_template.is_mirrored() => 2,
            Self::New(_) | Self::Other(_) => 1,
        }
    }
}

/// A choice that is to be made.
pub(super) struct Choice<'a> {
    pub(super) allocator: &'a str,
    pub(super) state: &'a ClusterState,
    pub(super) cluster: &'a Cluster,
    /// With the resources of all nodes that take instances.
    pub(super) facts: &'a Facts,
    pub(super) wanted: Wanted<'a>,
    /// Names of the nodes that are fit for it; at least one.
    pub(super) fit: Vec<String>,
}

impl Choice<'_> {
    /// The policy that this choice has to keep. One that is to be ignored is shown without limits,
    /// because allocators know no other way. So it is for an instance that exists: a ratio must not
    /// keep it from leaving a dead node.
    fn policy(&self) -> Cow<'_, InstancePolicy> {
        match self.wanted {
            Wanted::New(op) if !op.ignore_ipolicy => Cow::Borrowed(&self.cluster.policy),
            Wanted::New(_) | Wanted::Other(_) => Cow::Owned(InstancePolicy {
                vcpu_ratio: NO_LIMIT,
                spindle_ratio: NO_LIMIT,
                std: self.cluster.policy.std,
                ..InstancePolicy::without_bounds(DiskTemplate::ALL.to_vec())
            }),
        }
    }

    /// The question to the program.
    fn question(&self) -> Option<(NodeUuid, FactQuery)> {
        let query = FactQuery::Allocator {
            program: self.allocator.to_owned(),
            options: program_options(self.cluster),
            request: request::document(self).to_string(),
        };
        Some((self.state.master?, query))
    }

    /// The nodes, the primary one first.
    pub(super) fn choose(&self) -> Result<Vec<NodeName>, Fault> {
        let chosen = match self.allocator {
            BUILT_IN => self.choose_here()?,
            _ => answer::read(self.allocator, self.answer()?, self.wanted.n_nodes())?,
        };
        let known = |name: &String| {
            let node = NodeName::new(name).ok().and_then(|name| self.state.node_by_name(&name));
            node.map(|node| node.name.clone()).ok_or_else(|| {
                let text = format!(
                    "iallocator '{}' has chosen node '{name}', which is not in the cluster",
                    self.allocator
                );
                Fault::new(FaultCode::EnvironmentError, text)
            })
        };
        chosen.iter().map(known).collect()
    }

    /// What was chosen, in Ganeti's words, with the prefix that its lines of this kind have.
    pub(super) fn says(&self, instance: &InstanceName, chosen: &[NodeName]) -> String {
        let nodes: Vec<&str> = chosen.iter().map(NodeName::as_str).collect();
        format!(
            " - INFO: Selected nodes for instance {instance} via iallocator {}: {}",
            self.allocator,
            nodes.join(", ")
        )
    }

    fn answer(&self) -> Result<&str, Fault> {
        let mut answers = self.facts.answers.iter();
        let asked = answers.find(|(_, query, _)| matches!(query, FactQuery::Allocator { .. }));
        let reason = match asked.map(|(_, _, fact)| fact) {
            Some(Fact::Allocator { answer }) => return Ok(answer),
            Some(Fact::No { reason } | Fact::Unreachable { reason }) => reason.as_str(),
            Some(_) => "unexpected answer from the master",
            None => "there is no master to ask",
        };
        let text = format!("Failure while running the iallocator script: {reason}");
        Err(Fault::new(FaultCode::EnvironmentError, text))
    }

    fn choose_here(&self) -> Result<Vec<String>, Fault> {
        let mut description = describe(self.cluster, self.state, self.facts, &self.policy());
        let wanted = self.request(&mut description)?;
        // A cluster of one node cannot lose it, whatever is there.
        let n_online = description.nodes.iter().filter(|node| !node.is_offline).count();
        let options = options(self.cluster, n_online)?;
        let mut prepared = Prepared::new(description, &Preparation::default()).map_err(|why| {
            Fault::from_error(FaultCode::InternalError, "describe the cluster", &why)
        })?;
        let mut layout = Layout::reported(&prepared, Rules::default());
        let answer = run(&mut prepared, &mut layout, &wanted, &options);
        match answer.result {
            Answered::Nodes(names) if answer.success => Ok(names),
            _ => Err(answer::refusal(BUILT_IN, &answer.info)),
        }
    }

    fn request(&self, description: &mut Description) -> Result<Request, Fault> {
        match self.wanted {
            Wanted::New(op) => {
                let InstanceCreate { instance_name, beparams, disk_template, tags, .. } = op;
                let sizes = op.disks.iter().map(|disk| disk.size.0);
                let (template, cluster) = (*disk_template, self.cluster);
                Ok(Request::Allocate(Box::new(NewInstance {
                    instance: new_instance(cluster, instance_name, beparams, sizes, template, tags),
                    n_nodes: self.wanted.n_nodes(),
                    group: None,
                    restrict_to: Some(self.fit.clone()),
                })))
            }
            Wanted::Other(instance) => {
                let missing = || {
                    let text = format!("instance {} is not in the description", instance.name);
                    Fault::new(FaultCode::InternalError, text)
                };
                let name = instance.name.as_str();
                let position = description.instances.iter().position(|one| one.name == name);
                let idx = InstanceIdx::of(position.ok_or_else(missing)?);
                let from = description.instance(idx).primary;
                // There is no other way to say that they are not fit.
                for (at, node) in description.nodes.iter_mut().enumerate() {
                    let is_out = NodeIdx::of(at) != from && !self.fit.contains(&node.name);
                    node.is_offline |= is_out;
                }
                Ok(Request::Relocate { instance: idx, n_nodes: 1, from: vec![from] })
            }
        }
    }
}

/// Parameters as a program gets them.
fn program_options(cluster: &Cluster) -> Vec<String> {
    let set = cluster.settings.default_iallocator_params.iter();
    let option = |(name, value): (&String, &String)| match value.as_str() {
        ON => Some(format!("--{name}")),
        OFF => None,
        value => Some(format!("--{name}={value}")),
    };
    set.filter_map(option).collect()
}

/// How the built-in one chooses, as the cluster's parameters say if they are meant for it.
fn options(cluster: &Cluster, n_online: usize) -> Result<AllocateOptions, Fault> {
    let mut options =
        AllocateOptions { capacity_checks: n_online > 1, ..AllocateOptions::default() };
    let is_default = allocator(None, cluster) == BUILT_IN;
    let set = cluster.settings.default_iallocator_params.iter().filter(|_| is_default);
    for (name, value) in set {
        let is_on = value != OFF;
        match name.as_str() {
            "no-capacity-checks" => options.capacity_checks &= !is_on,
            "ignore-soft-errors" => options.ignore_soft_errors = is_on,
            // Nothing says yet what instances use.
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
