//! OP_TAGS_SEARCH (row O63).

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::facts::Facts;
use gantry_model::opcodes::TagsSearch;
use gantry_model::steps::{Step, StepRecord};
use serde_json::Value;

use crate::lu::{LogicalUnit, one_stage, wrong_input};

impl LogicalUnit for TagsSearch {
    /// The answer.
    type Plan = Value;

    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Value, Fault> {
        let pattern = gantry_model::query::Pattern::new(&self.pattern).map_err(wrong_input)?;
        let found = gantry_engine::query::search_tags(state, &pattern).into_iter();
        Ok(found.map(|it| Value::from([it.path, it.tag])).collect())
    }

    fn steps(&self, _answer: &Value, _done: &[StepRecord]) -> Vec<Step> {
        Vec::new()
    }

    fn result(&self, answer: &Value, _done: &[StepRecord]) -> Result<Value, Fault> {
        Ok(answer.clone())
    }
}
