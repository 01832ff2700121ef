//! OP_CLUSTER_QUERY (row O3).

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::facts::Facts;
use gantry_model::opcodes::ClusterQuery;
use gantry_model::steps::{Step, StepRecord};
use serde_json::Value;

use crate::lu::{LogicalUnit, guest, master, one_stage};

impl LogicalUnit for ClusterQuery {
    /// The answer.
    type Plan = Value;

    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Value, Fault> {
        Ok(gantry_model::in_ganeti::cluster(guest::cluster(state)?, master(state)?))
    }

    fn steps(&self, _answer: &Value, _done: &[StepRecord]) -> Vec<Step> {
        Vec::new()
    }

    fn result(&self, answer: &Value, _done: &[StepRecord]) -> Result<Value, Fault> {
        Ok(answer.clone())
    }
}
