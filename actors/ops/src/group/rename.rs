//! OP_GROUP_RENAME: renames a node group.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::GroupUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::names::GroupName;
use gantry_model::opcodes::GroupRename;
use gantry_model::rpc::facts::Facts;
use serde::{Deserialize, Serialize};

use super::{check_new_name, find, lock};
use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit};

/// The group to rename.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    group: GroupUuid,
    old_name: GroupName,
}

impl LogicalUnit for GroupRename {
    type Plan = Plan;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        lock(state, &self.group_name)
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Plan, Fault> {
        let group = find(state, &self.group_name)?;
        if let Ok(other) = state.find_group(&self.new_name) {
            let text = format!(
                "new_name: '{}' clashes with existing node group (UUID: {})",
                self.new_name, other.uuid
            );
            return Err(Fault::new(FaultCode::AlreadyExists, text));
        }
        check_new_name("new_name", self.new_name.as_str())?;
        Ok(Plan { group: group.uuid, old_name: group.name.clone() })
    }

    /// The scripts run on the master and on all nodes of the group.
    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        let group = find(state, &self.group_name).ok()?.uuid;
        let members = state.nodes.values().filter(|node| node.group == group);
        let nodes = state.master.into_iter().chain(members.map(|node| node.uuid));
        Some(Hook::for_nodes("group-rename", HookObject::Group, nodes.collect()))
    }

    fn hook_env(&self, _states: &HookStates<'_>, plan: &Plan) -> HookEnv {
        HookEnv::for_target(&plan.old_name)
            .set("OLD_NAME", &plan.old_name)
            .set("NEW_NAME", &self.new_name)
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        let group = plan.group;
        let name = self.new_name.clone();
        let step = format!("rename node group {} to {name}", plan.old_name);
        vec![Step::new(step, StepAction::change(ConfigDelta::GroupRename { group, name }))]
    }

    fn result(&self, _plan: &Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(self.new_name.clone())
    }
}

#[cfg(test)]
mod tests;
