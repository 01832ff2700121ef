//! OP_INSTANCE_CHANGE_GROUP: submits the jobs that move an instance to another node group.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::{EvacuationMode, InstanceChangeGroup, SubmittedJobs};
use gantry_model::rpc::facts::{FactQuery, Facts};

use crate::steps::allocator::{Evacuation, check_iallocator, node_queries};
use crate::steps::follow_ups::FollowUps;
use crate::steps::{evacuation, guest};
use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit};

fn evacuation_request<'a>(
    op: &InstanceChangeGroup,
    state: &'a ClusterState,
) -> Result<Evacuation<'a>, Fault> {
    let instance = guest::find(state, &op.instance_name)?;
    let from = state.group_of(instance.primary);
    let groups = Some(evacuation::target_groups(state, from, &op.target_groups)?);
    Ok(Evacuation {
        instances: vec![instance],
        mode: EvacuationMode::All,
        groups,
        ignore_ratios: false,
    })
}

impl LogicalUnit for InstanceChangeGroup {
    type Plan = FollowUps;
    const UPDATES_CONFIG: bool = false;

    fn check_arguments(&self) -> Result<(), Fault> {
        check_iallocator(self.iallocator.as_ref(), &[])
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::instance_lock(state, &self.instance_name)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        node_queries(self.iallocator.as_ref(), state)
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        evacuation::more_facts(
            self.iallocator.as_ref(),
            state,
            facts,
            evacuation_request(self, state),
        )
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<FollowUps, Fault> {
        let request = evacuation_request(self, state)?;
        let plan = evacuation::plan(self.iallocator.as_ref(), state, facts, &request, false)?;
        Ok(plan.with_early_release(self.early_release))
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&FollowUps>) -> Option<Hook> {
        Some(Hook::for_master("instance-change-group", HookObject::Instance, state))
    }

    fn hook_env(&self, states: &HookStates<'_>, _plan: &FollowUps) -> HookEnv {
        let groups = evacuation::format_target_groups(evacuation_request(self, states.before));
        states.instance(&self.instance_name).set("TARGET_GROUPS", groups)
    }

    fn steps(&self, plan: &FollowUps, _done: &[StepRecord]) -> Vec<Step> {
        plan.steps()
    }

    fn result(&self, _plan: &FollowUps, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(SubmittedJobs::default())
    }
}
