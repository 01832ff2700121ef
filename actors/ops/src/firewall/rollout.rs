//! Sends changed firewall settings to the nodes that run the affected guests.
//!
//! The nodes change first and the configuration last. If a node fails, the others are rolled back,
//! so that guests never run with other rules than those that the configuration shows.

use std::collections::{BTreeMap, BTreeSet};

use gantry_engine::guests::spec_nic;
use gantry_engine::state::ClusterState;
use gantry_model::config::{Instance, Nic, Node};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::rpc::calls::NodeFirewall;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};

use super::is_reached;
use crate::instance::checks::nics::with_nic_context;
use crate::steps::guest;
use crate::{log_entry, projection, require_answer};

/// The new and the old settings of some NICs on one node.
#[derive(Default)]
pub(crate) struct NodeUpdate {
    pub(crate) new: NodeFirewall,
    pub(crate) old: NodeFirewall,
}

impl NodeUpdate {
    pub(crate) fn into_step(self, node: &Node) -> Step {
        let name = format!("update the firewall on node {}", node.name);
        Step::new(name, StepAction::call(node.uuid, self.new))
            .undone_by(StepAction::call(node.uuid, self.old))
    }
}

/// The job log's line for a node that cannot be updated.
pub(crate) fn skipped_warning(node: &Node) -> String {
    format!(
        " - WARNING: Node {} was not updated; guests that still run there keep their old \
         firewall settings",
        node.name
    )
}

/// The nodes that may run the instance's guest.
fn nodes_of(instance: &Instance) -> impl Iterator<Item = NodeUuid> {
    std::iter::once(instance.primary).chain(instance.open_migration.map(|open| open.target))
}

/// Queries the nodes of the affected NICs, so that a node that is down fails the job early.
pub(crate) fn queries(
    state: &ClusterState,
    is_affected: impl Fn(&Nic) -> bool,
) -> Vec<(NodeUuid, FactQuery)> {
    let mut nodes = BTreeSet::new();
    for instance in state.instances.values() {
        if instance.nics.iter().any(|nic| is_reached(instance, nic, &is_affected)) {
            nodes.extend(nodes_of(instance));
        }
    }
    nodes.retain(|node| state.nodes.get(node).is_some_and(|node| !node.offline));
    nodes.into_iter().map(|node| (node, FactQuery::Node)).collect()
}

/// Returns the steps that update the affected NICs, and then a step `name` that applies `delta`.
pub(crate) fn plan(
    state: &ClusterState,
    facts: &Facts,
    name: String,
    delta: ConfigDelta,
    is_affected: impl Fn(&Nic) -> bool,
) -> Result<Vec<Step>, Fault> {
    let action = StepAction::change(delta);
    let mut after = state.clone();
    projection::apply_action(&mut after, &action, facts.now)?;

    let mut updates: BTreeMap<NodeUuid, NodeUpdate> = BTreeMap::new();
    for instance in state.instances.values() {
        for (index, nic) in instance.nics.iter().enumerate() {
            if !is_reached(instance, nic, &is_affected) {
                continue;
            }
            let new = spec_nic(&after, guest::defaults(state, instance.primary)?, nic)?;
            new.check_firewall(instance.hypervisor()).map_err(|error| {
                with_nic_context(format!("{}/{index}", instance.name), crate::wrong_state(error))
            })?;
            for node in nodes_of(instance) {
                let update = updates.entry(node).or_default();
                update.new.push(nic.uuid, after.running_firewall_of(&instance.grants, nic)?);
                update.old.push(nic.uuid, state.running_firewall_of(&instance.grants, nic)?);
            }
        }
    }

    let mut steps = Vec::new();
    let mut warnings = Vec::new();
    for (node, update) in updates {
        // The target of an unfinished migration may have been removed.
        let Some(node) = state.nodes.get(&node) else { continue };
        if node.offline {
            warnings.push(skipped_warning(node));
        } else {
            require_answer(facts, node, &TypedQuery::node())?;
            steps.push(update.into_step(node));
        }
    }
    steps.push(Step::new(name, action).with_optional_message(log_entry(&warnings)).settles());
    Ok(steps)
}
