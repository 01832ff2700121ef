//! OP_TAGS_SET: adds tags to an object.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::TagsSet;
use gantry_model::rpc::facts::Facts;
use gantry_model::tags::apply_tag_changes;

use super::{Plan, change_steps, check_arguments, locks, resolve, tag_fault, tags_of};
use crate::LogicalUnit;

impl LogicalUnit for TagsSet {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        check_arguments(&self.tags)
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        locks(&self.object, state)
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Plan, Fault> {
        let object = resolve(&self.object, state)?;
        apply_tag_changes(tags_of(object, state), &self.tags, &[])
            .map_err(|error| tag_fault(&error))?;
        Ok(Plan { object })
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        change_steps(format!("add tags to {}", self.object), plan.object, &self.tags, &[])
    }
}

#[cfg(test)]
mod tests;
