//! OP_GROUP_ASSIGN_NODES: moves nodes to another group.

use std::collections::BTreeSet;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Defaults;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::{GroupUuid, NodeUuid};
use gantry_model::jobs::locks::{LockLevel, LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::GroupAssignNodes;
use gantry_model::rpc::facts::{FactQuery, Facts};
use serde::{Deserialize, Serialize};

use super::watchdog;
use crate::steps::guest;
use crate::steps::policy::check_networks;
use crate::{LogicalUnit, format_names, node, one_stage, wrong_input, wrong_state};

/// The nodes to move, and their new group.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    group: GroupUuid,
    /// The named nodes that are not in the group yet.
    nodes: BTreeSet<NodeUuid>,
    warning: Option<String>,
}

fn find_nodes(op: &GroupAssignNodes, state: &ClusterState) -> Result<BTreeSet<NodeUuid>, Fault> {
    op.nodes.iter().map(|name| node::find(state, name).map(|node| node.uuid)).collect()
}

impl LogicalUnit for GroupAssignNodes {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        if self.nodes.is_empty() {
            return Err(wrong_input("nodes: no node is given"));
        }
        Ok(())
    }

    /// Locks all groups, because the nodes' current groups could change before the locks are held.
    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let groups = (LockName::set(LockLevel::Nodegroup), LockMode::Exclusive);
        Ok(one_stage(guest::node_locks(find_nodes(self, state)?.into_iter()).chain([groups])))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let group = super::find(state, &self.group_name)?;
        let nodes = find_nodes(self, state)?.into_iter().filter_map(|node| state.nodes.get(&node));
        Ok(watchdog::queries(state, &group.settings, nodes))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        watchdog::check_devices(state, facts)?;
        let group = super::find(state, &self.group_name)?;
        let mut nodes = find_nodes(self, state)?;
        nodes.retain(|node| state.group_of(*node) != Some(group.uuid));
        let defaults = Defaults { cluster: guest::cluster(state)?, group: Some(group) };
        for instance in state.instances.values() {
            if nodes.contains(&instance.primary) {
                check_networks(state, defaults, instance)?;
            }
        }
        let new_group_of =
            |node| if nodes.contains(&node) { Some(group.uuid) } else { state.group_of(node) };
        let split = state.instances.values().filter(|instance| {
            instance.standby_node().is_some_and(|secondary| {
                state.group_of(instance.primary) == state.group_of(secondary)
                    && new_group_of(instance.primary) != new_group_of(secondary)
            })
        });
        let warning = match format_names(split.map(|instance| &instance.name)) {
            Some(names) if !self.force => {
                return Err(wrong_state(format!(
                    "The following instances get split by this change and --force was not given: \
                     {names}"
                )));
            }
            names => names.map(|names| format!(" - WARNING: These instances get split: {names}")),
        };
        Ok(Plan { group: group.uuid, nodes, warning })
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        if plan.nodes.is_empty() {
            return Vec::new();
        }
        let assign = |node: &NodeUuid| ConfigDelta::NodeAssign { node: *node, group: plan.group };
        let action = StepAction::Config(plan.nodes.iter().map(assign).collect());
        let step = Step::new(format!("assign nodes to group {}", self.group_name), action);
        vec![step.with_optional_message(plan.warning.clone())]
    }
}
