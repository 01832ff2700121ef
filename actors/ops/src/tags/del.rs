//! OP_TAGS_DEL: removes tags from an object.

use std::collections::BTreeSet;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::TagsDel;
use gantry_model::rpc::facts::Facts;

use super::{Plan, change_steps, check_arguments, locks, resolve, tags_of};
use crate::LogicalUnit;

impl LogicalUnit for TagsDel {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        check_arguments(&self.tags)
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        locks(&self.object, state)
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Plan, Fault> {
        let object = resolve(&self.object, state)?;
        let present: BTreeSet<&String> = tags_of(object, state).iter().collect();
        let requested: BTreeSet<&String> = self.tags.iter().collect();
        let missing: Vec<String> =
            requested.difference(&present).map(|tag| format!("'{tag}'")).collect();
        if missing.is_empty() {
            return Ok(Plan { object });
        }
        let text = format!("Tag(s) {} not found on {}", missing.join(", "), self.object);
        Err(Fault::new(FaultCode::UnknownEntity, text))
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        change_steps(format!("remove tags from {}", self.object), plan.object, &[], &self.tags)
    }
}

#[cfg(test)]
mod tests;
