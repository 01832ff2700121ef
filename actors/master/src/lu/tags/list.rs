//! OP_TAGS_GET (row O62).

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::facts::Facts;
use gantry_model::opcodes::TagsGet;
use gantry_model::steps::{Step, StepRecord};
use serde_json::Value;

use crate::lu::{LogicalUnit, one_stage, wrong_input};

impl LogicalUnit for TagsGet {
    /// The answer.
    type Plan = Value;

    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Value, Fault> {
        let name = self.name.as_ref().filter(|it| !it.is_empty());
        let object = serde_json::json!({ "kind": self.kind, "name": name });
        let object = serde_json::from_value(object)
            .map_err(|why| wrong_input(format!("kind and name: {why}")))?;
        Ok(super::tags_of(super::resolve(&object, state)?, state).into())
    }

    fn steps(&self, _answer: &Value, _done: &[StepRecord]) -> Vec<Step> {
        Vec::new()
    }

    fn result(&self, answer: &Value, _done: &[StepRecord]) -> Result<Value, Fault> {
        Ok(answer.clone())
    }
}
