//! OP_CLUSTER_VERIFY: submits the jobs that verify the configuration and each node group.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::names::GroupName;
use gantry_model::opcodes::{
    ClusterVerify, ClusterVerifyConfig, ClusterVerifyGroup, SubmittedJobs,
};
use gantry_model::rpc::facts::Facts;

use crate::steps::follow_ups::FollowUps;
use crate::{LogicalUnit, one_stage};

/// Returns the name of the given group, or the sorted names of all groups.
pub(super) fn group_names(
    state: &ClusterState,
    named: Option<&GroupName>,
) -> Result<Vec<GroupName>, Fault> {
    let mut names = match named {
        Some(name) => vec![state.find_group(name)?.name.clone()],
        None => state.groups.values().map(|group| group.name.clone()).collect(),
    };
    names.sort_unstable();
    Ok(names)
}

impl LogicalUnit for ClusterVerify {
    type Plan = FollowUps;
    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<FollowUps, Fault> {
        let Self { debug_simulate_errors, error_codes, verbose, .. } = *self;
        let mut jobs = FollowUps::default();
        if self.group_name.is_none() {
            let ignore_errors = self.ignore_errors.clone();
            jobs.add(ClusterVerifyConfig {
                debug_simulate_errors,
                error_codes,
                ignore_errors,
                verbose,
            });
        }
        for group_name in group_names(state, self.group_name.as_ref())? {
            jobs.add(ClusterVerifyGroup {
                group_name,
                debug_simulate_errors,
                error_codes,
                ignore_errors: self.ignore_errors.clone(),
                verbose,
                skip_checks: self.skip_checks.clone(),
            });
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
