//! OP_GROUP_SET_PARAMS: changes the settings of a node group.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::{AllocPolicy, Defaults, NodeGroup};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::{GroupSetParams, ParameterChange};
use gantry_model::params::InheritedOverrides;
use gantry_model::rpc::facts::{FactQuery, Facts};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::watchdog;
use crate::steps::guest;
use crate::steps::pending::affected_guests_note;
use crate::steps::policy::new_violations_warning;
use crate::steps::pools::check_san_is_separate;
use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit, log_entry, wrong_input};

/// The changed group, and lines for the job log about the instances that it affects.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    /// The group with its new settings.
    group: NodeGroup,
    lines: Vec<String>,
}

impl LogicalUnit for GroupSetParams {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        if *self == Self::new(self.group_name.clone()) {
            Err(wrong_input("Please pass at least one modification"))
        } else {
            Ok(())
        }
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        super::lock(state, &self.group_name)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let group = super::find(state, &self.group_name)?;
        let settings = super::apply_changes(self, guest::cluster(state)?, group.settings.clone())?;
        Ok(watchdog::queries(state, &settings, state.nodes_in(group.uuid)))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let cluster = guest::cluster(state)?;
        let group = super::find(state, &self.group_name)?;
        let settings = super::apply_changes(self, cluster, group.settings.clone())?;
        let watchdog_note = watchdog::check_enabling(state, &group.settings, &settings)?;
        watchdog::check_devices(state, facts)?;
        let old = group.settings.policy.apply_limits_to(&cluster.policy);
        let new = settings.policy.apply_limits_to(&cluster.policy);
        let instances =
            state.instances_in(group.uuid).map(|instance| (instance.as_ref(), &old, &new));
        let warning = new_violations_warning(instances, cluster);
        let group = NodeGroup { settings, ..group.clone() };
        check_san_is_separate(Defaults { cluster, group: Some(&group) })?;
        let note = affected_guests_note(state, |after| {
            after.groups.insert(group.uuid, group.clone().into());
        });
        Ok(Plan { group, lines: warning.into_iter().chain(note).chain(watchdog_note).collect() })
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        Some(Hook::for_master("group-modify", HookObject::Group, state))
    }

    fn hook_env(&self, _states: &HookStates<'_>, plan: &Plan) -> HookEnv {
        let policy = self.alloc_policy.map_or("None", AllocPolicy::as_str);
        super::hook_env(&plan.group.name).set("NEW_ALLOC_POLICY", policy)
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        let group = plan.group.uuid;
        let settings = Box::new(plan.group.settings.clone());
        let set = StepAction::change(ConfigDelta::GroupSet { group, settings });
        let step = Step::new(format!("modify node group {}", plan.group.name), set);
        vec![step.with_optional_message(log_entry(&plan.lines))]
    }

    /// Returns the name and new value of each changed parameter.
    fn result(&self, plan: &Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        let settings = &plan.group.settings;
        let values = [
            ("alloc_policy", self.alloc_policy.map(|policy| policy.as_str().to_owned())),
            (
                "ndparams",
                self.ndparams.as_ref().map(|_| json!(settings.ndparams.to_texts()).to_string()),
            ),
            (
                "diskparams",
                self.diskparams.as_ref().map(|_| json!(settings.diskparams.to_texts()).to_string()),
            ),
            ("hv_state", self.hv_state.as_ref().map(|_| json!(settings.hv_state).to_string())),
            (
                "disk_state",
                self.disk_state.as_ref().map(|_| json!(settings.disk_state).to_string()),
            ),
            ("ipolicy", self.ipolicy.as_ref().map(|_| json!(settings.policy).to_string())),
        ];
        let changes =
            values.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
        Ok(changes.map(ParameterChange::from).collect())
    }
}
