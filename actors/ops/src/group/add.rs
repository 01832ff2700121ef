//! OP_GROUP_ADD: adds a node group.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::{Defaults, GroupSettings, NodeGroup};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::GroupUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::GroupAdd;
use gantry_model::rpc::facts::Facts;

use crate::steps::guest;
use crate::steps::pools::check_san_is_separate;
use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit, one_stage};

impl LogicalUnit for GroupAdd {
    /// The new group.
    type Plan = NodeGroup;

    fn check_arguments(&self) -> Result<(), Fault> {
        super::check_new_name("group_name", self.group_name.as_str())
    }

    /// No group lock is needed, because the log rejects a second group with the same name.
    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<NodeGroup, Fault> {
        let name = &self.group_name;
        if state.find_group(name).is_ok() {
            let text = format!("Desired group name '{name}' already exists as a node group");
            return Err(Fault::new(FaultCode::AlreadyExists, text));
        }
        let cluster = guest::cluster(state)?;
        let settings =
            super::apply_changes(&self.clone().into(), cluster, GroupSettings::default())?;
        super::watchdog::check_enabling(state, &GroupSettings::default(), &settings)?;
        let uuid = GroupUuid(guest::derive_uuid(facts, "group", 0));
        let group = NodeGroup { settings, ..NodeGroup::new(uuid, name.clone(), facts.now) };
        check_san_is_separate(Defaults { cluster, group: Some(&group) })?;
        Ok(group)
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&NodeGroup>) -> Option<Hook> {
        Some(Hook::for_master("group-add", HookObject::Group, state))
    }

    fn hook_env(&self, _states: &HookStates<'_>, group: &NodeGroup) -> HookEnv {
        super::hook_env(&group.name)
    }

    fn steps(&self, group: &NodeGroup, _done: &[StepRecord]) -> Vec<Step> {
        let add = StepAction::change(ConfigDelta::GroupAdd(Box::new(group.clone())));
        vec![Step::new(format!("add node group {}", group.name), add)]
    }
}
