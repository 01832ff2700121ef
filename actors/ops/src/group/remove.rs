//! OP_GROUP_REMOVE: removes an empty node group.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::NodeGroup;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::GroupRemove;
use gantry_model::rpc::facts::Facts;

use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit, format_names, wrong_state};

impl LogicalUnit for GroupRemove {
    type Plan = NodeGroup;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        super::lock(state, &self.group_name)
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<NodeGroup, Fault> {
        let group = super::find(state, &self.group_name)?;
        match format_names(state.nodes_in(group.uuid).map(|node| &node.name)) {
            Some(nodes) => Err(wrong_state(format!(
                "Group '{}' not empty, has the following nodes: {nodes}",
                group.name
            ))),
            None => Ok(group.clone()),
        }
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&NodeGroup>) -> Option<Hook> {
        Some(Hook::for_master("group-remove", HookObject::Group, state))
    }

    fn hook_env(&self, _states: &HookStates<'_>, group: &NodeGroup) -> HookEnv {
        super::hook_env(&group.name)
    }

    fn steps(&self, group: &NodeGroup, _done: &[StepRecord]) -> Vec<Step> {
        let remove = StepAction::change(ConfigDelta::GroupRemove { group: group.uuid });
        vec![Step::new(format!("remove node group {}", group.name), remove)]
    }
}
