//! OP_TEST_NEXT, an opcode that exists only with the test feature `next-version`.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::TestNext;
use gantry_model::rpc::facts::Facts;
use gantry_model::units::Millis;
use serde::{Deserialize, Serialize};

use crate::{LogicalUnit, one_stage};

/// The note that the job returns as its result.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    note: String,
}

impl LogicalUnit for TestNext {
    type Plan = Plan;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn check(&self, _state: &ClusterState, _facts: &Facts) -> Result<Plan, Fault> {
        Ok(Plan { note: self.note.clone() })
    }

    fn steps(&self, _plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        vec![Step::new("wait on the master".to_owned(), StepAction::Wait { duration: Millis(1) })]
    }

    fn result(&self, plan: &Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(plan.note.clone())
    }
}
