//! OP_CLUSTER_VERIFY_DISKS: submits a disk verification job for each node group.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::{ClusterVerifyDisks, GroupVerifyDisks, SubmittedJobs};
use gantry_model::rpc::facts::Facts;

use super::verify::group_names;
use crate::steps::follow_ups::FollowUps;
use crate::{LogicalUnit, one_stage};

impl LogicalUnit for ClusterVerifyDisks {
    type Plan = FollowUps;
    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<FollowUps, Fault> {
        let mut jobs = FollowUps::default();
        for group_name in group_names(state, self.group_name.as_ref())? {
            jobs.add(GroupVerifyDisks { group_name, is_strict: self.is_strict });
        }
        Ok(jobs)
    }

    fn steps(&self, plan: &FollowUps, _done: &[StepRecord]) -> Vec<Step> {
        plan.steps()
    }

    fn result(&self, _plan: &FollowUps, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(SubmittedJobs::default())
    }
}
