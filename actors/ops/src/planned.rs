//! A logical unit together with its plan, behind a trait object.
//!
//! There are a hundred units. Code that is generic over [`LogicalUnit`] is compiled for each of
//! them, so everything that treats them alike takes a [`PlannedUnit`].

use gantry_engine::state::ClusterState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::{PlanRecord, Step, StepRecord};
use gantry_model::rpc::facts::Facts;
use gantry_wire::CodecError;
use serde_json::Value;

use crate::hooks::{Hook, HookEnv, HookStates};
use crate::{LockStage, LogicalUnit};

/// The methods of [`LogicalUnit`] that apply once there is a plan.
pub(crate) trait PlannedUnit {
    fn first_locks(&self, state: &ClusterState) -> Result<LockStage, Fault>;
    fn needs_exclusive_node(&self) -> bool;
    fn hook(&self, state: &ClusterState) -> Option<Hook>;
    fn hook_env(&self, states: &HookStates<'_>) -> HookEnv;
    fn steps(&self, done: &[StepRecord]) -> Vec<Step>;
    /// Returns the result as a job stores it.
    fn result(&self, done: &[StepRecord]) -> Result<Value, Fault>;
    fn encode_plan(&self) -> Result<Vec<u8>, CodecError>;
}

/// Lets `unit` check the state and the facts, and make its plan.
pub(crate) fn from_check<'a, U: LogicalUnit>(
    unit: &'a U,
    state: &ClusterState,
    facts: &Facts,
) -> Result<Box<dyn PlannedUnit + 'a>, Fault> {
    unit.check_arguments()?;
    let plan = unit.check(state, facts)?;
    Ok(Box::new(WithPlan { unit, plan }))
}

/// Reads the plan that `unit` has made earlier.
pub(crate) fn from_record<'a, U: LogicalUnit>(
    unit: &'a U,
    record: &PlanRecord,
) -> Result<Box<dyn PlannedUnit + 'a>, CodecError> {
    let plan = gantry_wire::decode(&record.plan)?;
    Ok(Box::new(WithPlan { unit, plan }))
}

struct WithPlan<'a, U: LogicalUnit> {
    unit: &'a U,
    plan: U::Plan,
}

impl<U: LogicalUnit> PlannedUnit for WithPlan<'_, U> {
    fn first_locks(&self, state: &ClusterState) -> Result<LockStage, Fault> {
        self.unit.locks(0, state)
    }

    fn needs_exclusive_node(&self) -> bool {
        self.unit.needs_exclusive_node(&self.plan)
    }

    fn hook(&self, state: &ClusterState) -> Option<Hook> {
        self.unit.hook(state, Some(&self.plan))
    }

    fn hook_env(&self, states: &HookStates<'_>) -> HookEnv {
        self.unit.hook_env(states, &self.plan)
    }

    fn steps(&self, done: &[StepRecord]) -> Vec<Step> {
        self.unit.steps(&self.plan, done)
    }

    fn result(&self, done: &[StepRecord]) -> Result<Value, Fault> {
        serde_json::to_value(self.unit.result(&self.plan, done)?).map_err(unencodable_result)
    }

    fn encode_plan(&self) -> Result<Vec<u8>, CodecError> {
        gantry_wire::encode(&self.plan)
    }
}

fn unencodable_result(error: serde_json::Error) -> Fault {
    Fault::from_error(FaultCode::InternalError, "encode the result", &error)
}
