//! OP_QUERY_FIELDS (row O18).

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::facts::Facts;
use gantry_model::opcodes::QueryFields;
use gantry_model::query::Resource;
use gantry_model::steps::{Step, StepRecord};
use serde_json::Value;

use crate::lu::{LogicalUnit, one_stage, wrong_input};

impl LogicalUnit for QueryFields {
    /// The answer.
    type Plan = Value;

    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn check(&self, _state: &ClusterState, _facts: &Facts) -> Result<Value, Fault> {
        let unknown = || wrong_input(format!("what: there is no table {:?}", self.what));
        let resource = Resource::from_word(&self.what).ok_or_else(unknown)?;
        Ok(gantry_model::in_ganeti::fields(&gantry_engine::query::fields(resource, &self.fields)?))
    }

    fn steps(&self, _answer: &Value, _done: &[StepRecord]) -> Vec<Step> {
        Vec::new()
    }

    fn result(&self, answer: &Value, _done: &[StepRecord]) -> Result<Value, Fault> {
        Ok(answer.clone())
    }
}
