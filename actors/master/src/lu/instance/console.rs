//! OP_INSTANCE_CONSOLE (row O43).

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::facts::FactQuery;
use gantry_model::facts::Facts;
use gantry_model::ids::NodeUuid;
use gantry_model::opcodes::InstanceConsole;
use gantry_model::steps::{Step, StepRecord};
use serde_json::Value;

use crate::lu::{LogicalUnit, guest, need, one_stage, wrong_state};

impl LogicalUnit for InstanceConsole {
    /// The answer.
    type Plan = Value;

    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instance = state.find_instance(self.instance_name.as_str())?;
        Ok(vec![(instance.primary, guest::guest_query(instance))])
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Value, Fault> {
        let instance = state.find_instance(self.instance_name.as_str())?;
        let node = guest::primary(state, instance)?;
        match need(facts, node, &guest::guest_question(instance))? {
            Some(report) if !report.state.is_over() => {
                Ok(gantry_engine::query::console_of(state, instance))
            }
            _ => Err(wrong_state(format!("instance {} is not running", instance.name))),
        }
    }

    fn steps(&self, _answer: &Value, _done: &[StepRecord]) -> Vec<Step> {
        Vec::new()
    }

    fn result(&self, answer: &Value, _done: &[StepRecord]) -> Result<Value, Fault> {
        Ok(answer.clone())
    }
}
