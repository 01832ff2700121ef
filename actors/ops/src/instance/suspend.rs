//! OP_INSTANCE_SUSPEND: saves the memory of a guest, and ends it. Ganeti has no such opcode.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::{AdminState, Instance, Suspension};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::InstanceSuspend;
use gantry_model::rpc::calls::MemoryAction;
use gantry_model::rpc::facts::{FactQuery, Facts};
use gantry_model::units::Millis;
use serde::{Deserialize, Serialize};

use crate::steps::{guest, saved_memory};
use crate::{Hook, HookEnv, HookStates, LogicalUnit};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    instance: Instance,
    suspension: Suspension,
}

impl LogicalUnit for InstanceSuspend {
    /// `None` if the instance is already suspended.
    type Plan = Option<Plan>;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::instance_lock(state, &self.instance_name)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        guest::all_guest_queries(state, guest::find(state, &self.instance_name)?)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Self::Plan, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        if instance.suspension.is_some() {
            return Ok(None);
        }
        guest::check_not_offline(instance)?;
        saved_memory::check_can_save(state, facts, instance)?;
        guest::check_not_running_elsewhere(state, facts, instance, None)?;
        let suspension = saved_memory::new_suspension(facts);
        Ok(Some(Plan { instance: Instance::clone(instance), suspension }))
    }

    fn hook(&self, state: &ClusterState, plan: Option<&Self::Plan>) -> Option<Hook> {
        if matches!(plan, Some(None)) {
            return None;
        }
        Hook::for_instance("instance-suspend", state, &self.instance_name)
    }

    fn hook_env(&self, states: &HookStates<'_>, _plan: &Self::Plan) -> HookEnv {
        states.instance(&self.instance_name)
    }

    /// The guest ends only when its memory is on disk and the log says so. Until then, a rollback
    /// lets it execute again.
    fn steps(&self, plan: &Self::Plan, _done: &[StepRecord]) -> Vec<Step> {
        let Some(Plan { instance, suspension }) = plan else { return Vec::new() };
        let call = |action| saved_memory::call(instance, suspension.memory(), action);
        let epoch = instance.run_epoch;
        let name = format!("save the memory of instance {}", instance.name);
        let down = ConfigDelta::InstanceChange {
            instance: instance.uuid,
            expected: Some(instance.serial),
            change: InstanceChange::AdminState(AdminState::Down),
        };
        let deltas = vec![down, saved_memory::suspension_delta(instance.uuid, Some(*suspension))];
        vec![
            Step::new(name, call(MemoryAction::Save(epoch)))
                .undone_by(call(MemoryAction::Abandon(epoch))),
            Step::new("mark instance as suspended", StepAction::Config(deltas)).settles(),
            guest::stop_step(instance, Millis(0), false),
        ]
    }
}

#[cfg(test)]
mod tests;
